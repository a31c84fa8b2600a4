import { isNotifyUrl } from '../notify-url.ts';
import { messageOf, systemErrorCode, wrongUsageFailure, type Failure } from '../../failure.ts';
import { readTextFile } from '../../files/text-file.ts';
import { parseVariables } from '../../store/settings/parse-settings.ts';
import { findPlaceholder } from '../../store/settings/setting.ts';

const mostBytes = 64 * 1024;

/**
 * Parses `--notify`: a webhook URL, a program on the nodes, or a file with one of these per line (which keeps them out
 * of the shell history).
 * @throws {Failure} `wrong-usage`, exit code 2. A webhook URL is a secret, so errors show neither the file's content
 * nor a mistyped URL.
 */
export async function resolveWebhookUrls(given: readonly string[] | undefined): Promise<string[] | undefined> {
  return given && [...new Set((await Promise.all(given.map(webhooksIn))).flat())];
}

async function webhooksIn(given: string): Promise<string[]> {
  if (isNotifyUrl(given)) {
    const trouble = troubleWith(given);
    if (trouble !== undefined) throw noWebhook(given, `it ${trouble}`);
    return [given];
  }
  const text = await readTextFile(given, mostBytes).catch((thrown: unknown) => {
    const isMissing = systemErrorCode(thrown) === 'ENOENT';
    const why = isMissing ? 'it is neither a URL nor an existing file' : (systemErrorCode(thrown) ?? messageOf(thrown));
    throw noWebhook(given, why);
  });
  const urls = text.split('\n').flatMap((line, at) => {
    const content = line.trim();
    if (content === '' || /^(#|;|\/\/)/.test(content)) return [];
    // Parse a bare URL like the value in `NAME=value`, so that it may be quoted or followed by a comment.
    const [url = ''] = Object.values(parseVariables(/^["']?\w+:\/\//.test(content) ? `URL=${content}` : content));
    const trouble = troubleWith(url);
    if (trouble !== undefined) throw noWebhook(given, `line ${at + 1} ${trouble}`);
    return [url];
  });
  if (urls.length === 0) throw noWebhook(given, 'the file has no URL');
  return urls;
}

function troubleWith(url: string): string | undefined {
  if (!isNotifyUrl(url) || /\s/.test(url)) return 'is not one URL that begins with https:// or exec://';
  return url
    .split(/[/=]/)
    .map(findPlaceholder)
    .find((why) => why !== undefined)
    ?.replace(/^is /, 'has ');
}

function noWebhook(given: string, why: string): Failure {
  const host = /^\W*(?:\w+:\/+)?(?:[^/]*@)?(\w[\w-]*(?:\.[\w-]+)+(?::\d+)?|(?<=:\/\/)[\w:-]+)[/?]/.exec(given)?.[1];
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: `--notify ${host === undefined || /^\.*\//.test(given) ? given : `${host}/...`} names no webhook or program`,
    why,
    next: 'use --notify with an https:// URL, a file with that URL, or exec://PROGRAM',
  });
}
