import { setTimeout as sleep } from 'node:timers/promises';
import { omitUndefined } from '../../../core/defined.ts';
import { exitCode, type ExitCode } from '../../../core/failure.ts';
import type { CommandInput } from '../../connect/context.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import type { TopFlags } from './flags.ts';
import { LoadPoller } from './follow.ts';
import { memberRates } from './measure.ts';
import { formatTopScreen, type TopDocument } from './view.ts';

const refreshMs = 2_000;
/** Length of the single sample taken when there is no terminal. */
const sampleMs = 5_000;

/** `top`: refreshes on a terminal until `q`. Without a terminal, or with -o, prints one sample. */
export async function runTop({ flags, context, open }: CommandInput<TopFlags>): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const left = new AbortController();
  const end = AbortSignal.any([signal, left.signal]);
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  using following = new LoadPoller(connection, { etcdPrefix: flags.etcdPrefix, signal: end });
  progress.wait('measuring');
  let before = await following.loads();
  const takeSample = async (waitMs: number): Promise<TopDocument> => {
    await sleep(waitMs, undefined, { signal: end });
    const after = await following.loads();
    const members = memberRates(before, after);
    before = after;
    const { slowRequests, whyNoWriters } = following;
    return {
      cluster: connection.cluster.name,
      members,
      writers: following.writers(),
      slowRequests,
      ...omitUndefined({ whyNoWriters }),
    };
  };
  if (format !== 'table' || !terminal.canTakeScreen) {
    const document = await takeSample(sampleMs);
    progress.end();
    terminal.print(
      format === 'table'
        ? formatTopScreen(document, terminal)
            .map((line) => `${line}\n`)
            .join('')
        : formatValue(document, format),
    );
    return exitCode.done;
  }
  progress.end();
  // In raw mode Ctrl-C arrives as a key, and it is a normal way to quit.
  using screen = terminal.takeScreen((key) => ['q', 'Q', '\u0003', '\u001b'].includes(key) && left.abort());
  screen.draw([`${connection.cluster.name}   measuring`]);
  try {
    for (let waitMs = refreshMs / 2; ; waitMs = refreshMs)
      screen.draw([...formatTopScreen(await takeSample(waitMs), terminal), '', terminal.paint('dim', 'q quits')]);
  } catch (thrown) {
    if (!left.signal.aborted) throw thrown;
    return exitCode.done;
  }
}
