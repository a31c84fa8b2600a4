import { asFailure, exitCode, Failure, type ExitCode } from '../../../../core/base/errors/failure.ts';
import { once } from '../../../../core/base/async/once.ts';
import type { CommandInput } from '../../../connect/context.ts';
import { checkForDataDir, defaultRevisionBump, writeDirectories } from '../../../repairs/restore/to-directory.ts';
import { Progress } from '../../../report/progress.ts';
import { resolveLocalSnapshot } from '../../../snapshot-source/local-snapshot.ts';
import { parseSnapshotLocation } from '../../../stores/location.ts';
import type { DataDirFlags } from './flags.ts';
import { assertEmptyDirectory } from '../../../repairs/restore/output-directory.ts';
import { readDataDirFlags } from './read-flags.ts';

type Options = CommandInput<DataDirFlags> & {
  readonly snapshotRef: string;
  readonly hasName: boolean;
  /** Under etcdutl's name: reads only this file, as it is, and prints no result. */
  readonly isStandIn?: boolean;
};

/** `snapshot restore`: verifies a snapshot, and writes one member's data directory on this machine. */
export async function runRestoreToDirectory(options: Options): Promise<ExitCode> {
  const { snapshotRef, flags, context, isStandIn = false } = options;
  const { terminal, signal } = context;
  const request = await readDataDirFlags(flags, options);
  const { dataDir, walDir, name } = request;
  const explain = (error: unknown): never => {
    signal.throwIfAborted();
    throw asFailure(error, {
      reason: 'restore-failed',
      what: `cannot write the data directory ${dataDir}`,
      next: 'choose a directory that you may write to, on a disk with enough space',
    });
  };
  await assertEmptyDirectory(dataDir, '--data-dir').catch(explain);
  if (walDir !== undefined) await assertEmptyDirectory(walDir, '--wal-dir').catch(explain);

  using progress = new Progress(terminal, `reading ${snapshotRef}`);
  const storeContext = {
    flags,
    context,
    open: !isStandIn && needsCluster(options) ? once(options.open) : refuseToConnect,
  };
  await using resolved = isStandIn
    ? undefined
    : await resolveLocalSnapshot(snapshotRef, { flags, storeContext, progress, isForRestore: true });
  const snapshot = resolved ?? { file: snapshotRef, title: snapshotRef };
  const checked = await checkForDataDir(snapshot, { ...flags, isStandIn, progress, signal });
  const bumpRevision = request.bumpRevision ?? (isStandIn ? 0 : await defaultRevisionBump(checked, signal));
  const ids = await writeDirectories({ ...request, bumpRevision }, checked, { progress, signal }).catch(explain);
  progress.end();

  const { revision, alarms } = checked.summary;
  terminal[isStandIn ? 'note' : 'print'](
    `Restored ${snapshot.title} to ${dataDir}: revision ${revision + bumpRevision}, member ${name} (${ids.memberId}), cluster ${ids.clusterId}\n`,
  );
  if (request.bumpRevision === undefined && bumpRevision > 0) {
    terminal.note(
      `The revision was raised, so that Kubernetes' clients reload. If etcdutl restores any other member, give it: --bump-revision ${bumpRevision} --mark-compacted`,
    );
  }
  for (const alarm of new Set(alarms.map((raised) => raised.alarm))) {
    terminal.note(`warning: the snapshot has a ${alarm} alarm, which etcd will raise again`);
  }
  return exitCode.done;
}

/** Only the agents know a store by its name, or can read a file on a node. */
function needsCluster({ snapshotRef, flags }: Options): boolean {
  const location = parseSnapshotLocation(snapshotRef, flags.store);
  if (location.kind !== 'stored') return location.kind === 'node';
  return location.storeLocation.kind !== 'url' || location.storeLocation.url.startsWith('node:');
}

/** Readers of snapshots treat this like a cluster that is down, and check signatures against the access file. */
function refuseToConnect(): Promise<never> {
  return Promise.reject(new Failure({ reason: 'no-agents', what: 'snapshot restore does not connect to a cluster' }));
}
