/** `endpoint health` and `endpoint status`, with etcdctl's texts, streams and exit codes. */
import { etcdVersionHasBehavior, sortedMinors } from '../../../core/base/versions/etcd-versions.ts';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { CommandInput } from '../../connect/context.ts';
import {
  decimalId,
  formatDecimalSize,
  formatLikeEtcdctl,
  goQuote,
  headerFields,
  parseWriteOut,
  protoJson,
  toReplyHeader,
  type EtcdctlColumn,
  type EtcdctlField,
  type EtcdctlFormat,
} from '../../report/etcdctl-format.ts';
import { toSingleLine } from '../../report/text.ts';
import {
  probeEndpoints,
  type AnsweringEndpoint,
  type ProbedEndpoint,
  type Health,
  toHealth,
} from '../../status/probe-endpoints.ts';

type Options = CommandInput<{ readonly allMembers?: boolean; readonly writeOut?: string }> & {
  /** Set under etcdctl's name. Streams and table lines then follow the members' version too. */
  readonly standIn?: { readonly format: EtcdctlFormat; readonly isHex: boolean };
};

function formatOf({ standIn, flags }: Options): EtcdctlFormat {
  return standIn?.format ?? parseWriteOut(flags) ?? 'simple';
}

function imitatedVersion({ standIn }: Options, probed: readonly ProbedEndpoint[]): string {
  const [oldest] = sortedMinors(probed.map((row) => ('status' in row ? row.status.version : undefined)));
  return standIn === undefined || oldest === undefined ? '' : `${oldest}.0`;
}

const healthColumns: readonly EtcdctlColumn<Health>[] = [
  ['endpoint', ({ endpoint }) => endpoint],
  ['health', ({ health }) => health],
  ['took', ({ took }) => took],
  ['error', ({ error }) => error ?? ''],
];

export async function runEndpointHealth(options: Options): Promise<ExitCode> {
  const { terminal } = options.context;
  const format = formatOf(options);
  const probed = await probeEndpoints(options);
  const [rows, version] = [await Promise.all(probed.map(toHealth)), imitatedVersion(options, probed)];
  const fields = rows.flatMap(({ endpoint, health, took, error = '' }) => [
    ...Object.entries({ Endpoint: goQuote(endpoint), Health: health, Took: took, Error: toSingleLine(error) }),
    undefined,
  ]);
  if (format === 'simple') {
    for (const { endpoint, took, error } of rows) {
      const healthy = `${toSingleLine(endpoint)} is healthy: successfully committed proposal: took = ${took}\n`;
      if (error !== undefined) {
        terminal.note(toSingleLine(`${endpoint} is unhealthy: failed to commit proposal: ${error}`));
      } else if (etcdVersionHasBehavior(version, 'printsHealthAsLog')) terminal.note(healthy);
      else terminal.print(healthy);
    }
  } else terminal.print(formatLikeEtcdctl(format, { json: rows, columns: healthColumns, rows, fields, version }));
  if (rows.every(({ health }) => health)) return exitCode.done;
  terminal.note('Error: unhealthy cluster');
  return exitCode.failed;
}

/** The third element marks the columns that etcdctl 3.6 added. */
const statusColumns: readonly (readonly [...EtcdctlColumn<AnsweringEndpoint>, isNew?: true])[] = [
  ['endpoint', ({ endpoint }) => endpoint],
  ['id', ({ memberId }) => memberId],
  ['version', ({ status }) => status.version],
  ['storage version', ({ status }) => status.storageVersion ?? '', true],
  ['db size', ({ status }) => formatDecimalSize(status.dbSizeBytes)],
  ['in use', ({ status }) => formatDecimalSize(status.dbInUseBytes), true],
  [
    'percentage not in use',
    ({ status }) => `${100 - Math.floor((100 * status.dbInUseBytes) / status.dbSizeBytes)}%`,
    true,
  ],
  ['quota', ({ status }) => formatDecimalSize(status.reportedQuotaBytes ?? 0), true],
  ['is leader', ({ status, memberId }) => status.leader === memberId],
  ['is learner', ({ status }) => status.learner],
  ['raft term', ({ status }) => status.raftTerm],
  ['raft index', ({ status }) => status.raftIndex],
  ['raft applied index', ({ status }) => status.raftAppliedIndex],
  ['errors', ({ status }) => status.errors.join(', ')],
  ['downgrade target version', ({ status }) => status.downgrade?.targetVersion ?? '', true],
  ['downgrade enabled', ({ status }) => status.downgrade?.enabled ?? false, true],
];

