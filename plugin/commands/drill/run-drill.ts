import {
  apiServerCheckQueryParam,
  drillEvent,
  type DrillEvent,
  type DrillReport,
} from '../../../core/backup/drill-messages.ts';
import { backupPath, drillManifestHeader } from '../../../core/backup/paths.ts';
import { exitCode, Failure, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../../core/protocol/json-lines.ts';
import { parseStoreUrl } from '../../../core/store/parse-store-url.ts';
import { upgradeAgentsAdvice } from '../../../core/upgrade-advice.ts';
import { resolveSnapshotSourceNode } from '../../cluster/choose-member.ts';
import { listSavedAgeKeyFiles, defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { RequestBody } from '../../connect/agent/agent-session.ts';
import { getNodeByName, openSession, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { formatDuration } from '../../report/units.ts';
import { parseSnapshotLocation } from '../../stores/place.ts';
import { findStore, type ResolvedStore, type StoreContext } from '../../stores/store-connections.ts';
import { checkSnapshot } from '../../transfer/checked-snapshot.ts';
import type { NodeCall } from '../../transfer/on-node.ts';
import { streamSnapshotUploadBody } from '../../transfer/send-snapshot.ts';
import type { DrillFlags } from './flags.ts';

const doing: Readonly<Record<Extract<DrillEvent, { event: 'progress' }>['part'], string>> = {
  fetch: 'fetching it',
  verify: 'verifying it',
  restore: 'restoring it into a scratch directory',
  start: 'starting a temporary etcd',
  compare: 'comparing revision, keys and hash',
  sample: 'reading a sample of its objects',
  list: 'listing every resource through a scratch API server',
};

/** `drill`: the node reads the backup from the store if it can. Otherwise this machine opens and uploads it. */
export async function runDrill(options: CommandInput<DrillFlags> & { readonly snapshot: string }): Promise<ExitCode> {
  const { snapshot: given, flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const parts = { flags, context, open: once(options.open) };
  const place = parseSnapshotLocation(given, flags.store);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await parts.open();
  const node =
    flags.node === undefined
      ? await resolveSnapshotSourceNode(connection, undefined, signal)
      : getNodeByName(connection, flags.node);
  const found = place.kind === 'stored' ? await findStore(place.place, parts) : undefined;
  const query = flags.apiServer === true ? `?${apiServerCheckQueryParam}` : '';
  const fromHere = () => withHelp(given, { flags, parts, connection, node, progress, query });
  const report =
    place.kind !== 'stored' || found === undefined || isForeign(place.name) || !isForTheNode(found, flags)
      ? await fromHere()
      : await stored(found, place.name, { connection, node, progress, query, signal }).catch(
          async (thrown: unknown) => {
            // Nodes never get the private key. Unwrap the file's key here, with a saved key or one that the user enters.
            if (!(thrown instanceof Failure) || thrown.reason !== 'seal-identity-needed') throw thrown;
            if (terminal.canAsk || (await listSavedAgeKeyFiles()).length > 0) return await fromHere();
            throw identityNeeded(thrown);
          },
        );
  progress.end();
  if (flags.apiServer === true && report.listed === undefined)
    throw new Failure({
      reason: 'unknown-request',
      what: 'the snapshot restores, but this agent is too old for --api-server',
      node: report.node,
      next: upgradeAgentsAdvice,
    });
  for (const resource of report.listed?.unchecked ?? [])
    terminal.note(`warning: ${resource} was not checked: it needs its conversion webhook`);
  for (const { name, why } of report.skipped ?? []) terminal.note(`warning: skipping ${name}, which is newer: ${why}`);
  if (format === 'json' || format === 'yaml') terminal.print(formatValue(report, format));
  else terminal.print(lines(report, report.node, context));
  return exitCode.done;
}

/**
 * Whether the file is in another tool's format. The agents read only our formats, so such files are unpacked on this
 * machine.
 */
function isForeign(name: string): boolean {
  return /\.(xz|bz2|zip|tar|tgz|txz|tbz2)(\.|$)/i.test(name);
}

/**
 * Whether the node can do without this machine's help. Keys are unwrapped here, and directory stores may not exist
 * on that node.
 */
function isForTheNode({ openable }: ResolvedStore, { identity = [] }: DrillFlags): boolean {
  const { kind } = parseStoreUrl(openable.url);
  return identity.length === 0 && ['s3', 'azure', 'google', 'sftp', 'exec'].includes(kind);
}

function identityNeeded({ reason, what, why }: Failure): Failure {
  return wrongUsageFailure({
    reason,
    what,
    why,
    next: 'run the same command with --identity FILE: the key stays on this machine',
  });
}

type NodeReport = DrillReport & { readonly node: string };

interface Asked extends Omit<NodeCall, 'signal'> {
  readonly query: string;
}

async function stored(
  { choice }: ResolvedStore,
  snapshot: string,
  { signal, ...asked }: Asked & { readonly signal: AbortSignal },
): Promise<NodeReport> {
  const json = { store: choice, snapshot, by: defaultAccessFileOwner() };
  return await follow({ ...asked, signal, target: backupPath.drill, send: { method: 'POST', json } });
}

async function withHelp(
  given: string,
  { flags, parts, ...asked }: Asked & { readonly flags: DrillFlags; readonly parts: StoreContext },
): Promise<NodeReport> {
  const { signal } = parts.context;
  const { progress } = asked;
  const chooseNode = (connection: ClusterConnection, via: string | undefined) =>
    Promise.resolve(flags.node === undefined && via !== undefined ? getNodeByName(connection, via) : asked.node);
  await using checked = await checkSnapshot(given, { flags, parts, progress, refused: [], chooseNode, moreCopies: 3 });
  const { facts, onNode } = checked;
  const node = onNode?.node ?? asked.node;
  const query = onNode === undefined ? asked.query : `${asked.query}${asked.query === '' ? '?' : '&'}${onNode.query}`;
  const { manifest } = facts;
  if (onNode === undefined) progress.wait(`sending it to ${node.name}`);
  const bytes = streamSnapshotUploadBody(checked, progress);
  const headers =
    manifest === undefined
      ? {}
      : { headers: { [drillManifestHeader]: Buffer.from(JSON.stringify(manifest)).toString('base64') } };
  const send = { method: 'PUT', bytes, ...headers } as const;
  // The node doesn't know the snapshot's local name.
  return {
    ...(await follow({ ...asked, node, query, signal, target: backupPath.drillUpload, send })),
    snapshot: facts.file,
  };
}

async function follow({
  connection,
  node,
  progress,
  signal,
  target,
  query,
  send,
}: Asked & { readonly signal: AbortSignal; readonly target: string; readonly send: RequestBody }): Promise<NodeReport> {
  using session = await openSession(connection, node, signal);
  const { bytes } = await session.stream(`${target}${query}`, signal, send);
  let part = '';
  for await (const event of parseJsonLines(bytes, drillEvent, { what: "the agent's drill report", node: node.name })) {
    if (event.event === 'done') return { node: node.name, ...event.report };
    if (event.event === 'failed') throw failureFromRecord(event.failure, node.name);
    if (event.part !== part) progress.state(`drill on ${node.name}: ${doing[event.part]}`);
    part = event.part;
    if (event.doneBytes !== undefined) progress.bytes(event.doneBytes, event.totalBytes);
  }
  throw truncatedResponseFailure('the drill', node.name);
}

function lines(report: DrillReport, node: string, { terminal }: CommandContext): string {
  const { snapshot, from, revision, keys, sampledObjects, parts, tookMs, etcdVersion, listed } = report;
  const columns = [
    { header: 'part', cell: ({ part }: DrillReport['parts'][number]) => part },
    { header: 'took', cell: (each: DrillReport['parts'][number]) => formatDuration(each.tookMs) },
  ];
  return [
    `${snapshot} restores: revision ${revision}, ${keys} keys, ${sampledObjects} objects read   ${formatDuration(tookMs)} on ${node}, etcd ${etcdVersion}`,
    ...(listed === undefined
      ? []
      : [
          `The API server lists ${listed.objects} objects of ${listed.resources} resources, including ${listed.secrets} Secrets.`,
        ]),
    ...(from === 'uploaded' ? ['It was opened and checked on this machine, then sent to the node.'] : []),
    '',
    ...renderTable(columns, parts, { paint: terminal.paint }),
  ]
    .map((line) => `${line}\n`)
    .join('');
}
