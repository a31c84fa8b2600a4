import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { inLines } from '../../../core/base/errors/advice.ts';
import { parseBackupEncodingFlags } from '../../../core/backups/flags/encoding-flags.ts';
import { backupApi } from '../../../core/api/routes/backups.ts';
import {
  wrongUsage,
  advise,
  catchFailure,
  exitCode,
  Failure,
  isOneOf,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { whyMemberOutsideCluster } from '../../cluster/choose-member.ts';
import { describeApiServerView } from '../../cluster/not-installed.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection, ClusterNodeInfo } from '../../connect/agent/connection.ts';
import { isPrivateMountError, privateMountAdvice } from '../../connect/container-nodes.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { glyphs } from '../../report/glyphs.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize, formatFileTimestamp } from '../../report/units.ts';
import type { SalvageContext } from '../../salvage/open-salvage-files.ts';
import { salvageNode } from '../../salvage/salvage-node.ts';
import { requireExactSalvage, writeSalvagedSnapshot } from '../../salvage/write-salvaged.ts';
import { doubtIfDisputed } from '../../snapshot-source/disputed.ts';
import type { SaveFlags } from './flags.ts';
import { saveFromUndamagedMember } from './from-undamaged-member.ts';
import { resolveSaveTarget, type SaveCommand, type SaveTarget } from './save-target.ts';
import { saveToStore } from './save-to-store.ts';
import { saveSnapshot, type SaveResult, requireUnusedPath } from './save.ts';
import { warnAboutSnapshotSource, warnIfSnapshotUnconfirmed } from './unconfirmed.ts';

/** `snapshot save`: chooses a member and a destination, saves, and prints the result. */
export async function runSave(
  options: CommandInput<SaveFlags> & {
    /** A store's name or URL, or a local path. */
    readonly to: string | undefined;
  },
): Promise<ExitCode> {
  const { to: destination, flags, context } = options;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const encoding = await parseBackupEncodingFlags(flags);
  const storeContext = { flags, context, open: once(async () => requireAgents(await options.open())) };
  const command = { storeContext, flags, format };
  const target = await resolveSaveTarget(destination, command, encoding);
  assertFlagsFitTarget(flags, target);
  return target.kind === 'store' ? await saveToStore({ ...command, ...target }) : await saveToFile(command, target);
}

/** @throws {Failure} `wrong-usage`, exit code 2. */
function assertFlagsFitTarget(flags: SaveFlags, target: SaveTarget): void {
  if (flags.allowDamaged === true && (target.kind === 'store' || flags.from === undefined)) {
    throw wrongUsage(
      '--allow-damaged saves one member to a plain file',
      advise`$ kubectl etcd snapshot save --node NODE --allow-damaged FILE`,
    );
  }
  if (flags.stopped === true && (target.kind === 'store' || flags.allowDamaged === true || flags.etcd !== undefined)) {
    throw wrongUsage(
      "--stopped saves a member of the API server's etcd to a plain, sound file",
      advise`$ kubectl etcd snapshot save --stopped FILE`,
    );
  }
  // Agents save only the cluster's main etcd to stores.
  if (flags.etcd !== undefined && target.kind === 'store' && target.fileName === undefined) {
    throw wrongUsage('--etcd saves to a file on this machine', advise`$ kubectl etcd snapshot save --etcd WHICH FILE`);
  }
}

/**
 * Fails if no agents are installed. The advice names a flag to add, because a complete command would lack the user's
 * destination and encryption flags.
 */
function requireAgents(connection: ClusterConnection): ClusterConnection {
  const { apiServerView: view } = connection;
  if (view === undefined) return connection;
  const flag = view.whyNoPods === null ? '--temporary-pods' : '--ssh root@NODE';
  throw new Failure({
    reason: 'no-agents',
    what: 'there is no agent on any control-plane node',
    why: describeApiServerView(view).join('\n'),
    next: isPrivateMountError(view.whyNoPods)
      ? inLines(privateMountAdvice)
      : advise`to save without installing anything, add ${flag}\nor install the agents: $ kubectl etcd install`,
  });
}

