import { readFile } from 'node:fs/promises';
import { homedir, userInfo } from 'node:os';
import { join } from 'node:path';
import type { AnyAuthMethod } from 'ssh2';
import { advise, messageOf, type Failure } from '../../failure.ts';
import { readTextFile } from '../../files/text-file.ts';
import type { StoreConnectionConfig } from '../definition.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { resolveUnderHostRoot } from '../path-here.ts';
import { credentialsMissingFailure } from '../store-failure.ts';
import { parseKnownHosts, parsePinnedHostKeys, type KnownHostKey } from './host-keys.ts';
import { describeUnsupportedKey, findPrivateKeyProblem } from './private-key.ts';

type Place = Extract<StoreUrl, { kind: 'sftp' }>;
/** Enough for a known_hosts with thousands of servers. */
const largestBytes = 16 * 1024 ** 2;

interface Where {
  readonly hostRoot?: string | undefined;
}

/**
 * The authentication methods, in the order to try. Defaults to the agent at SSH_AUTH_SOCK and ssh's default key files.
 * @throws {Failure} `store-credentials-missing`
 */
export async function authMethods(
  place: Place,
  definition: StoreConnectionConfig,
  where: Where,
): Promise<AnyAuthMethod[]> {
  const username = place.user === '' ? userInfo().username : place.user;
  const { credentials } = definition;
  switch (credentials?.kind) {
    case 's3':
    case 'azure':
    case 'google':
      throw missing(place.url, `the ones it has are for ${credentials.kind}`);
    case 'sftp': {
      const { privateKey, passphrase, password } = credentials;
      return [
        ...(privateKey === undefined ? [] : [keyMethod(place.url, username, privateKey, passphrase)]),
        ...(password === undefined ? [] : passwordMethods(username, password)),
      ];
    }
    case 'node-file': {
      const text = await readOnHost(credentials.path, where).catch((cause: unknown) => {
        throw missing(place.url, messageOf(cause), cause);
      });
      if (text.includes('-----BEGIN ')) return [keyMethod(place.url, username, text, undefined)];
      const other = describeUnsupportedKey(text);
      if (other !== undefined) throw missing(place.url, `${credentials.path} is ${other}`);
      return passwordMethods(username, text.split(/\r?\n/)[0] ?? '');
    }
    case undefined: {
      const agent = process.env['SSH_AUTH_SOCK'];
      const ways: AnyAuthMethod[] = agent === undefined || agent === '' ? [] : [{ type: 'agent', username, agent }];
      for (const name of ['id_ed25519', 'id_ecdsa', 'id_rsa']) {
        const text = await readFile(join(homedir(), '.ssh', name), 'utf8').catch(() => undefined);
        // Keys with a passphrase are left to ssh-agent.
        if (text !== undefined && findPrivateKeyProblem(text) === undefined)
          ways.push({ type: 'publickey', username, key: text });
      }
      if (ways.length === 0)
        throw missing(place.url, 'there is no ssh-agent, and no key without a passphrase in ~/.ssh');
      return ways;
    }
  }
}

/** The store's pinned keys, or else those in this machine's known_hosts. @throws {Failure} `bad-host-key` */
export async function knownHostKeys(
  place: Place,
  definition: StoreConnectionConfig,
  where: Where,
): Promise<KnownHostKey[]> {
  const { hostKeys = [] } = definition.options ?? {};
  if (hostKeys.length > 0) return parsePinnedHostKeys(hostKeys);
  const files = [join(homedir(), '.ssh/known_hosts'), '/etc/ssh/ssh_known_hosts'];
  const texts = await Promise.all(files.map((file) => readOnHost(file, where).catch(() => '')));
  return texts.flatMap((text) => parseKnownHosts(text, place.host, place.port));
}

/**
 * The server's fingerprints from the local known_hosts, to pin in a store definition for machines that don't know the
 * server.
 */
export async function readKnownHostsFingerprints(place: Place): Promise<string[]> {
  const known = await knownHostKeys(place, { url: place.url }, {});
  return known.filter(({ revoked }) => !revoked).map(({ fingerprint }) => fingerprint);
}

function keyMethod(url: string, username: string, key: string, passphrase: string | undefined): AnyAuthMethod {
  const unusable = findPrivateKeyProblem(key, passphrase);
  if (unusable !== undefined) throw missing(url, `its private key cannot be used: ${unusable.why}`);
  return { type: 'publickey', username, key, ...(passphrase === undefined ? {} : { passphrase }) };
}

/** Many servers accept passwords only through keyboard-interactive. */
function passwordMethods(username: string, password: string): AnyAuthMethod[] {
  return [
    { type: 'password', username, password },
    {
      type: 'keyboard-interactive',
      username,
      prompt: (_name, _instructions, _language, prompts, finish) => {
        finish(prompts.map(() => password));
      },
    },
  ];
}

async function readOnHost(path: string, { hostRoot = '/' }: Where): Promise<string> {
  return await readTextFile(await resolveUnderHostRoot(hostRoot, path), largestBytes);
}

function missing(url: string, why: string, cause?: unknown): Failure {
  const next = advise`give the store a private key or a password, each from a file; or unlock a key with ssh-add`;
  return credentialsMissingFailure(url, why, next, cause);
}
