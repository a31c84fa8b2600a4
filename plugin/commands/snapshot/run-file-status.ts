import { openDatabase } from '../../../core/database/open-database.ts';
import { readStatus, type SnapshotStatus } from '../../../core/database/status.ts';
import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { readManifest, type SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { readTakenTime } from '../../../core/survey/taken-time.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatPercent, formatSize } from '../../report/units.ts';
import { openSnapshot, type SnapshotReadInput } from '../../snapshot-source/open-snapshot.ts';

/** `snapshot status`: prints etcdutl's four figures, then further details, from one scan. */
export async function runFileStatus(
  options: SnapshotReadInput & { readonly flags: { readonly output?: string } },
): Promise<ExitCode> {
  const { file, flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  await using source = await openSnapshot(options);
  const manifest = await readManifest(source.plainFile);
  using progress = new Progress(terminal, `reading ${file}`);
  const status = await readStatus(source, { signal, onProgress: (done, total) => progress.bytes(done, total) });
  const takenAt = await readTakenTime(await openDatabase(source));
  progress.end();
  signal.throwIfAborted();
  if (format === 'json' || format === 'yaml')
    terminal.print(formatValue({ ...document(source.name, status, manifest), takenAt }, format));
  else
    terminal.print(
      lines(status, manifest, takenAt)
        .map(([label, value]) => `${label.padEnd(21)}${value}\n`)
        .join(''),
    );
  return exitCode.done;
}

/** The first four fields match etcdutl's JSON. */
function document(file: string, status: SnapshotStatus, manifest: SnapshotManifest | undefined): object {
  const { summary, hash, totalEntries, ...rest } = status;
  const { revision, databaseBytes, storageVersion, ...more } = summary;
  return {
    hash,
    revision,
    totalKey: totalEntries,
    totalSize: databaseBytes,
    version: storageVersion ?? '',
    file,
    ...rest,
    ...more,
    cluster: manifest?.cluster,
    etcdVersion: manifest?.etcdVersion,
    time: manifest?.time,
  };
}

function lines(
  status: SnapshotStatus,
  manifest: SnapshotManifest | undefined,
  takenAt: string | undefined,
): [label: string, value: string][] {
  const { summary, hash, liveKeys, revisions, totalEntries, freePages, usedPages, encryption, leases } = status;
  const { pageBytes, databaseBytes, alarms, members, removedMembers } = summary;
  const compacted =
    summary.compactedRevision === undefined ? 'never compacted' : `compacted at ${summary.compactedRevision}`;
  const ongoing = (summary.scheduledCompactRevision ?? 0) > (summary.compactedRevision ?? 0);
  const found: [string, string][] = [
    ['HASH', hash.toString(16)],
    [
      'REVISION',
      `${summary.revision} (${compacted}${ongoing ? `, being compacted at ${summary.scheduledCompactRevision ?? ''}` : ''})`,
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
  for (const { id, name, learner, peerUrls } of members)
    found.push([
      'MEMBER',
      `${id} ${name === '' ? '(never started)' : name}${learner ? ' (learner)' : ''} ${peerUrls.join(',')}`,
    ]);
  if (removedMembers.length > 0) found.push(['REMOVED MEMBERS', removedMembers.join(', ')]);
  if (manifest !== undefined) {
    const { name, uid, etcdClusterId } = manifest.cluster;
    found.push(['CLUSTER', `${name}${uid === undefined ? '' : `, kube-system ${uid}`}, etcd ${etcdClusterId}`]);
    found.push(['SAVED', `${manifest.time} from ${manifest.node}, etcd ${manifest.etcdVersion}`]);
  } else if (takenAt !== undefined) found.push(['SAVED', `${takenAt}, going by its leases`]);
  return found;
}

function encryptionText({ provider, keyName, revisions }: SnapshotStatus['encryption'][number]): string {
  return `${provider}${keyName === undefined ? '' : ` with key ${keyName}`} (${formatCount(revisions, 'revision')})`;
}
