import type { StoreReference } from '../../core/backups/store-messages.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { advise, catchFailure, exitCode, Failure, wrongUsageFailure } from '../../core/base/errors/failure.ts';
import { iterateSnapshots } from '../../core/backups/catalog.ts';
import { manifestPath } from '../../core/data/snapshot/manifest.ts';
import { filesOfSnapshot } from '../../core/data/snapshot/store-names.ts';
import { readCaBundle } from '../../core/backups/store/credentials/ca-bundle.ts';
import type { StoreConnectionConfig, StoreDefinition } from '../../core/backups/store/definition.ts';
import { openStore } from '../../core/backups/store/open-store.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import type { Store } from '../../core/backups/store/store.ts';
import { isForbidden } from '../connect/agent/ask-agents.ts';
import { nodesWithAgent, type ClusterConnection } from '../connect/agent/connection.ts';
import type { ClusterAccessFlags, ReadContext } from '../connect/context.ts';
import { findSavedCredentials, loadKnownStores } from './known-stores.ts';
import type { StoreLocation } from './location.ts';
import type { StoreConnection, CatalogEntry } from './store-connection.ts';
import { AgentProxiedStore } from './through-agent.ts';

/** If the store doesn't answer within this time, try through an agent. */
const probeTimeoutMs = 6_000;

export interface StoreContext {
  readonly context: ReadContext;
  readonly flags: ClusterAccessFlags;
  /** Connects to the cluster; repeated calls share one connection. */
  readonly open: () => Promise<ClusterConnection>;
}

/** A store that has been identified but not yet opened. */
export interface ResolvedStore {
  /** The name shown to the user. */
  readonly title: string;
  readonly definition: StoreDefinition | undefined;
  readonly config: StoreConnectionConfig;
  /** How the store is identified to an agent. Never holds this machine's credentials. */
  readonly reference: StoreReference;
  /** True for a URL that this machine opens with its own cloud credentials. The data then passes through here. */
  readonly usesLocalCredentials?: boolean;
}

/**
 * Looks up the store that the user named.
 * @param howToName how the command takes a store, for the advice if none was given.
 * @throws {Failure} `unknown-store`, `snapshot-not-found`; the errors of loadKnownStores and parseStoreUrl.
 */
export async function findStore(
  location: StoreLocation,
  storeContext: StoreContext,
  howToName = 'with --store NAME, or as the STORE argument',
): Promise<ResolvedStore> {
  if (location.kind === 'url') {
    const config = await storeDefinitionFromUrl(location.url, storeContext.context.environment);
    const parsed = parseStoreUrl(config.url);
    const title = parsed.kind === 'file' ? parsed.directory : parsed.url;
    const reference = { definition: await withKnownHostKeys(config) };
    const hasOwnCredentials = await hasLocalCredentials(config, storeContext.context.environment);
    const saved = hasOwnCredentials ? undefined : await findSavedCredentials(config, storeContext.flags);
    const usesLocalCredentials = hasOwnCredentials || saved !== undefined;
    return { title, definition: undefined, config: saved ?? config, reference, usesLocalCredentials };
  }
  if (location.kind === 'holding') return await findStoreHolding(location.backupName, storeContext);
  const { stores, fallback } = await loadKnownStores(storeContext);
  if (location.kind === 'only') return toResolvedStore(requireSingleStore(stores, howToName));
  if (fallback !== undefined) {
    storeContext.context.terminal.note(
      `No agent answers (${fallback.why.what}); using store ${location.name} from ${fallback.file}`,
    );
  }
  const definition = stores.find(({ name }) => name === location.name);
  if (definition !== undefined) return toResolvedStore(definition);
  throw wrongUsageFailure({
    reason: 'unknown-store',
    what: `there is no store named ${location.name}`,
    why: stores.length === 0 ? 'no store is defined' : `defined: ${stores.map(({ name }) => name).join(', ')}`,
    next: advise`$ kubectl etcd store add ${location.name} URL; if you meant a local directory, use ./${location.name}`,
  });
}

