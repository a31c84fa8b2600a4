/** Has a node restore a snapshot into a scratch directory, to prove that it can be restored. */
import type { DrillEvent, DrillReport } from '../../core/backups/drill-messages.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import { drillApi, drillManifestHeader } from '../../core/api/routes/scratch-cluster.ts';
import { Failure, wrongUsageFailure } from '../../core/base/errors/failure.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { parseJsonLines, truncatedResponseFailure } from '../../core/base/protocol/json-lines.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import { resolveSnapshotSourceNode } from '../cluster/choose-member.ts';
import { defaultAccessFileOwner, listSavedAgeKeyFiles } from '../connect/agent/access-directory.ts';
import { getNodeByName, openSession, type ClusterConnection } from '../connect/agent/connection.ts';
import type { ClusterAccessFlags, CommandInput } from '../connect/context.ts';
import type { Progress } from '../report/progress.ts';
import type { SnapshotSourceFlags } from '../snapshot-source/open-options.ts';
import { findStoredSnapshot, tryGetClusterHistory } from '../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker } from '../stores/catalog/trust.ts';
import { parseSnapshotLocation } from '../stores/location.ts';
import { splitMoment } from '../stores/parse-moment.ts';
import { connectToStore, findStore, type ResolvedStore, type StoreContext } from '../stores/store-connections.ts';
import { checkSnapshot } from '../transfer/checked-snapshot.ts';
import type { NodeCall } from '../transfer/download-to-node.ts';
import { streamSnapshotUploadBody } from '../transfer/send-snapshot.ts';

const progressLabels: Readonly<Record<Extract<DrillEvent, { event: 'progress' }>['part'], string>> = {
  fetch: 'fetching it',
  verify: 'verifying it',
  restore: 'restoring it into a scratch directory',
  start: 'starting a temporary etcd',
  compare: 'comparing revision, keys and hash',
  sample: 'reading a sample of its objects',
  list: 'listing every resource through a scratch API server',
};

/**
 * Whether the file is in another tool's format. The agents read only our formats, so such files are unpacked on this
 * machine.
 */
function isThirdPartyFormat(name: string): boolean {
  return /\.(xz|bz2|zip|tar|tgz|txz|tbz2)(\.|$)/i.test(name);
}

/**
 * Whether the node can read the backup without this machine's help. False with --identity, because private keys stay
 * here, as do this machine's credentials. Also false for directory stores, which may not exist on that node.
 */
function canNodeReadStore({ config, usesLocalCredentials }: ResolvedStore, { identity = [] }: DrillOptions): boolean {
  const { kind } = parseStoreUrl(config.url);
  return (
    identity.length === 0 && usesLocalCredentials !== true && ['s3', 'azure', 'google', 'sftp', 'exec'].includes(kind)
  );
}

function identityNeededFailure({ reason, what, why }: Failure): Failure {
  return wrongUsageFailure({
    reason,
    what,
    why,
    next: 'run the same command with --identity FILE: the key stays on this machine',
  });
}

type NodeReport = DrillReport & { readonly node: string };

interface DrillCall extends Omit<NodeCall, 'signal'> {
  readonly withApiServer: boolean;
}

/** Resolves `latest` on this machine, so that a drill tests what a restore would choose, with the same doubts. */
async function resolveName(store: ResolvedStore, name: string, storeContext: StoreContext): Promise<string> {
  if (name !== 'latest') return name;
  const { terminal, signal } = storeContext.context;
  await using stores = await connectToStore(store, storeContext);
  const trust = await createSignatureChecker(storeContext);
  const cluster = () => tryGetClusterHistory(storeContext);
  return (await findStoredSnapshot(stores, name, { cluster, trust, terminal, signal })).name;
}

async function drillFromStore(
  { reference }: ResolvedStore,
  snapshot: string,
  { signal, ...call }: DrillCall & { readonly signal: AbortSignal },
): Promise<NodeReport> {
  const request = drillApi.stored.request({
    query: { withApiServer: call.withApiServer },
    body: { store: reference, snapshot, by: defaultAccessFileOwner() },
  });
  return await followDrill(request, { ...call, signal });
}

