/** The composition root of `kubectl etcd`: wires the terminal, the signals and the commands, and is the only place that sets the exit code. */
import { CommanderError } from 'commander';
import { exitCode, Failure } from '../core/failure.ts';
import { kubectlEtcd } from './commands/program.ts';
import { inOrder } from './commands/word-order.ts';
import type { CommandContext } from './connect/context.ts';
import { renderFailure } from './report/failure.ts';
import { openKeyboard } from './report/keyboard.ts';
import { Terminal } from './report/terminal.ts';

// Where a certificate is not to be checked the kubeconfig says so. This would hold for agents and stores too, and hand them tokens and snapshots.
delete process.env['NODE_TLS_REJECT_UNAUTHORIZED'];

const terminal = new Terminal({
  // Node makes it when it is first asked for, with a good part of node:fs: few commands read anything.
  get stdin() {
    return process.stdin;
  },
  openKeyboard,
  stdout: process.stdout,
  stderr: process.stderr,
  env: process.env,
});
const interrupted = new AbortController();
let exit: number = exitCode.done;

const context: CommandContext = {
  terminal,
  environment: process.env,
  signal: interrupted.signal,
  run: async (action) => {
    exit = await action();
  },
};

for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
  process.once(name, () => {
    // The second of its kind finds no handler here and ends the process at once.
    interrupted.abort(new Failure({ reason: 'interrupted', what: 'interrupted', exit: exitCode.interrupted }));
  });

const argv = process.argv.slice(2);
const program = kubectlEtcd(context, argv);

void main();

async function main(): Promise<void> {
  for (const step of [act, () => terminal.flush()]) {
    try {
      await step();
    } catch (thrown) {
      exit = report(thrown);
    }
  }
  process.exitCode = exit;
  // Connections that are still closing must not hold the prompt; all output has been flushed.
  setImmediate(() => process.exit());
}

async function act(): Promise<void> {
  if (argv.length === 0) {
    const { runOverview } = await import('./commands/overview/run-overview.ts');
    exit = await runOverview(context, () => program.helpInformation());
    return;
  }
  // Asked by shells, at every Tab: no command line yet, and nothing to complain of.
  if (argv[0] === '__complete')
    await (await import('./commands/completion/run-complete.ts')).runComplete(program, argv.slice(1), terminal);
  else await program.parseAsync(inOrder(program, argv), { from: 'user' });
}

const ownWords: ReadonlySet<number> = new Set([exitCode.interrupted, exitCode.resumable]);

function report(thrown: unknown): number {
  // What commander throws in place of leaving, after --help and --version; wrong usage is a Failure (see program.ts).
  if (thrown instanceof CommanderError) return exitCode.done;
  // What was interrupted may know more than that: how to go on.
  const told = thrown instanceof Failure && ownWords.has(thrown.exit);
  const reason: unknown = interrupted.signal.aborted && !told ? interrupted.signal.reason : thrown;
  const verbose = program.opts<{ verbose?: boolean }>().verbose === true;
  terminal.note(renderFailure(reason, { verbose, paint: terminal.notePaint }));
  return reason instanceof Failure ? reason.exit : exitCode.failed;
}