/**
 * The first of the cluster's stores that has the backup. A backup has the same name in every store that it was copied
 * to, so it doesn't matter which one is used. A store that can't be read doesn't hide the others.
 */
async function findStoreHolding(backupName: string, storeContext: StoreContext): Promise<ResolvedStore> {
  const { signal } = storeContext.context;
  const known = await catchFailure(loadKnownStores(storeContext));
  const stores = known instanceof Failure ? [] : known.stores.map(toResolvedStore);
  const misses = ['there is no such file in the current folder'];
  if (known instanceof Failure) misses.push(`the cluster's stores are unknown: ${known.what}`);
  // With one store, skip the search: the caller reports a missing backup, and knows more about the reason.
  if (stores.length === 1 && stores[0] !== undefined) return stores[0];
  for (const store of stores) {
    const isThere = await catchFailure(holdsBackup(store, backupName, storeContext));
    if (isThere === true) return store;
    misses.push(`store ${store.title}: ${isThere === false ? 'it is not there' : isThere.what}`);
  }
  signal.throwIfAborted();
  throw new Failure({
    reason: 'snapshot-not-found',
    what: `cannot find ${backupName}`,
    why: misses.join('\n'),
    next: 'give the path or URL of its folder before the name, as in s3://BUCKET/PREFIX/NAME',
  });
}

/** @throws {Failure} if the backup wasn't found, but a part of the store couldn't be read. */
async function holdsBackup(store: ResolvedStore, backupName: string, storeContext: StoreContext): Promise<boolean> {
  await using connections = await connectToStore(store, storeContext);
  const readManifest = async (connection: StoreConnection) => {
    for await (const chunk of connection.read(manifestPath(backupName), storeContext.context.signal)) {
      if (chunk.length > 0) break;
    }
  };
  const results = await Promise.all(connections.all.map((connection) => catchFailure(readManifest(connection))));
  if (results.includes(undefined)) return true;
  for (const result of results) if (result instanceof Failure && result.reason !== 'store-file-missing') throw result;
  return false;
}

export function toResolvedStore(definition: StoreDefinition): ResolvedStore {
  const { name } = definition;
  return { title: name, definition, config: definition, reference: { name } };
}

/** If exactly one store is defined, it is the default. */
function requireSingleStore(stores: readonly StoreDefinition[], howToName: string): StoreDefinition {
  const [firstStore, ...otherStores] = stores;
  if (firstStore !== undefined && otherStores.length === 0) return firstStore;
  throw wrongUsageFailure({
    reason: 'unknown-store',
    what: stores.length === 0 ? 'there is no store' : 'no store was given',
    why: stores.length === 0 ? 'no store is defined' : `defined: ${stores.map(({ name }) => name).join(', ')}`,
    next: stores.length === 0 ? advise`$ kubectl etcd store add NAME URL` : `name a store ${howToName}`,
  });
}

/**
 * Opens a store directly if possible, else through an agent (with a note on standard error). A directory on the nodes
 * yields one store per node whose agent answers.
 * @throws {Failure} this machine's error, if no agent can reach the store either.
 */
export async function connectToStore(
  resolvedStore: ResolvedStore,
  storeContext: StoreContext,
): Promise<StoreConnections> {
  const { url, kind } = parseStoreUrl(resolvedStore.config.url);
  if (kind === 'node') return connectThroughAgents(resolvedStore, await storeContext.open());
  const directStore = await openStoreDirectly(resolvedStore.config, storeContext.context.signal);
  if (!(directStore instanceof Failure)) return new StoreConnections([new DirectStore(directStore)], resolvedStore);
  if (kind === 'file') throw directStore;
  return await connectThroughAnyAgent(url, resolvedStore, { ...storeContext, localFailure: directStore });
}