async function saveToFile(
  { storeContext, flags, format }: SaveCommand,
  target: Exclude<SaveTarget, { kind: 'store' }>,
): Promise<ExitCode> {
  const { terminal, signal } = storeContext.context;
  const startedMs = performance.now();
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await storeContext.open();
  const file = target.kind === 'file' ? target.file : await prepareSnapshotPath(target.folder, connection.cluster.name);

  progress.wait('choosing a member');
  const { force: replace = false, allowDamaged = false } = flags;
  const result =
    flags.stopped === true
      ? await saveSnapshotFromDataDir({ file, replace, node: flags.from }, { ...storeContext, progress })
      : await saveFromUndamagedMember({ connection, from: flags.from, context: storeContext.context }, async (node) => {
          // With --node, the user asks for that member's data, perhaps to keep each version of it.
          if (flags.from === undefined && flags.etcd === undefined) {
            await compareMember(connection, node, storeContext.context);
          }
          const pendingOutsideReason =
            flags.from === undefined ? undefined : whyMemberOutsideCluster(connection, node, signal);
          return await saveSnapshot({
            connection,
            node,
            file,
            replace,
            allowDamaged,
            outside: pendingOutsideReason,
            progress,
            signal,
          });
        });
  progress.end();

  if (format === 'json' || format === 'yaml') printResult(terminal, { file: result.file, ...result.manifest }, format);
  else terminal.print(formatSavedFile(result, format, performance.now() - startedMs));
  warnAboutSnapshotSource(terminal, result.manifest);
  if (flags.stopped !== true) warnIfSnapshotUnconfirmed(terminal, result.manifest);
  return exitCode.done;
}

/** The agent has its own limits, which grow with the database. */
const compareTimeoutMs = 3_600_000;

/**
 * Has the agent compare its member with the others. If that isn't possible, as with --endpoints, the save goes on.
 * @throws {Failure} `member-damaged` or `agent-unreachable`, if another member must be tried.
 */
async function compareMember(
  connection: ClusterConnection,
  node: ClusterNodeInfo,
  { terminal, signal }: CommandContext,
): Promise<void> {
  const request = { ...backupApi.compare.request({ body: {} }), timeoutMs: compareTimeoutMs };
  const reply = await catchFailure(askAgent(connection, node, request, signal));
  if (!(reply instanceof Failure)) doubtIfDisputed(terminal, { node: node.name, ...reply });
  else if (isOneOf(reply.reason, 'member-damaged', 'agent-unreachable')) throw reply;
}

/** Creates the folder as a directory store would. @returns a path in it, named after the cluster and the time. */
async function prepareSnapshotPath(folder: string | undefined, clusterName: string): Promise<string> {
  // Replace slashes, which occur if the kubeconfig names the cluster by its URL.
  const name = `${clusterName.replaceAll('/', '-')}-${formatFileTimestamp(new Date())}.db`;
  // Path errors are reported when the file is created.
  if (folder !== undefined) await mkdir(folder, { mode: 0o700 }).catch(() => undefined);
  return join(folder ?? '', name);
}

function formatSavedFile(
  { file, manifest }: Pick<SaveResult, 'file' | 'manifest'>,
  format: 'table' | 'name',
  tookMs: number,
): string {
  if (format === 'name') return formatNames('snapshot', [file]);
  const { sizeBytes, revision, sha256 } = manifest;
  return `Saved ${file}   ${formatSize(sizeBytes)}, revision ${revision}, sha256 ${sha256.slice(0, 6)}${glyphs.ellipsis}   ${formatDuration(tookMs)}\n`;
}

/** Saves a stopped member, including the writes that are only in its log. @throws {Failure} `salvage-inexact`. */
async function saveSnapshotFromDataDir(
  { file, replace, node }: { readonly file: string; readonly replace: boolean; readonly node: string | undefined },
  salvageContext: Omit<SalvageContext, 'resources'>,
): Promise<Pick<SaveResult, 'file' | 'manifest'>> {
  const { progress, context } = salvageContext;
  await requireUnusedPath(file, replace);
  await using resources = new AsyncDisposableStack();
  const salvageResult = await salvageNode({ node, donors: [], isOfMemberOnly: true }, { ...salvageContext, resources });
  requireExactSalvage(
    salvageResult,
    advise`to save what there is: $ kubectl etcd salvage --node ${salvageResult.name} --to ${file}`,
  );
  const { cluster, nodes } = await salvageContext.open();
  const manifest = await writeSalvagedSnapshot(salvageResult, {
    file,
    replace,
    cluster,
    progress,
    signal: context.signal,
  });
  progress.end();
  if (nodes.length > 1 || manifest.members.length > 1) {
    context.terminal.doubt(`${salvageResult.name} is stopped, so other members may have later writes`);
  }
  return { file, manifest };
}
