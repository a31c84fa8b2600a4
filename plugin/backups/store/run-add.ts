import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import type { Message } from '../../../core/advice.ts';
import {
  chooseEncoding,
  hasSameRecipients,
  isEncrypted,
  keyHolders,
  type KeyHolder,
  type EncodingSettings,
} from '../../../core/backup/encoding.ts';
import { parseBackupEncodingFlags } from '../../../core/backup/flags/seal-flags.ts';
import { schedulesReply } from '../../../core/backup/messages.ts';
import { backupPath, storePath } from '../../../core/backup/paths.ts';
import { storeReply } from '../../../core/backup/store-messages.ts';
import {
  wrongUsageFailure,
  advise,
  exitCode,
  type Failure,
  refusalFailure,
  type ExitCode,
  wrongUsage,
} from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import {
  readCredentialFileSource,
  readCaBundle,
  readCredentials,
  type CredentialSource,
} from '../../../core/store/credentials/read-credentials.ts';
import {
  type StoreDefinition,
  storeOptions,
  type StoreCredentials,
  type StoreOptions,
} from '../../../core/store/definition.ts';
import { endpointProblem, redactedEndpoint } from '../../../core/store/endpoint.ts';
import { parseStoreUrl, type StoreUrl } from '../../../core/store/parse-store-url.ts';
import { storesAt } from '../../../core/store/same-place.ts';
import { validateStoreName } from '../../../core/store/store-name.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput, CommandContext, UnconnectedInput } from '../../connect/context.ts';
import { askSecret } from '../../report/ask-secret.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { warnOfUnreachableNodes } from '../../report/unreached.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';
import { toResolvedStore } from '../../stores/store-connections.ts';
import { describeKeyOf, findEncryptedBackups } from '../destination.ts';
import { otherKeyWarnings } from '../other-keys.ts';
import type { AddFlags, StoreFlags } from './flags.ts';

export type { AddFlags, StoreFlags } from './flags.ts';

interface RunAdd extends CommandInput<StoreFlags<AddFlags>> {
  readonly name: string;
  readonly url: string;
}

/** `store add`: reads the credentials locally and sends them to the nodes, which save them. They are never printed. */
export async function runStoreAdd(options: RunAdd): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const name = validateStoreName(options.name);
  const { url, kind } = parseStoreUrl(options.url);
  if (kind === 'file') throw notOnTheNodes(options.url, name);
  const asked = await parseBackupEncodingFlags(flags);
  const access = await storeAccessFromFlags({ ...options, url: options.url });
  const open = once(options.open);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const { stores } = await loadKnownStores({ flags, context, open });
  const before = stores.find((each) => each.name === name);
  if (before !== undefined && flags.replace !== true) throw taken(before);
  const {
    credentials,
    options: storeOptions,
    notes: accessNotes,
  } = inheritStoreAccess(access, before?.url === url ? before : undefined);
  const others = before?.url === url ? [] : keyHolders('store', storesAt({ name, url, options: storeOptions }, stores));
  const { seal, notes } = inheritEncodingSettings(asked, { before, others });
  const withCredentials = credentials === undefined || flags.credentials === false ? {} : { credentials };
  const store = { name, url, options: storeOptions, ...withCredentials, ...seal };
  const withoutEncryption = flags.encryption === false ? { withoutEncryption: true } : {};
  const send = { method: 'PUT', json: { store, by: defaultAccessFileOwner(), ...withoutEncryption } } as const;
  const connection = await open();
  const { schedules } = await askAnyAgent(connection, { target: backupPath.schedules, schema: schedulesReply }, signal);
  const reply = await askAnyAgent(connection, { target: storePath.stores, schema: storeReply, send }, signal);
  // Reading the stores back updates the access file. The store is defined even if this fails.
  const after = await loadKnownStores({ flags, context, open }).catch(() => undefined);
  const defined = after?.stores.find((each) => each.name === name);
  const isPlainByChoice = flags.encryption === false || (before?.url === url && seal.encryptTo !== undefined);
  // Only a warning, because in an outage people add an old bucket just to restore from it.
  const [encrypted] =
    defined === undefined || isEncrypted({}, store) || isPlainByChoice
      ? []
      : await findEncryptedBackups(toResolvedStore(defined), { parts: { flags, context, open } });
  progress.end();
  if (format === 'json' || format === 'yaml') terminal.print(formatValue(reply, format));
  else terminal.print(`Store ${name} is defined: ${url}, on ${reply.told.join(', ')}\n`);
  const isNewKey = !hasSameRecipients(before?.encryptTo ?? [], seal.encryptTo ?? []);
  const otherKeys = isNewKey || isEncrypted({}, store) ? otherKeyWarnings(store, { stores, schedules }) : [];
  for (const note of [...accessNotes, ...credentialNotes(before, store), ...notes, ...otherKeys]) terminal.note(note);
  if (encrypted !== undefined)
    terminal.note(
      advise`warning: store ${name} has no key, although ${describeKeyOf(encrypted)}. Restoring needs no change. Before you write backups there: $ kubectl etcd store add ${name} ${url} --overwrite --encrypt-to age1...`,
    );
  for (const schedule of schedules)
    if (schedule.store === name && schedule.withPki === true && !isEncrypted(schedule, store))
      terminal.note(
        advise`warning: the backups of schedule ${schedule.name} will fail, because the PKI is never stored unencrypted. To leave it out: $ kubectl etcd schedule set ${schedule.name} --no-with-pki`,
      );
  warnOfUnreachableNodes(terminal, reply.unreached, 'is not updated yet; it catches up when it is back');
  if (after?.inFile !== true && isFromOutside(connection))
    terminal.note(
      advise`Only the nodes know this store: if you lose them, you cannot restore from it by name. To add it to an access file: $ kubectl etcd access save`,
    );
  terminal.note(advise`Try it: $ kubectl etcd store test ${name}`);
  // Whoever replaces a stolen key must notice, also in a script, that some backups still go to the old one.
  const isKeyLeftBehind = before !== undefined && isNewKey && isEncrypted({}, store) && otherKeys.length > 0;
  return reply.unreached.length === 0 && !isKeyLeftBehind ? exitCode.done : exitCode.degraded;
}

