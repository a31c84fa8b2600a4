/**
 * Works out the credentials and options that the nodes need for a new store, from the flags and this machine's
 * settings. Rejects combinations that cannot work.
 */
import * as v from 'valibot';
import { wrongUsage, type Failure, advise, wrongUsageFailure } from '../../../core/failure.ts';
import {
  readCredentialFileSource,
  readCaBundle,
  readCredentials,
  type CredentialSource,
} from '../../../core/store/credentials/read-credentials.ts';
import { storeOptions, type StoreCredentials, type StoreOptions } from '../../../core/store/definition.ts';
import { endpointProblem, redactedEndpoint } from '../../../core/store/endpoint.ts';
import { parseStoreUrl, type StoreUrl } from '../../../core/store/parse-store-url.ts';
import type { CommandContext } from '../../connect/context.ts';
import { askSecret } from '../../report/ask-secret.ts';
import type { AddFlags, StoreFlags } from './flags.ts';

interface Asked {
  readonly url: string;
  readonly flags: StoreFlags<AddFlags>;
  readonly context: CommandContext;
}

export interface StoreAccess {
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
