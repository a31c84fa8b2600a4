import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import type { Message } from '../../../core/base/errors/advice.ts';
import {
  chooseEncoding,
  defaultEncryption,
  hasSameRecipients,
  isEncrypted,
  type EncodingDefinitions,
  type EncodingSettings,
} from '../../../core/backups/encoding.ts';
import { parseBackupEncodingFlags } from '../../../core/backups/flags/encoding-flags.ts';
import { scheduleApi } from '../../../core/api/routes/backups.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import {
  wrongUsageFailure,
  advise,
  exitCode,
  type Failure,
  refusalFailure,
  type ExitCode,
  wrongUsage,
} from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import {
  readCredentialFileSource,
  readCaBundle,
  readCredentials,
  type CredentialSource,
} from '../../../core/backups/store/credentials/read-credentials.ts';
import {
  type StoreDefinition,
  storeOptions,
  type StoreCredentials,
  type StoreOptions,
} from '../../../core/backups/store/definition.ts';
import { endpointProblem, redactedEndpoint } from '../../../core/backups/store/endpoint.ts';
import { parseStoreUrl, type StoreUrl } from '../../../core/backups/store/parse-store-url.ts';
import { validateStoreName } from '../../../core/backups/store/store-name.ts';
import { refuseUnworkableSettings } from '../../../core/backups/store/unworkable-settings.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput, CommandContext, UnconnectedInput } from '../../connect/context.ts';
import { askSecret } from '../../report/ask-secret.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { warnOfUnreachableNodes } from '../../report/unreachable-nodes.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';
import { chooseRecipients } from '../choose-key.ts';
import { describeOtherKeys } from '../other-keys.ts';
import type { AddFlags, StoreFlags } from './flags.ts';

export type { AddFlags, StoreFlags } from './flags.ts';

interface StoreAddInput extends CommandInput<StoreFlags<AddFlags>> {
  readonly name: string;
  readonly url: string;
}

/** `store add`: reads the credentials locally and sends them to the nodes, which save them. They are never printed. */
export async function runStoreAdd(options: StoreAddInput): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const name = validateStoreName(options.name);
  const { url, kind } = parseStoreUrl(options.url);
  if (kind === 'file') throw localStoreFailure(options.url, name);
  const requestedEncoding = await parseBackupEncodingFlags(flags);
  const access = await storeAccessFromFlags({ ...options, url: options.url });
  const open = once(options.open);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const { stores } = await loadKnownStores({ flags, context, open });
  const existingStore = stores.find((store) => store.name === name);
  if (existingStore !== undefined && flags.replace !== true) throw storeExistsFailure(existingStore);
  const {
    credentials,
    options: storeOptions,
    notes: accessNotes,
  } = inheritStoreAccess(access, existingStore?.url === url ? existingStore : undefined);
  const credentialFields = credentials === undefined || flags.credentials === false ? {} : { credentials };
  const place = { name, url, options: storeOptions, ...credentialFields };
  refuseUnworkableSettings(place);
  const connection = await open();
  const { schedules } = await askAnyAgent(connection, scheduleApi.list.request(), signal);
  const encryptTo = requestedEncoding.encryptTo ?? (await recipientsWithoutFlag(place, { stores, schedules }, context));
  const { seal: encoding, notes } = inheritEncodingSettings(requestedEncoding, { previous: existingStore, encryptTo });
  const store = { ...place, ...encoding };
  const encryptionFields = flags.encryption === false ? { withoutEncryption: true } : {};
  const request = storeApi.set.request({ body: { store, by: defaultAccessFileOwner(), ...encryptionFields } });
  const pkiSchedule = schedules.find(
    (schedule) => schedule.store === name && schedule.withPki === true && !isEncrypted(schedule, store),
  );
  if (pkiSchedule !== undefined) throw unencryptedPkiRefusal(pkiSchedule.name);
  const reply = await askAnyAgent(connection, request, signal);
  // Reading the stores back updates the access file. The store is defined even if this fails.
  const updatedStores = await loadKnownStores({ flags, context, open }).catch(() => undefined);
  progress.end();
  for (const doubt of access.doubts ?? []) terminal.doubt(doubt);
  warnOfUnreachableNodes(terminal, reply.unreached, 'is not updated yet; it catches up when it is back');
  const isNewKey = !hasSameRecipients(existingStore?.encryptTo ?? [], encoding.encryptTo ?? []);
  const otherKeys = isNewKey || isEncrypted({}, store) ? describeOtherKeys(store, { stores, schedules }) : [];
  // A user who replaces a stolen key must notice that some backups won't use the new one, even in a script.
  const isKeyReplaced = existingStore !== undefined && isNewKey && isEncrypted({}, store);
  for (const message of otherKeys) {
    if (isKeyReplaced) terminal.doubt(message);
    else terminal.note(message);
  }
  if (format === 'json' || format === 'yaml') printResult(terminal, reply, format);
  else terminal.print(`Store ${name} is defined: ${url}, on ${reply.told.join(', ')}\n`);
  for (const note of [...accessNotes, ...credentialNotes(existingStore, store), ...notes]) terminal.note(note);
  if (updatedStores?.isInAccessFile !== true && runsOutsideCluster(connection)) {
    terminal.note(
      advise`Only the nodes know this store: if you lose them, you cannot restore from it by name. To add it to an access file: $ kubectl etcd access save`,
    );
  }
  terminal.note(advise`Try it: $ kubectl etcd store test ${name}`);
  return exitCode.done;
}

