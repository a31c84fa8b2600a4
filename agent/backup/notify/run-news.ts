import { findProgram } from '../../../core/store/exec/find-program.ts';
import { runProgram, sendTo } from '../../../core/store/exec/run-program.ts';
import { throughHost } from '../../host/host-commands.ts';
import type { Message } from './post-news.ts';

/** Where the programs of `--notify exec://NAME` are; as those of stores, only root can put one there. */
const notifyFolder = '/etc/kubectl-etcd/notify';
const endsWithinMs = 60_000;

/**
 * Gives the message, as JSON, to a program of this node: for e-mail, a pager, or whatever takes no webhook.
 * @throws {Failure} `store-program-missing`, `store-program-unsafe`. @throws {Error} its own last words.
 */
export async function runNews(
  url: string,
  message: Message,
  { hostRoot, folder = notifyFolder }: { readonly hostRoot: string; readonly folder?: string },
): Promise<void> {
  const path = await findProgram({ url, program: url.slice('exec://'.length) }, { hostRoot, folder });
  const running = runProgram(await throughHost(hostRoot, [path]), process.env);
  running.output.resume();
  const timer = setTimeout(() => void running.stop(), endsWithinMs);
  await sendTo(running.input, Buffer.from(`${JSON.stringify(message)}\n`));
  running.input.end();
  const why = await running.ended;
  clearTimeout(timer);
  if (why !== undefined) throw new Error(why);
}