/** One store, or the same directory on several nodes. */
export class StoreConnections implements AsyncDisposable {
  readonly all: readonly StoreConnection[];
  /** True for a named store, whose directory may not exist until the first backup. */
  readonly isDefined: boolean;
  /** Undefined for a store that was given by its URL or path. */
  readonly name: string | undefined;
  /** How to name the store to an agent; undefined for a directory on this machine. */
  readonly reference: StoreReference | undefined;
  /** Like `reference`, but also undefined if only this machine has the credentials to download the files. */
  readonly downloadReference: StoreReference | undefined;

  constructor(
    all: readonly StoreConnection[],
    { definition, reference, usesLocalCredentials }: Pick<ResolvedStore, 'definition'> & Partial<ResolvedStore>,
  ) {
    this.reference = all.some(({ url }) => url.startsWith('file:')) ? undefined : reference;
    const isOpenOnlyHere = usesLocalCredentials === true && all.every(({ viaNode }) => viaNode === undefined);
    this.downloadReference = isOpenOnlyHere ? undefined : this.reference;
    this.all = all;
    this.name = definition?.name;
    this.isDefined = definition !== undefined;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.allSettled(this.all.map((store) => store[Symbol.asyncDispose]()));
  }
}

/**
 * Picks the store to write to. For a directory on several nodes, uses the named node, or else the first one.
 * @throws {Failure} `unknown-node`, exit code 2.
 */
export function chooseStoreForWriting({ all }: StoreConnections, node: string | undefined): StoreConnection {
  const store = node === undefined ? all[0] : all.find((connection) => connection.node === node);
  if (store !== undefined) return store;
  const nodes = all.flatMap((connection) => connection.node ?? []);
  throw wrongUsageFailure({
    reason: 'unknown-node',
    what: nodes.length === 0 ? 'the store is not a directory on the nodes' : `no agent on node ${node ?? ''} answers`,
    next: nodes.length === 0 ? 'omit --node' : `one of: ${nodes.join(', ')}`,
  });
}

/** Opens the store from this machine and checks that it answers, or returns the failure. */
export async function openStoreDirectly(config: StoreConnectionConfig, signal: AbortSignal): Promise<Store | Failure> {
  if (config.credentials?.kind === 'node-file') {
    return new Failure({
      reason: 'store-credentials-elsewhere',
      what: `${config.url} cannot be reached from this machine`,
      why: `its credentials are in ${config.credentials.path} on the nodes`,
    });
  }
  using deadline = new Deadline(probeTimeoutMs, signal);
  let store: Store | undefined;
  try {
    store = await openStore(config, { signal, onNode: false });
    // One entry is enough to show that the store answers. S3 would send a thousand, so ask it for a range without files.
    const isS3 = parseStoreUrl(config.url).kind === 's3';
    const noFiles = isS3 ? store.listRange?.({ from: '~~', before: '~~' }, deadline.signal) : undefined;
    for await (const file of noFiles ?? store.list(deadline.signal)) if (file.name !== '') break;
    return store;
  } catch (error) {
    await store?.close();
    signal.throwIfAborted();
    if (deadline.hasPassed) {
      return new Failure({
        reason: 'store-unreachable',
        what: `${config.url} cannot be reached from this machine`,
        why: `no answer within ${probeTimeoutMs / 1000} s`,
      });
    }
    if (error instanceof Failure && error.exit !== exitCode.usage) return error;
    throw error;
  }
}

/**
 * Creates a connection to the store through each agent, without sending anything yet. All connections show the same
 * files, unless the store is a directory on the nodes.
 */
