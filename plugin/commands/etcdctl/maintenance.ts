/** etcdctl's `compaction`, `alarm` and `endpoint hashkv`. */
import { exitCode, formatFailureSummary, messageOf, type ExitCode } from '../../../core/base/errors/failure.ts';
import { callDirectly, type DirectReply } from '../../../core/cluster/etcd/direct-client.ts';
import { etcdVersionHasBehavior } from '../../../core/base/versions/etcd-versions.ts';
import {
  formatFields,
  formatLikeEtcdctl,
  goQuote,
  headerFields,
  protoJson,
  type EtcdctlColumn,
  type EtcdctlField,
  type EtcdctlStyle,
} from '../../report/etcdctl-format.ts';
import { jsonText } from '../../report/output.ts';
import { etcdVersionOf, type EtcdctlCall } from './call.ts';
import { parseInteger } from './command-line.ts';

export async function compact(call: EtcdctlCall): Promise<void> {
  const revision = parseInteger('compaction', call.operands[0]);
  await callDirectly(await call.target(), 'KV.Compact', { revision, physical: call.has('physical') });
  call.context.terminal.print(`compacted revision ${revision}\n`);
}

const alarmNames = ['NONE', 'NOSPACE', 'CORRUPT'];
const deactivateAction = 2;

export async function listAlarms(call: EtcdctlCall): Promise<void> {
  const target = await call.target();
  printAlarms(call, await call.fieldStyleOf(target.member), await callDirectly(target, 'Maintenance.Alarm', {}));
}

export async function disarmAlarms(call: EtcdctlCall): Promise<void> {
  const target = await call.target();
  const { header, alarms: raised } = await callDirectly(target, 'Maintenance.Alarm', {});
  const alarms = [];
  for (const { memberID, alarm } of raised) {
    const request = { action: deactivateAction, memberID: String(memberID), alarm };
    alarms.push(...(await callDirectly(target, 'Maintenance.Alarm', request)).alarms);
  }
  // etcdctl's JSON has no header here.
  printAlarms(call, await call.fieldStyleOf(target.member), { header, alarms }, { alarms });
}

function printAlarms(
  { format, context }: EtcdctlCall,
  style: EtcdctlStyle,
  reply: DirectReply<'Maintenance.Alarm'>,
  json: object = reply,
): void {
  const alarms = reply.alarms.map(({ memberID, alarm }) => ({
    MemberID: memberID,
    AlarmType: alarmNames[alarm] ?? alarm,
  }));
  const fields = [...headerFields(reply.header), ...alarms.flatMap((alarm) => [...Object.entries(alarm), undefined])];
  const lines = alarms.map(({ MemberID, AlarmType }) => `memberID:${MemberID} alarm:${AlarmType} \n`);
  if (format === 'json') context.terminal.print(`${jsonText(protoJson(json))}\n`);
  else context.terminal.print(format === 'fields' ? formatFields(fields, style) : lines.join(''));
}

type HashRow = DirectReply<'Maintenance.HashKV'> & { readonly endpoint: string };

export async function hashKeys(call: EtcdctlCall): Promise<ExitCode> {
  const { format, timeoutMs, context } = call;
  const revision = parseInteger('--rev', call.value('rev'));
  const endpoints = await call.eachEndpoint();
  const rows: HashRow[] = [];
  for (const { spelling: endpoint, member, failure } of endpoints) {
    try {
      if (member === undefined) throw new Error(formatFailureSummary(failure));
      rows.push({ endpoint, ...(await callDirectly({ member, timeoutMs }, 'Maintenance.HashKV', { revision })) });
    } catch (error) {
      context.terminal.note(`Failed to get the hash of endpoint ${endpoint} (${messageOf(error)})`);
    }
  }
  const version = await etcdVersionOf(endpoints.find(({ member }) => member !== undefined)?.member);
  const hasRevision = etcdVersionHasBehavior(version, 'hasEtcdctl36Output');
  const columns: EtcdctlColumn<HashRow>[] = [
    ['endpoint', ({ endpoint }) => endpoint],
    ['hash', ({ hash }) => hash],
  ];
  if (hasRevision) columns.push(['hash revision', (row) => String(row.hash_revision)]);
  const fields = rows.flatMap((row): EtcdctlField[] => [
    ...headerFields(row.header),
    ['Endpoint', goQuote(row.endpoint)],
    ['Hash', row.hash],
    ...(hasRevision ? [['HashRevision', row.hash_revision] as const] : []),
    undefined,
  ]);
  const json = rows.map(({ endpoint, ...reply }) => ({ Endpoint: endpoint, HashKV: protoJson(reply) }));
  context.terminal.print(formatLikeEtcdctl(format, { json, columns, rows, fields, version, isHex: call.has('hex') }));
  return rows.length === endpoints.length ? exitCode.done : exitCode.failed;
}