function credentialNotes(
  existingStore: StoreDefinition | undefined,
  { credentials }: Pick<StoreDefinition, 'credentials'>,
): string[] {
  if (existingStore?.credentials === undefined || isDeepStrictEqual(existingStore.credentials, credentials)) return [];
  return [`The stored credentials were ${credentials === undefined ? 'removed' : 'replaced'}`];
}

/**
 * Whether this command runs outside the cluster. False on a node, where an access file would be lost with the node, and
 * on a machine that runs the agents itself.
 */
function runsOutsideCluster({ apiServer, access, fromNode }: ClusterConnection): boolean {
  return fromNode === undefined && (apiServer !== undefined || access !== undefined);
}

function unencryptedPkiRefusal(schedule: string): Failure {
  return refusalFailure({
    reason: 'pki-needs-encryption',
    what: `without encryption, every backup of schedule ${schedule} would fail`,
    why: "it saves the cluster's PKI, which is never stored unencrypted",
    next: advise`give a key with --encrypt-to; or first leave the PKI out: $ kubectl etcd schedule set ${schedule} --no-with-pki`,
  });
}

function localStoreFailure(url: string, name: string): Failure {
  return wrongUsageFailure({
    reason: 'store-elsewhere',
    what: `${JSON.stringify(url)} is a directory on this machine, but the nodes must reach the store`,
    next: advise`for a directory on the nodes, use node:///DIR: $ kubectl etcd store add ${name} node://${url.startsWith('/') ? url : '/DIR'}`,
  });
}

/**
 * The refusal for a store name that is already in use. Reusing it by accident would send the next backup somewhere
 * else.
 */
function storeExistsFailure({ name, url }: StoreDefinition): Failure {
  return refusalFailure({
    reason: 'store-exists',
    what: `store ${name} already exists: ${url}`,
    next: 'choose another name, or add --overwrite',
  });
}

/**
 * Keeps the previous credentials and options unless flags override them, so that renewing credentials doesn't reset the
 * endpoint. Host keys from this machine's known_hosts never replace pinned ones.
 */
export function inheritStoreAccess(
  { credentials, options, notes, usesLocalKnownHosts }: StoreAccess,
  previous: Pick<StoreDefinition, 'credentials' | 'options'> | undefined,
): StoreAccess {
  const mergedAccess = {
    credentials: credentials ?? previous?.credentials,
    options: { ...previous?.options, ...options },
  };
  const hostKeys = previous?.options.hostKeys;
  if (usesLocalKnownHosts !== true || hostKeys === undefined) return { ...mergedAccess, notes };
  return {
    ...mergedAccess,
    options: { ...mergedAccess.options, hostKeys },
    notes: ['The host keys are unchanged. To replace them, pass --host-key'],
  };
}