/** The columns are those of the etcdctl that comes with the oldest member, which a script was most likely written for. */
export async function runEndpointStatus(options: Options): Promise<ExitCode> {
  const { terminal } = options.context;
  const format = formatOf(options);
  const probed = await probeEndpoints(options);
  const rows = probed.filter((row) => 'status' in row);
  for (const { endpoint, error } of probed.filter((row) => 'error' in row)) {
    terminal.note(toSingleLine(`Failed to get the status of endpoint ${endpoint} (${error})`));
  }
  const hasNewColumns =
    rows.length > 0 && rows.every(({ status }) => etcdVersionHasBehavior(status.version, 'reportsStorageVersion'));
  const columns = statusColumns.flatMap(([header, cell, isNew = false]) =>
    isNew && !hasNewColumns ? [] : [[header, cell] as const],
  );
  const fields = rows.flatMap((row) => toStatusFields(row, hasNewColumns));
  const style = { version: imitatedVersion(options, probed), isHex: options.standIn?.isHex };
  terminal.print(formatLikeEtcdctl(format, { json: rows.map(toStatusJson), columns, rows, fields, ...style }));
  return rows.length === probed.length ? exitCode.done : exitCode.failed;
}

function toStatusFields(
  { endpoint, clusterId, memberId, status }: AnsweringEndpoint,
  hasNewFields: boolean,
): EtcdctlField[] {
  const { storageVersion = '', reportedQuotaBytes = 0, downgrade } = status;
  const fields = {
    Version: goQuote(status.version),
    ...(hasNewFields && { StorageVersion: goQuote(storageVersion) }),
    DBSize: status.dbSizeBytes,
    ...(hasNewFields && { DBSizeInUse: status.dbInUseBytes, DBSizeQuota: reportedQuotaBytes }),
    Leader: decimalId(status.leader),
    IsLearner: status.learner,
    RaftIndex: status.raftIndex,
    RaftTerm: status.raftTerm,
    RaftAppliedIndex: status.raftAppliedIndex,
    Errors: `[${status.errors.join(' ')}]`,
    Endpoint: goQuote(endpoint),
    ...(hasNewFields && {
      DowngradeTargetVersion: goQuote(downgrade?.targetVersion ?? ''),
      DowngradeEnabled: downgrade?.enabled ?? false,
    }),
  };
  return [...headerFields(toReplyHeader({ ...status, clusterId, memberId })), ...Object.entries(fields), undefined];
}

function toStatusJson({ endpoint, clusterId, memberId, status }: AnsweringEndpoint): object {
  const { version, revision, raftIndex, raftTerm, raftAppliedIndex, errors, storageVersion, downgrade } = status;
  return {
    Endpoint: endpoint,
    Status: protoJson({
      header: toReplyHeader({ clusterId, memberId, revision, raftTerm }),
      version,
      dbSize: status.dbSizeBytes,
      leader: decimalId(status.leader),
      raftIndex,
      raftTerm,
      raftAppliedIndex,
      errors,
      dbSizeInUse: status.dbInUseBytes,
      isLearner: status.learner,
      storageVersion,
      dbSizeQuota: status.reportedQuotaBytes,
      downgradeInfo: downgrade,
    }),
  };
}