async function drillWithUpload(
  snapshotRef: string,
  { flags, storeContext, ...call }: DrillCall & { readonly flags: DrillOptions; readonly storeContext: StoreContext },
): Promise<NodeReport> {
  const { signal } = storeContext.context;
  const { progress } = call;
  const chooseNode = (connection: ClusterConnection, viaNode: string | undefined) =>
    Promise.resolve(flags.node === undefined && viaNode !== undefined ? getNodeByName(connection, viaNode) : call.node);
  await using checkedSnapshot = await checkSnapshot(snapshotRef, {
    flags,
    storeContext,
    progress,
    rejectedVerdicts: [],
    chooseNode,
    moreCopies: 3,
    reportsKeyUse: true,
  });
  const { facts, nodeCopy } = checkedSnapshot;
  const node = nodeCopy?.node ?? call.node;
  const { manifest } = facts;
  if (nodeCopy === undefined) progress.wait(`sending it to ${node.name}`);
  const bytes = streamSnapshotUploadBody(checkedSnapshot, progress);
  const headers =
    manifest === undefined ? {} : { [drillManifestHeader]: Buffer.from(JSON.stringify(manifest)).toString('base64') };
  const request = drillApi.uploaded.request({
    query: { withApiServer: call.withApiServer, fetchedId: nodeCopy?.fetchedId },
    headers,
    bytes,
  });
  // The node doesn't know the snapshot's local name.
  return { ...(await followDrill(request, { ...call, node, signal })), snapshot: facts.file };
}

async function followDrill(
  request: AgentRequest<'stream'>,
  { connection, node, progress, signal }: NodeCall,
): Promise<NodeReport> {
  using session = await openSession(connection, node, signal);
  const { bytes } = await session.stream(request, signal);
  let currentPart = '';
  for await (const event of parseJsonLines(bytes, drillApi.stored.lines, {
    what: "the agent's drill report",
    node: node.name,
  })) {
    if (event.event === 'done') return { node: node.name, ...event.report };
    if (event.event === 'failed') throw failureFromRecord(event.failure, node.name);
    if (event.part !== currentPart) progress.state(`drill on ${node.name}: ${progressLabels[event.part]}`);
    currentPart = event.part;
    if (event.doneBytes !== undefined) progress.bytes(event.doneBytes, event.totalBytes);
  }
  throw truncatedResponseFailure('the drill', node.name);
}

type DrillOptions = SnapshotSourceFlags & { readonly node?: string; readonly apiServer?: boolean };

/** The node reads the backup from the store if it can. Otherwise this machine opens and uploads it. */
export async function drillSnapshot(
  snapshotRef: string,
  storeContext: CommandInput<ClusterAccessFlags & DrillOptions>,
  progress: Progress,
): Promise<NodeReport> {
  const { flags } = storeContext;
  const { terminal, signal } = storeContext.context;
  const location = parseSnapshotLocation(snapshotRef, flags.store);
  const connection = await storeContext.open();
  const node =
    flags.node === undefined
      ? await resolveSnapshotSourceNode(connection, undefined, signal)
      : getNodeByName(connection, flags.node);
  const store = location.kind === 'stored' ? await findStore(location.storeLocation, storeContext) : undefined;
  const withApiServer = flags.apiServer === true;
  const drillFromThisMachine = () =>
    drillWithUpload(snapshotRef, { flags, storeContext, connection, node, progress, withApiServer });
  return location.kind !== 'stored' ||
    store === undefined ||
    isThirdPartyFormat(location.name) ||
    // The node still fetches the chain, but this machine tells it which files, and where to cut.
    splitMoment(location.name).moment !== undefined ||
    !canNodeReadStore(store, flags)
    ? await drillFromThisMachine()
    : await drillFromStore(store, await resolveName(store, location.name, storeContext), {
        connection,
        node,
        progress,
        withApiServer,
        signal,
      }).catch(async (error: unknown) => {
        // The backup is encrypted, and nodes never get the private key. Retry from this machine, with a saved key
        // or one that the user enters.
        if (!(error instanceof Failure) || error.reason !== 'seal-identity-needed') throw error;
        if (terminal.canAsk || (await listSavedAgeKeyFiles()).length > 0) return await drillFromThisMachine();
        throw identityNeededFailure(error);
      });
}