function credentialNotes(
  before: StoreDefinition | undefined,
  { credentials }: Pick<StoreDefinition, 'credentials'>,
): string[] {
  if (before?.credentials === undefined || isDeepStrictEqual(before.credentials, credentials)) return [];
  return [`The stored credentials were ${credentials === undefined ? 'removed' : 'replaced'}`];
}

/**
 * Whether this command runs outside the cluster. False on a node, where an access file would be lost with the node, and
 * on a machine that runs the agents itself.
 */
function isFromOutside({ apiServer, access, fromNode }: ClusterConnection): boolean {
  return fromNode === undefined && (apiServer !== undefined || access !== undefined);
}

function notOnTheNodes(given: string, name: string): Failure {
  return wrongUsageFailure({
    reason: 'store-elsewhere',
    what: `${JSON.stringify(given)} is a directory on this machine, but the nodes must reach the store`,
    next: advise`for a directory on the nodes, use node:///DIR: $ kubectl etcd store add ${name} node://${given.startsWith('/') ? given : '/DIR'}`,
  });
}

/**
 * The refusal for a store name that is already in use. Reusing it by accident would send the next backup somewhere
 * else.
 */
function taken({ name, url }: StoreDefinition): Failure {
  return refusalFailure({
    reason: 'store-exists',
    what: `store ${name} already exists: ${url}`,
    next: 'choose another name, or add --overwrite',
  });
}

/**
 * Keeps previous settings that the flags don't override, so that renewing credentials doesn't change the server. This
 * machine's known_hosts never replaces pinned host keys.
 */
export function inheritStoreAccess(
  { credentials, options, notes, hasOwnHostKeys }: StoreAccess,
  before: Pick<StoreDefinition, 'credentials' | 'options'> | undefined,
): StoreAccess {
  const merged = { credentials: credentials ?? before?.credentials, options: { ...before?.options, ...options } };
  const hostKeys = before?.options.hostKeys;
  if (hasOwnHostKeys !== true || hostKeys === undefined) return { ...merged, notes };
  return {
    ...merged,
    options: { ...merged.options, hostKeys },
    notes: ['The host keys are unchanged. To replace them, pass --host-key'],
  };
}

/**
 * Keeps the previous encryption and compression unless the flags override them, so that renewing credentials doesn't
 * silently turn encryption off.
 * @param others the stores that encrypt at the same place. A second name must not be a way around their key.
 */
