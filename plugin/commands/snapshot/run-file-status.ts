import { openDatabase } from '../../../core/data/database/open-database.ts';
import { readStatus, type SnapshotStatus } from '../../../core/data/database/status.ts';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { readTakenTime } from '../../../core/backups/survey/taken-time.ts';
import {
  formatDecimalSize,
  formatLikeEtcdctl,
  parseWriteOut,
  type EtcdctlColumn,
  type EtcdctlFormat,
} from '../../report/etcdctl-format.ts';
import { formatCount } from '../../report/format-count.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatPercent, formatSize } from '../../report/units.ts';
import { readOwnManifest } from '../../snapshot-files/own-manifest.ts';
import { openSnapshot, type SnapshotReadInput } from '../../snapshot-source/open-snapshot.ts';

/**
 * `snapshot status`: scans the snapshot once, and prints the four values that etcdutl shows, followed by further
 * details.
 */
export async function runFileStatus(
  options: SnapshotReadInput & { readonly flags: { readonly output?: string; readonly writeOut?: string } },
): Promise<ExitCode> {
  const { file, flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const etcdutlFormat = parseWriteOut(flags);
  await using source = await openSnapshot(options);
  const foundManifest = await readOwnManifest(source.plain);
  using progress = new Progress(terminal, `reading ${file}`);
  const status = await readStatus(source, {
    signal,
    onProgress: (doneBytes, totalBytes) => progress.bytes(doneBytes, totalBytes),
  });
  const takenAt = await readTakenTime(await openDatabase(source));
  progress.end();
  signal.throwIfAborted();
  const manifest = foundManifest?.revision === status.summary.revision ? foundManifest : undefined;
  if (manifest !== foundManifest) {
    terminal.doubt(`ignoring the manifest of ${file}, which describes another snapshot`);
  }
  if (etcdutlFormat !== undefined) {
    terminal.print(formatLikeEtcdutl(status, etcdutlFormat));
  } else if (format === 'json' || format === 'yaml') {
    printResult(terminal, { ...buildDocument(source.name, status, manifest), takenAt }, format);
  } else {
    terminal.print(
      statusRows(status, manifest, takenAt)
        .map(([label, value]) => `${label.padEnd(21)}${value}\n`)
        .join(''),
    );
  }
  return exitCode.done;
}

/**
 * Prints what the etcdutl of the snapshot's version does. Since 3.6, which also introduced the storage version, it
 * prints that version and counts only live keys.
 */
export function formatLikeEtcdutl(
  { hash, summary, liveKeys, totalEntries }: SnapshotStatus,
  format: EtcdctlFormat,
  followsTableLines = false,
): string {
  const { revision, databaseBytes: totalSize, storageVersion: version } = summary;
  const json = { hash, revision, totalKey: version === undefined ? totalEntries : liveKeys, totalSize, version };
  const columns: EtcdctlColumn<typeof json>[] = [
    ['hash', () => hash.toString(16)],
    ['revision', () => revision],
    ['total keys', ({ totalKey }) => totalKey],
    ['total size', () => formatDecimalSize(totalSize)],
  ];
  if (version !== undefined) columns.push(['version', () => version]);
  const fields = Object.entries({
    Hash: hash,
    Revision: revision,
    Keys: json.totalKey,
    Size: totalSize,
    ...(version !== undefined && { Version: version }),
  });
  return formatLikeEtcdctl(format, {
    json,
    columns,
    rows: [json],
    fields,
    version: followsTableLines ? version : undefined,
  });
}

/** The first four fields match etcdutl's JSON. */
function buildDocument(file: string, status: SnapshotStatus, manifest: SnapshotManifest | undefined): object {
  const { summary, hash, totalEntries, ...rest } = status;
  const { revision, databaseBytes, storageVersion, ...otherSummaryFields } = summary;
  return {
    hash,
    revision,
    totalKey: totalEntries,
    totalSize: databaseBytes,
    version: storageVersion ?? '',
    file,
    ...rest,
    ...otherSummaryFields,
    cluster: manifest?.cluster,
    etcdVersion: manifest?.etcdVersion,
    time: manifest?.time,
  };
}

function statusRows(
  status: SnapshotStatus,
  manifest: SnapshotManifest | undefined,
  takenAt: string | undefined,
): [label: string, value: string][] {
  const { summary, hash, liveKeys, revisions, totalEntries, freePages, usedPages, encryption, leases } = status;
  const { pageBytes, databaseBytes, alarms, members, removedMembers } = summary;
  const compactionText =
    summary.compactedRevision === undefined ? 'never compacted' : `compacted at ${summary.compactedRevision}`;
  const isCompacting = (summary.scheduledCompactRevision ?? 0) > (summary.compactedRevision ?? 0);
  const rows: [string, string][] = [
    ['HASH', hash.toString(16)],
    [
      'REVISION',
      `${summary.revision} (${compactionText}${isCompacting ? `, being compacted at ${summary.scheduledCompactRevision ?? ''}` : ''})`,
    ],
    ['LIVE KEYS', `${liveKeys} (etcdutl 3.6 counts these)`],
    [
      'TOTAL KEYS',
      `${totalEntries} (etcdutl 3.4 and 3.5 count these: ${revisions} revisions and ${totalEntries - revisions} records of etcd's own)`,
    ],
    [
      'SIZE',
      `${formatSize(databaseBytes)}, ${formatPercent(usedPages * pageBytes, databaseBytes)} in use, ${formatSize(freePages * pageBytes)} free`,
    ],
    ['RAFT', `index ${summary.consistentIndex ?? 'unknown'}, term ${summary.term ?? 'not kept before 3.5'}`],
    ['VERSION', `cluster ${summary.clusterVersion ?? 'unknown'}, storage ${summary.storageVersion ?? 'before 3.6'}`],
    ['LEASES', String(leases)],
    ['AUTH', summary.authEnabled ? 'enabled' : 'disabled'],
    [
      'ALARMS',
      alarms.length === 0 ? 'none' : alarms.map(({ alarm, memberId }) => `${alarm} on ${memberId}`).join(', '),
    ],
    ['ENCRYPTION', encryption.length === 0 ? 'none found' : encryption.map(encryptionText).join(', ')],
  ];
  for (const { id, name, learner, peerUrls } of members) {
    rows.push([
      'MEMBER',
      `${id} ${name === '' ? '(never started)' : name}${learner ? ' (learner)' : ''} ${peerUrls.join(',')}`,
    ]);
  }
  if (removedMembers.length > 0) rows.push(['REMOVED MEMBERS', removedMembers.join(', ')]);
  if (manifest !== undefined) {
    const { name, uid, etcdClusterId } = manifest.cluster;
    rows.push(['CLUSTER', `${name}${uid === undefined ? '' : `, kube-system ${uid}`}, etcd ${etcdClusterId}`]);
    rows.push(['SAVED', `${manifest.time} from ${manifest.node}, etcd ${manifest.etcdVersion}`]);
  } else if (takenAt !== undefined) rows.push(['SAVED', `${takenAt}, going by its leases`]);
  return rows;
}

function encryptionText({ provider, keyName, revisions }: SnapshotStatus['encryption'][number]): string {
  return `${provider}${keyName === undefined ? '' : ` with key ${keyName}`} (${formatCount(revisions, 'revision')})`;
}