/**
 * The recipients of a store if no flag names them. A replaced store keeps its key. It keeps the lack of one only at the
 * same URL, so that renewing credentials changes nothing, while a new place is decided like a new store.
 * @returns undefined for an old store whose owner still hasn't chosen.
 */
export async function recipientsWithoutFlag(
  store: EncodingDefinitions['stores'][number],
  { stores, schedules }: EncodingDefinitions,
  context: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<readonly string[] | undefined> {
  const previous = stores.find(({ name }) => name === store.name);
  if (previous?.url === store.url || isEncrypted({}, previous)) return previous?.encryptTo;
  const definitions = { stores: stores.filter((other) => other !== previous), schedules };
  const decision = defaultEncryption(store, definitions, { continuesBackups: false });
  return await chooseRecipients(decision, `store ${store.name}`, context);
}

/**
 * Keeps the previous compression unless a flag overrides it, and describes what changes for the backups.
 * @param options.encryptTo the store's recipients from now on.
 */
export function inheritEncodingSettings(
  requestedEncoding: EncodingSettings,
  options: { readonly previous: StoreDefinition | undefined; readonly encryptTo: readonly string[] | undefined },
): { readonly seal: EncodingSettings; readonly notes: readonly Message[] } {
  const { previous, encryptTo = [] } = options;
  const { compress } = chooseEncoding(requestedEncoding, previous);
  const wasEncrypted = isEncrypted({}, previous);
  const notes: Message[] = [];
  if (requestedEncoding.encryptTo === undefined && wasEncrypted) {
    notes.push(`Encryption is unchanged: ${encryptTo.join(', ')}`);
  }
  if (requestedEncoding.compress === undefined && previous?.compress !== undefined) {
    notes.push(`Compression is unchanged: ${compress}`);
  }
  if (wasEncrypted && encryptTo.length === 0) {
    notes.push('New snapshots there are not encrypted: every Secret is stored in plain text');
  } else if (previous !== undefined && !wasEncrypted && encryptTo.length > 0) {
    notes.push(
      advise`Existing backups are not changed, so unencrypted ones stay unencrypted. To find them: $ kubectl etcd snapshot list ${previous.name}`,
    );
  } else if (previous?.encryptTo?.some((candidate) => !encryptTo.includes(candidate)) === true) {
    notes.push(
      advise`The backups that are already in the store keep their key, so keep the old key until they have expired. Schedules that use this store may now take a backup at once. Check that the new key opens it: $ kubectl etcd snapshot verify latest --store ${previous.name} --identity FILE`,
    );
  }
  // Save only the settings that a user chose, now or earlier. Defaults are left out.
  const isCompressionChosen = (requestedEncoding.compress ?? previous?.compress) !== undefined;
  return {
    seal: {
      ...(isCompressionChosen ? { compress } : {}),
      ...(options.encryptTo === undefined ? {} : { encryptTo: [...encryptTo] }),
    },
    notes,
  };
}

interface StoreAccessInput extends UnconnectedInput<StoreFlags<AddFlags>> {
  readonly url: string;
}

interface StoreAccess {
  readonly credentials: StoreCredentials | undefined;
  readonly options: StoreOptions;
  /** True if no flag or Secret named the host keys, so that they come from this machine's known_hosts. */
  readonly usesLocalKnownHosts?: boolean;
  /** Notes on settings taken implicitly from this machine. */
  readonly notes: readonly string[];
  readonly doubts?: readonly string[] | undefined;
}

/**
 * Works out the credentials and options that the nodes need for a new store, from the flags and this machine's
 * settings. Rejects combinations that cannot work.
 * @throws {Failure} `wrong-usage`, `bad-credentials`, `bad-host-key`; exit code 2.
 */
export async function storeAccessFromFlags(input: StoreAccessInput): Promise<StoreAccess> {
  const storeUrl = parseStoreUrl(input.url);
  const { flags, context } = input;
  validateCredentialFlags(flags, storeUrl.kind);
  const flagOptions = await storeOptionsFromFlags(flags);
  if (storeUrl.kind !== 's3' && storeUrl.kind !== 'azure' && storeUrl.kind !== 'google' && storeUrl.kind !== 'sftp') {
    return { credentials: undefined, options: flagOptions, notes: [] };
  }
  const source = await readCredentialSource(input);
  const parsedSource =
    source && (await readCredentials(storeUrl, { source, flagOptions, environment: context.environment }));
  const path = flags.nodeCredentialsFile;
  const credentials = path === undefined ? parsedSource?.credentials : ({ kind: 'node-file', path } as const);
  const options = { ...parsedSource?.options, ...flagOptions };
  if (storeUrl.kind !== 'sftp') {
    return { credentials, options, notes: parsedSource?.notes ?? [], doubts: parsedSource?.doubts };
  }
  const unlockedCredentials =
    credentials?.kind === 'sftp' ? await withKeyPassphrase(credentials, context) : credentials;
  const knownHosts = source?.kind === 'secret' ? source.data['known_hosts'] : undefined;
  const { hostKeys, notes } = await resolveSftpHostKeys(storeUrl, { flagKeys: options.hostKeys, knownHosts });
  return {
    credentials: unlockedCredentials,
    options: { ...options, ...(hostKeys.length === 0 ? {} : { hostKeys }) },
    notes,
    usesLocalKnownHosts: notes.length > 0,
  };
}

function validateCredentialFlags(flags: AddFlags, kind: StoreUrl['kind']): void {
  const { credentialsFile, credentialsSecret, nodeCredentialsFile, credentialsEnv } = flags;
  const sources = [credentialsFile, credentialsSecret, nodeCredentialsFile, credentialsEnv].filter(
    (source) => source !== undefined,
  );
  if (sources.length > 1) {
    throw wrongUsage('credentials must come from one place', 'one of the flags --credentials-...');
  }
  if (sources.length > 0 && kind === 'node') {
    throw wrongUsage('a directory on the nodes needs no credentials', 'omit them');
  }
  if (sources.length > 0 && kind === 'exec') {
    throw wrongUsage(
      'credentials cannot be passed to a program',
      'let it read them from a root-owned file on the nodes',
    );
  }
  if (nodeCredentialsFile?.startsWith('/') === false) {
    throw wrongUsage('--node-credentials-file needs an absolute path on the nodes', '--node-credentials-file /etc/...');
  }
}

async function readCredentialSource({ flags, context }: StoreAccessInput): Promise<CredentialSource | undefined> {
  const { credentialsFile, credentialsSecret: name, credentialsEnv } = flags;
  if (credentialsFile !== undefined) return await readCredentialFileSource(credentialsFile);
  if (credentialsEnv === true) return { kind: 'environment' };
  if (name === undefined) return undefined;
  const { readSecret } = await import('../../connect/kubeconfig/read-secret.ts');
  return { kind: 'secret', name, data: await readSecret(name, flags, context) };
}

/**
 * Takes host keys from the flags and the Secret, or else from this machine's known_hosts, since known_hosts on the
 * nodes is empty.
 */
export async function resolveSftpHostKeys(
  storeUrl: Extract<StoreUrl, { kind: 'sftp' }>,
  {
    flagKeys = [],
    knownHosts = '',
  }: { readonly flagKeys?: readonly string[] | undefined; readonly knownHosts: string | undefined },
): Promise<{ readonly hostKeys: string[]; readonly notes: readonly string[] }> {
  const { parseKnownHosts, parsePinnedHostKeys } = await import('../../../core/backups/store/sftp/host-keys.ts');
  parsePinnedHostKeys(flagKeys);
  const hostKeysFromSecret = parseKnownHosts(knownHosts, storeUrl.host, storeUrl.port).filter(
    ({ revoked }) => !revoked,
  );
  const explicitKeys = [...flagKeys, ...hostKeysFromSecret.map(({ fingerprint }) => fingerprint)];
  if (explicitKeys.length > 0) return { hostKeys: explicitKeys, notes: [] };
  const { readKnownHostsFingerprints } = await import('../../../core/backups/store/sftp/sftp-credentials.ts');
  const hostKeys = await readKnownHostsFingerprints(storeUrl);
  return {
    hostKeys,
    notes:
      hostKeys.length === 0
        ? []
        : [`The nodes trust the host keys of ${storeUrl.host} from this machine's known_hosts`],
  };
}

const flagByOption: Readonly<Record<string, readonly [flag: string, example: string]>> = {
  region: ['--region', '--region eu-central-1'],
  checksums: ['--checksums', '--checksums required, or supported'],
  storageClass: ['--storage-class', '--storage-class STANDARD_IA'],
  serverSideEncryption: ['--server-side-encryption', '--server-side-encryption AES256, aws:kms or aws:kms:KEY-ID'],
  hostKeys: ['--host-key', "--host-key SHA256:..., or 'ssh-ed25519 AAAA...'"],
};

/**
 * Builds the store's options. We validate them here so that the error can name the flag. The agent would report an
 * invalid option as a version mismatch.
 */
async function storeOptionsFromFlags(flags: AddFlags): Promise<StoreOptions> {
  const { endpoint, region, pathStyle, checksums, storageClass, serverSideEncryption, caBundle, hostKey } = flags;
  const options = {
    ...(endpoint === undefined ? {} : { endpoint }),
    ...(region === undefined ? {} : { region }),
    ...(pathStyle === undefined ? {} : { pathStyle }),
    ...(checksums === undefined ? {} : { checksums }),
    ...(storageClass === undefined ? {} : { storageClass }),
    ...(serverSideEncryption === undefined ? {} : { serverSideEncryption }),
    ...(caBundle === undefined ? {} : { caBundle: await readCaBundle(caBundle, '--ca-bundle') }),
    ...(hostKey === undefined ? {} : { hostKeys: [...hostKey] }),
  };
  const parseResult = v.safeParse(storeOptions, options);
  if (parseResult.success) return parseResult.output;
  const [issue] = parseResult.issues;
  const problem = endpoint === undefined ? undefined : endpointProblem(endpoint);
  if (problem !== undefined) {
    throw wrongUsage(
      `--endpoint ${JSON.stringify(redactedEndpoint(endpoint ?? ''))}: ${problem.why}`,
      `--endpoint ${problem.suggestion}`,
    );
  }
  const [flag, example] = flagByOption[v.getDotPath(issue)?.split('.')[0] ?? ''] ?? ['one of the flags'];
  throw wrongUsage(`${flag} ${JSON.stringify(issue.input)}: ${issue.message}`, example);
}

type SftpCredentials = Extract<StoreCredentials, { kind: 'sftp' }>;

/**
 * Prompts for the private key's passphrase if needed and stores it with the key, because the nodes cannot prompt.
 * @throws {Failure} `bad-credentials`, exit code 2; also for an invalid key, which would otherwise only fail at the
 * next backup.
 */
async function withKeyPassphrase(
  credentials: SftpCredentials,
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<SftpCredentials> {
  const { privateKey, passphrase } = credentials;
  if (privateKey === undefined) return credentials;
  const { findPrivateKeyProblem } = await import('../../../core/backups/store/sftp/private-key.ts');
  const problem = findPrivateKeyProblem(privateKey, passphrase);
  if (problem === undefined) return credentials;
  if (!problem.isLocked) throw unusableKeyFailure(problem.why);
  const enteredPassphrase = await askSecret(
    'Passphrase of the private key (the nodes keep it beside the key, 0600): ',
    { terminal, signal },
  );
  if (enteredPassphrase === undefined) throw lockedKeyFailure();
  const remainingProblem = findPrivateKeyProblem(privateKey, enteredPassphrase);
  if (remainingProblem !== undefined) throw unusableKeyFailure(remainingProblem.why);
  return { ...credentials, passphrase: enteredPassphrase };
}

function lockedKeyFailure(): Failure {
  return wrongUsageFailure({
    reason: 'bad-credentials',
    what: 'the private key has a passphrase, but there is no terminal to ask for it',
    next: advise`run the command in a terminal; or use --credentials-secret with a Secret that has the keys ssh-privatekey and passphrase; or create a key without a passphrase for the nodes: $ ssh-keygen -t ed25519 -N '' -f FILE`,
  });
}

function unusableKeyFailure(why: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-credentials',
    what: 'the private key cannot be used',
    why,
    next: advise`test it and its passphrase: $ ssh-keygen -y -f FILE`,
  });
}