export function inheritEncodingSettings(
  asked: EncodingSettings,
  { before, others }: { readonly before: StoreDefinition | undefined; readonly others: readonly KeyHolder[] },
): { readonly seal: EncodingSettings; readonly notes: readonly Message[] } {
  const { compress, encryptTo } = chooseEncoding(asked, before, others);
  const wasEncrypted = isEncrypted({}, before);
  const notes: Message[] = [];
  if (asked.encryptTo === undefined && encryptTo.length > 0)
    notes.push(
      wasEncrypted
        ? `Encryption is unchanged: ${encryptTo.join(', ')}`
        : `Encrypting to the key of ${others[0]?.title ?? ''}, which is the same place: ${encryptTo.join(', ')}`,
    );
  if (asked.compress === undefined && before?.compress !== undefined)
    notes.push(`Compression is unchanged: ${compress}`);
  if (wasEncrypted && encryptTo.length === 0)
    notes.push('warning: new snapshots there are not encrypted: every Secret is stored in plain text');
  else if (before !== undefined && !wasEncrypted && encryptTo.length > 0)
    notes.push(
      advise`Existing backups are not changed, so unencrypted ones stay unencrypted. To find them: $ kubectl etcd snapshot list ${before.name}`,
    );
  else if (before?.encryptTo?.some((each) => !encryptTo.includes(each)) === true)
    notes.push('The backups that are already in the store keep their key, so keep the old key until they have expired');
  // Record only what somebody chose, and leave the defaults out.
  const isChosen = (field: keyof EncodingSettings) => asked[field] !== undefined || before?.[field] !== undefined;
  return {
    seal: {
      ...(isChosen('compress') ? { compress } : {}),
      ...(isChosen('encryptTo') || encryptTo.length > 0 ? { encryptTo: [...encryptTo] } : {}),
    },
    notes,
  };
}

// Works out the credentials and options that the nodes need for a new store, from the flags and this machine's
// settings. Rejects combinations that cannot work.

interface Asked extends UnconnectedInput<StoreFlags<AddFlags>> {
  readonly url: string;
}

interface StoreAccess {
  readonly credentials: StoreCredentials | undefined;
  readonly options: StoreOptions;
  /** True if no flag or Secret named the host keys, so that they come from this machine's known_hosts. */
  readonly hasOwnHostKeys?: boolean;
  /** Notes on settings taken implicitly from this machine. */
  readonly notes: readonly string[];
}

/** @throws {Failure} `wrong-usage`, `bad-credentials`, `bad-host-key`; exit code 2. */
export async function storeAccessFromFlags(asked: Asked): Promise<StoreAccess> {
  const place = parseStoreUrl(asked.url);
  const { flags, context } = asked;
  checkSources(flags, place.kind);
  const given = await optionsOf(flags);
  if (place.kind !== 's3' && place.kind !== 'azure' && place.kind !== 'google' && place.kind !== 'sftp')
    return { credentials: undefined, options: given, notes: [] };
  const source = await sourceOf(asked);
  const taken = source && (await readCredentials(place, { source, given, environment: context.environment }));
  const path = flags.nodeCredentialsFile;
  const credentials = path === undefined ? taken?.credentials : ({ kind: 'node-file', path } as const);
  const options = { ...taken?.options, ...given };
  if (place.kind !== 'sftp') return { credentials, options, notes: taken?.notes ?? [] };
  const ofKey = credentials?.kind === 'sftp' ? await withKeyPassphrase(credentials, context) : credentials;
  const knownHosts = source?.kind === 'secret' ? source.data['known_hosts'] : undefined;
  const { hostKeys, notes } = await resolveSftpHostKeys(place, { given: options.hostKeys, knownHosts });
  return {
    credentials: ofKey,
    options: { ...options, ...(hostKeys.length === 0 ? {} : { hostKeys }) },
    notes,
    hasOwnHostKeys: notes.length > 0,
  };
}

