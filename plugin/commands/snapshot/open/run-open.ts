import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { basename } from 'node:path';
import { wrongUsage, exitCode, Failure, messageOf, type ExitCode } from '../../../../core/base/errors/failure.ts';
import { once as onlyOnce } from '../../../../core/base/async/once.ts';
import { setVariableCommand } from '../../../../core/base/text/shell.ts';
import { parseDurationFlag } from '../../../../core/base/time/time-flag.ts';
import { snapshotShellVariable } from '../../../command-line/open-cluster.ts';
import { getNodeByName, openBulkTransferSession, type ClusterConnection } from '../../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../../connect/context.ts';
import { formatValue, parseOutputFormat } from '../../../report/output.ts';
import { Progress } from '../../../report/progress.ts';
import { PrivateTempDirectory } from '../../../snapshot-files/private-folder.ts';
import { checkSnapshot } from '../../../transfer/checked-snapshot.ts';
import { chooseDefaultNode, forwardPort, startScratchCluster } from '../../../transfer/scratch-cluster.ts';
import type { OpenFlags } from './flags.ts';

/** `snapshot open`: the snapshot stays open on the node for as long as this command's request lasts. */
export async function runOpen(options: CommandInput<OpenFlags> & { readonly snapshotRef: string }): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const idleSeconds = parseDurationFlag('--idle', flags.idle);
  if (flags.shell === true && (format !== 'table' || options.snapshotRef === '-')) {
    throw wrongUsage(
      '--shell cannot be used with --output, or with a snapshot from standard input',
      'leave out --shell, or name a file and leave out --output',
    );
  }
  const storeContext = { flags, context, open: onlyOnce(options.open) };
  using progress = new Progress(terminal, `reading ${options.snapshotRef}`);
  await using snapshotResources = new AsyncDisposableStack();
  const chooseNode = async (connection: ClusterConnection, preferredNode?: string) => {
    const name = flags.node ?? preferredNode;
    return name === undefined ? await chooseDefaultNode(connection, signal) : getNodeByName(connection, name);
  };
  const checkedSnapshot = snapshotResources.use(
    await checkSnapshot(options.snapshotRef, { flags, storeContext, progress, chooseNode, moreCopies: 2 }),
  );
  const { facts, nodeCopy } = checkedSnapshot;
  const title = facts.file;
  const connection = await storeContext.open();
  const node = nodeCopy?.node ?? (await chooseNode(connection));
  const transfer = await openBulkTransferSession(connection, node, signal);
  using session = transfer.session;
  await transfer.authorization;
  const { readyEvent, nextEvent } = await startScratchCluster(checkedSnapshot, {
    session,
    idleSeconds,
    progress,
    signal,
  });
  await snapshotResources.disposeAsync();
  progress.end();

  using listener = await forwardPort(session, readyEvent.id);
  await using folder = await PrivateTempDirectory.create(0);
  const [kubeconfigPath, serverUrl] = [folder.file('kubeconfig'), `https://127.0.0.1:${listener.port}`];
  await writeFile(kubeconfigPath, kubeconfigText(serverUrl, readyEvent), { mode: 0o600 });
  const waitUntilClosed = async () => {
    await nextEvent();
    terminal.note(`${title} was closed, because no client was connected for ${flags.idle}`);
  };
  if (flags.shell === true) {
    terminal.note(`${title} is open on ${node.name}, read-only. kubectl uses it in this shell; exit closes it.`);
    const shellExitController = new AbortController();
    // If the snapshot closes first, leave our shell running. Otherwise the user might keep typing in the parent shell,
    // where kubectl uses the real cluster.
    waitUntilClosed().catch((error: unknown) => shellExitController.signal.aborted || terminal.doubt(messageOf(error)));
    await runShell(kubeconfigPath, context).finally(() => shellExitController.abort());
    return exitCode.done;
  }
  const result = { snapshot: title, node: node.name, kubeconfig: kubeconfigPath, server: serverUrl };
  terminal.print(
    format === 'table' ? `${setVariableCommand('KUBECONFIG', kubeconfigPath)}\n` : formatValue(result, format),
  );
  await terminal.flush();
  terminal.note(`${title} is open on ${node.name}, read-only. Use it from another terminal; Ctrl-C closes it.`);
  await waitUntilClosed().catch((error: unknown) => {
    if (!signal.aborted) throw error;
  });
  return exitCode.done;
}

function kubeconfigText(server: string, { token, authority }: Record<'token' | 'authority', string>): string {
  const name = 'snapshot';
  const cluster = { server, 'certificate-authority-data': Buffer.from(authority).toString('base64') };
  const config = {
    apiVersion: 'v1',
    kind: 'Config',
    clusters: [{ name, cluster }],
    users: [{ name, user: { token } }],
    contexts: [{ name, context: { cluster: name, user: name } }],
    'current-context': name,
  };
  return formatValue(config, 'yaml');
}

/**
 * The flags that make each shell skip its startup files. Those files often set KUBECONFIG, which would point kubectl at
 * the real cluster again.
 */
const noStartupFileFlags = new Map([
  ['bash', ['--norc']],
  ['zsh', ['-f']],
  ['fish', ['--no-config']],
  ['sh', []],
  ['dash', []],
]);

async function runShell(kubeconfigPath: string, { environment, signal, terminal }: CommandContext): Promise<void> {
  const shell = environment['SHELL'] || environment['ComSpec'] || '/bin/sh';
  const flags = noStartupFileFlags.get(basename(shell));
  if (flags === undefined) {
    terminal.note(`If the startup files of ${shell} set KUBECONFIG, set it back to ${kubeconfigPath}`);
  }
  const env = {
    ...environment,
    KUBECONFIG: kubeconfigPath,
    [snapshotShellVariable]: kubeconfigPath,
    ENV: undefined,
    PS1: '(snapshot) $ ',
  };
  // On abort, send SIGHUP, because an interactive shell ignores SIGTERM.
  const child = spawn(shell, flags ?? [], { env, stdio: 'inherit', signal, killSignal: 'SIGHUP' });
  await once(child, 'exit').catch((cause: unknown) => {
    signal.throwIfAborted();
    const advice = 'set SHELL to a shell that exists, or leave out --shell';
    throw new Failure({
      reason: 'wrong-usage',
      what: `cannot start ${shell}`,
      why: messageOf(cause),
      next: advice,
      cause,
    });
  });
}
