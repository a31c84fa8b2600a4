import { shownNotifyUrl } from '../../../core/backup/notify-url.ts';
import { messageOf } from '../../../core/failure.ts';
import type { BackupParts } from '../backups.ts';
import { postNews, type Message } from './post-news.ts';
import { runNews } from './run-news.ts';

/**
 * Sends a message to all of a schedule's `--notify` targets, and logs each failure.
 * @returns `isTold`: whether any target accepted the message (a retry would send that target a duplicate). `why`: the
 * errors of the targets that failed, or an empty string.
 */
export async function deliverNews(
  urls: readonly string[],
  message: Message,
  parts: Pick<BackupParts, 'hostRoot' | 'say'>,
): Promise<{ readonly isTold: boolean; readonly why: string }> {
  const refusals = await Promise.all(
    urls.map((url) =>
      (url.startsWith('exec:') ? runNews(url, message, parts) : postNews(url, message)).then(
        () => undefined,
        (thrown: unknown) => `${shownNotifyUrl(url)}: ${messageOf(thrown)}`,
      ),
    ),
  );
  const why = refusals.filter((refusal) => refusal !== undefined).join('; ');
  if (why !== '') parts.say(`cannot notify ${why}`);
  return { isTold: refusals.includes(undefined), why };
}