function checkSources(flags: AddFlags, kind: StoreUrl['kind']): void {
  const { credentialsFile, credentialsSecret, nodeCredentialsFile, credentialsEnv } = flags;
  const given = [credentialsFile, credentialsSecret, nodeCredentialsFile, credentialsEnv].filter(
    (each) => each !== undefined,
  );
  if (given.length > 1) throw wrongUsage('credentials must come from one place', 'one of the flags --credentials-...');
  if (given.length > 0 && kind === 'node')
    throw wrongUsage('a directory on the nodes needs no credentials', 'omit them');
  if (given.length > 0 && kind === 'exec')
    throw wrongUsage(
      'credentials cannot be passed to a program',
      'let it read them from a root-owned file on the nodes',
    );
  if (nodeCredentialsFile?.startsWith('/') === false)
    throw wrongUsage('--node-credentials-file needs an absolute path on the nodes', '--node-credentials-file /etc/...');
}

async function sourceOf({ flags, context }: Asked): Promise<CredentialSource | undefined> {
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
  place: Extract<StoreUrl, { kind: 'sftp' }>,
  {
    given = [],
    knownHosts = '',
  }: { readonly given?: readonly string[] | undefined; readonly knownHosts: string | undefined },
): Promise<{ readonly hostKeys: string[]; readonly notes: readonly string[] }> {
  const { parseKnownHosts, parsePinnedHostKeys } = await import('../../../core/store/sftp/host-keys.ts');
  parsePinnedHostKeys(given);
  const inSecret = parseKnownHosts(knownHosts, place.host, place.port).filter(({ revoked }) => !revoked);
  const named = [...given, ...inSecret.map(({ fingerprint }) => fingerprint)];
  if (named.length > 0) return { hostKeys: named, notes: [] };
  const { readKnownHostsFingerprints } = await import('../../../core/store/sftp/sftp-credentials.ts');
  const hostKeys = await readKnownHostsFingerprints(place);
  return {
    hostKeys,
    notes:
      hostKeys.length === 0 ? [] : [`The nodes trust the host keys of ${place.host} from this machine's known_hosts`],
  };
}

const flagOf: Readonly<Record<string, readonly [flag: string, example: string]>> = {
  region: ['--region', '--region eu-central-1'],
  checksums: ['--checksums', '--checksums required, or supported'],
  storageClass: ['--storage-class', '--storage-class STANDARD_IA'],
  serverSideEncryption: ['--server-side-encryption', '--server-side-encryption AES256, aws:kms or aws:kms:KEY-ID'],
  hostKeys: ['--host-key', "--host-key SHA256:..., or 'ssh-ed25519 AAAA...'"],
};

/**
 * Builds the store's options. Validates them here so that the error can name the flag; the agent would report a version
 * mismatch instead.
 */
async function optionsOf(flags: AddFlags): Promise<StoreOptions> {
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
  const read = v.safeParse(storeOptions, options);
  if (read.success) return read.output;
  const [issue] = read.issues;
  const trouble = endpoint === undefined ? undefined : endpointProblem(endpoint);
  if (trouble !== undefined)
    throw wrongUsage(
      `--endpoint ${JSON.stringify(redactedEndpoint(endpoint ?? ''))}: ${trouble.why}`,
      `--endpoint ${trouble.instead}`,
    );
  const [flag, example] = flagOf[v.getDotPath(issue)?.split('.')[0] ?? ''] ?? ['one of the flags'];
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
  const { findPrivateKeyProblem } = await import('../../../core/store/sftp/private-key.ts');
  const found = findPrivateKeyProblem(privateKey, passphrase);
  if (found === undefined) return credentials;
  if (!found.isLocked) throw unusable(found.why);
  const typed = await askSecret('Passphrase of the private key (the nodes keep it beside the key, 0600): ', {
    terminal,
    signal,
  });
  if (typed === undefined) throw locked();
  const still = findPrivateKeyProblem(privateKey, typed);
  if (still !== undefined) throw unusable(still.why);
  return { ...credentials, passphrase: typed };
}

function locked(): Failure {
  return wrongUsageFailure({
    reason: 'bad-credentials',
    what: 'the private key has a passphrase, but there is no terminal to ask for it',
    next: advise`run the command in a terminal; or use --credentials-secret with a Secret that has the keys ssh-privatekey and passphrase; or create a key without a passphrase for the nodes: $ ssh-keygen -t ed25519 -N '' -f FILE`,
  });
}

function unusable(why: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-credentials',
    what: 'the private key cannot be used',
    why,
    next: advise`test it and its passphrase: $ ssh-keygen -y -f FILE`,
  });
}
