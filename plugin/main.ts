/** The composition root of `kubectl etcd`: wires the terminal, the signals and the commands, and is the only place that sets the exit code. */
import type { Command } from 'commander';
import { exitCode, Failure } from '../core/base/errors/failure.ts';
import type { CommandContext } from './connect/context.ts';
import { renderFailure } from './report/failure.ts';
import { openTtyInput } from './report/keyboard.ts';
import { Terminal } from './report/terminal.ts';
import { removeLeftoverFolders } from './snapshot-files/leftover-folders.ts';

// Ignore NODE_TLS_REJECT_UNAUTHORIZED: only the kubeconfig may turn off certificate checks. The variable would also
// turn them off for agents and stores, exposing tokens and snapshots.
delete process.env['NODE_TLS_REJECT_UNAUTHORIZED'];

const terminal = new Terminal({
  // Use a getter so that only the few commands that read input pay for stdin. Node creates stdin on first access, and
  // loads much of node:fs to do so.
  get stdin() {
    return process.stdin;
  },
  openKeyboard: openTtyInput,
  stdout: process.stdout,
  stderr: process.stderr,
  env: process.env,
});
const interruptController = new AbortController();
const resources = new AsyncDisposableStack();
let finalExitCode: number = exitCode.done;

const context: CommandContext = {
  terminal,
  environment: process.env,
  signal: interruptController.signal,
  resources,
  run: async (action) => {
    finalExitCode = await action();
  },
  runCommand: async (args, stepTerminal) => {
    const { runningCommand } = stepTerminal;
    await using stepResources = new AsyncDisposableStack();
    stepResources.defer(() => void (stepTerminal.runningCommand = runningCommand));
    const run: CommandContext['run'] = async (action) => {
      await action();
    };
    const stepContext = { ...context, terminal: stepTerminal, resources: stepResources, run };
    const { kubectlEtcd } = await import('./commands/program.ts');
    await kubectlEtcd(stepContext, args).parseAsync(args, { from: 'user' });
  },
};

for (const signalName of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
  process.once(signalName, () => {
    // A second signal of the same kind has no handler, and ends the process immediately.
    interruptController.abort(
      new Failure({ reason: 'interrupted', what: 'interrupted', exit: exitCode.interrupted, cause: signalName }),
    );
  });
}

const argv = process.argv.slice(2);
/** The launchers add one of these arguments if they were started through a link of that name. */
const standInName = (['etcdctl', 'etcdutl'] as const).find((name) => argv[0] === `__${name}`);
/** Stays undefined for a stand-in, which has its own parser. */
let program: Command | undefined;

void main();

async function main(): Promise<void> {
  for (const step of [removeLeftoverFolders, runCommand, () => resources.disposeAsync(), () => terminal.flush()]) {
    try {
      await step();
    } catch (error) {
      finalExitCode = reportError(error);
    }
  }
  process.exitCode = terminal.exitCodeAfterDoubts(finalExitCode);
  // Don't let closing connections delay the exit; all output has been flushed.
  setImmediate(() => process.exit());
}

async function runCommand(): Promise<void> {
  if (standInName !== undefined) {
    const { runAsEtcdTool } = await import('./commands/etcdctl-program.ts');
    finalExitCode = await runAsEtcdTool(standInName, argv.slice(1), context);
    return;
  }
  const { kubectlEtcd, runProgram } = await import('./commands/program.ts');
  program = kubectlEtcd(context, argv);
  await runProgram(program, argv, context);
}

const selfExplainingExitCodes: ReadonlySet<number> = new Set([exitCode.interrupted, exitCode.resumable]);

function reportError(error: unknown): number {
  // Prefer the interrupted command's own failure, which may say how to resume.
  const hasOwnMessage = error instanceof Failure && selfExplainingExitCodes.has(error.exit);
  const errorToShow: unknown =
    interruptController.signal.aborted && !hasOwnMessage ? interruptController.signal.reason : error;
  const verbose = program?.opts<{ verbose?: boolean }>().verbose === true;
  terminal.note(renderFailure(errorToShow, { verbose, paint: terminal.notePaint }));
  return errorToShow instanceof Failure ? errorToShow.exit : exitCode.failed;
}