export function connectThroughAgents(resolvedStore: ResolvedStore, connection: ClusterConnection): StoreConnections {
  const { url, kind } = parseStoreUrl(resolvedStore.config.url);
  const locality = kind === 'node' ? 'node' : 'shared';
  const agents = nodesWithAgent(connection);
  if (agents.length === 0) throw noAgentFailure(url);
  // A reinstalled machine doesn't know the stores by name, but its directory may have survived on another disk.
  const referenceFor = (node: string): StoreReference =>
    kind === 'node' && connection.toInstall?.nodes.includes(node) === true
      ? { definition: { url } }
      : resolvedStore.reference;
  return new StoreConnections(
    agents.map(
      (agent) => new AgentProxiedStore({ connection, agent, reference: referenceFor(agent.name), url, locality }),
    ),
    resolvedStore,
  );
}

async function connectThroughAnyAgent(
  url: string,
  resolvedStore: ResolvedStore,
  { open, context, localFailure }: StoreContext & { readonly localFailure: Failure },
): Promise<StoreConnections> {
  const { terminal, signal } = context;
  let connection: ClusterConnection;
  try {
    connection = await open();
  } catch (error) {
    signal.throwIfAborted();
    throw withAgentFallbackHint(localFailure, error);
  }
  for (const agent of nodesWithAgent(connection)) {
    const store = new AgentProxiedStore({
      connection,
      agent,
      reference: resolvedStore.reference,
      url,
      locality: 'shared',
    });
    try {
      using deadline = new Deadline(probeTimeoutMs, signal);
      for await (const entry of store.list(deadline.signal)) {
        if (entry.name !== '') break;
      }
      terminal.note(
        `Cannot reach ${resolvedStore.title} from this machine (${localFailure.why ?? localFailure.what}); using the agent on ${agent.name}`,
      );
      return new StoreConnections([store], resolvedStore);
    } catch (error) {
      signal.throwIfAborted();
      if (isForbidden(error)) throw withAgentFallbackHint(localFailure, error);
      // Try the next agent. If none reaches the store, this machine's error is reported.
    }
  }
  throw withAgentFallbackHint(localFailure, undefined);
}

function withAgentFallbackHint(localFailure: Failure, cause: unknown): Failure {
  const { reason, what, why, advice: next, exit } = localFailure;
  const hint =
    cause instanceof Failure ? `nor is there an agent to use instead: ${cause.what}` : 'and no agent can reach it';
  return new Failure({ reason, what, next, exit, cause: localFailure, why: [why, hint].filter(Boolean).join('\n') });
}

function noAgentFailure(url: string): Failure {
  return new Failure({
    reason: 'no-agents',
    what: `${url} is a directory on the nodes, and none has an agent`,
    next: advise`$ kubectl etcd install`,
  });
}

/** A store opened directly from this machine. */
export class DirectStore implements StoreConnection {
  readonly url: string;
  readonly node = undefined;
  readonly viaNode = undefined;
  readonly files: Store;

  constructor(store: Store) {
    this.url = store.url;
    this.files = store;
  }

  async *list(signal: AbortSignal): AsyncGenerator<CatalogEntry, void, undefined> {
    for await (const entry of iterateSnapshots(this.files, { signal })) {
      yield { ...entry, modifiedAt: entry.modifiedAt?.toISOString() } as CatalogEntry;
    }
  }

  async *subfolders(signal: AbortSignal): AsyncGenerator<StoreConnection, void, undefined> {
    for await (const folder of this.files.subfolders?.(signal) ?? []) yield new DirectStore(folder);
  }

  async exists(signal: AbortSignal): Promise<boolean> {
    return (await this.files.exists?.(signal)) ?? true;
  }

  read(name: string, signal: AbortSignal): AsyncIterable<Buffer> {
    return this.files.read(name, undefined, signal);
  }

  async delete(names: readonly string[], signal: AbortSignal): Promise<readonly string[]> {
    const deletedNames: string[] = [];
    for (const name of names) {
      for (const file of filesOfSnapshot(name)) await this.files.delete(file, signal);
      deletedNames.push(name);
    }
    return deletedNames;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.files.close();
  }
}

/**
 * Describes a store given only by URL, using this machine's AWS variables and files. Credentials are resolved when the
 * store is opened, because they may need renewing while it is open.
 * @throws {Failure} `bad-store-url`, `wrong-usage`; exit code 2.
 */
async function storeDefinitionFromUrl(url: string, environment: NodeJS.ProcessEnv): Promise<StoreConnectionConfig> {
  const storeUrl = parseStoreUrl(url);
  if (storeUrl.kind !== 's3') return { url: storeUrl.url };
  const { loadDefaultAwsEndpoint } = await import('../../core/backups/store/s3/aws-defaults.ts');
  const { endpoint, region } = await loadDefaultAwsEndpoint();
  const caFile = environment['AWS_CA_BUNDLE'];
  return {
    url: storeUrl.url,
    options: {
      ...(endpoint === undefined ? {} : { endpoint }),
      ...(region === undefined ? {} : { region }),
      ...(caFile ? { caBundle: await readCaBundle(caFile, 'AWS_CA_BUNDLE') } : {}),
    },
  };
}

/** Lets an agent that has an SSH key of its own trust the server that this machine knows. */
async function withKnownHostKeys(store: StoreConnectionConfig): Promise<StoreConnectionConfig> {
  const storeUrl = parseStoreUrl(store.url);
  if (storeUrl.kind !== 'sftp') return store;
  const { readKnownHostsFingerprints } = await import('../../core/backups/store/sftp/sftp-credentials.ts');
  const hostKeys = await readKnownHostsFingerprints(storeUrl);
  return hostKeys.length === 0 ? store : { ...store, options: { hostKeys } };
}

/**
 * Whether this machine has cloud credentials for the store. If it has none, a node may still have access through its
 * own cloud role.
 * @throws {Failure} `bad-credentials` if the configured credentials are incomplete or don't exist; exit code 2.
 */
async function hasLocalCredentials(store: StoreConnectionConfig, environment: NodeJS.ProcessEnv): Promise<boolean> {
  const storeUrl = parseStoreUrl(store.url);
  if (storeUrl.kind !== 's3' && storeUrl.kind !== 'azure' && storeUrl.kind !== 'google') return false;
  const checkVariables = async (variables: NodeJS.ProcessEnv) => {
    const { readCredentials } = await import('../../core/backups/store/credentials/read-credentials.ts');
    const flagOptions = store.options ?? {};
    await readCredentials(storeUrl, { source: { kind: 'environment' }, flagOptions, environment: variables });
    return true;
  };
  if (storeUrl.kind === 'azure') {
    const { azureCredentialsFromEnv } = await import('../../core/backups/store/azure/azure-settings.ts');
    return azureCredentialsFromEnv(environment) !== undefined && (await checkVariables(environment));
  }
  if (storeUrl.kind === 'google') {
    return Boolean(environment['GOOGLE_APPLICATION_CREDENTIALS']) && (await checkVariables(environment));
  }
  const profile = environment['AWS_PROFILE'];
  // Read these variables ourselves, because the AWS SDK would silently ignore an incomplete key pair and use other
  // credentials.
  if ((environment['AWS_ACCESS_KEY_ID'] || environment['AWS_SECRET_ACCESS_KEY']) && !profile) {
    const variables = Object.entries(environment).filter(([name]) => /^AWS_(.*_KEY(_ID)?|.*_TOKEN)$/.test(name));
    return await checkVariables(Object.fromEntries(variables));
  }
  const { loadDefaultAwsCredentials } = await import('../../core/backups/store/s3/aws-defaults.ts');
  if ((await loadDefaultAwsCredentials()) !== undefined) return true;
  if (!profile) return false;
  throw wrongUsageFailure({
    reason: 'bad-credentials',
    what: `the AWS profile ${profile} (AWS_PROFILE) provides no credentials`,
    why: 'it is not in ~/.aws/credentials or ~/.aws/config, or its login has expired',
    next: advise`$ aws configure list-profiles; $ aws sso login --profile ${profile}`,
  });
}
