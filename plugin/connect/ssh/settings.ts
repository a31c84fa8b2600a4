import { execFile } from 'node:child_process';
import { homedir, userInfo } from 'node:os';
import { join } from 'node:path';
import { unescape } from 'node:querystring';
import { advise, messageOf, systemErrorCode, wrongUsageFailure } from '../../../core/base/errors/failure.ts';
import type { LocalUser } from './local-user.ts';

/** The settings that ssh itself would use for a destination. */
export interface SshSettings {
  /** As the user typed it: `root@cp1`. */
  readonly destination: string;
  /** The arguments that select the destination, which go at the end of ssh's options. */
  readonly target: readonly string[];
  readonly localUser: LocalUser;
  /** Whether ssh is installed. */
  readonly hasProgram: boolean;
  /** Whether the user wants ssh even where it can't share a connection. */
  readonly insistsOnProgram: boolean;
  /** The options that have a value, by their names in lower case. */
  readonly options: ReadonlyMap<string, string>;
  readonly isProxied: boolean;
  readonly host: string;
  readonly port: number;
  readonly user: string;
  /** The host's name in known_hosts. */
  readonly knownHostsName: string;
  readonly knownHostsFiles: readonly string[];
  readonly onUnknownHost: 'ask' | 'accept' | 'refuse';
  readonly identityFiles: readonly string[];
  readonly identitiesOnly: boolean;
  /** The socket of the SSH agent. */
  readonly agent: string | undefined;
  /** Jump hosts, nearest first. */
  readonly jumps: readonly string[];
  readonly proxyCommand: string | undefined;
}

/**
 * Reads the settings with `ssh -G`, or uses defaults if ssh isn't installed.
 * @throws {Failure} `bad-ssh-destination`, `ssh-config-unreadable`; exit code 2.
 */
export async function resolveSshSettings(
  destination: string,
  signal: AbortSignal,
  localUser: LocalUser = { env: process.env },
): Promise<SshSettings> {
  const parts = parseDestination(destination);
  const { user, host, port } = parts;
  const targetArgs = [
    ...(user === undefined ? [] : ['-l', user]),
    ...(port === undefined ? [] : ['-p', port]),
    '--',
    host,
  ];
  const configText = await readSshConfig(targetArgs, localUser, signal);
  return parseSshSettings(
    { destination, target: targetArgs, localUser, hasProgram: configText !== undefined },
    configText ?? defaultConfiguration(parts),
  );
}

interface Destination {
  readonly user: string | undefined;
  readonly host: string;
  readonly port: string | undefined;
}

/**
 * Parses a destination strictly, because it may come from etcd's member list. Rejects a user or host that looks like an
 * option, or that the shell would interpret when a ProxyCommand expands %r or %h.
 */
function parseDestination(destination: string): Destination {
  const [, encodedUser, hostName, address, port] =
    /^(?:ssh:\/\/)?(?:(.+)@)?(?:([\w.][\w.-]*)|\[([0-9a-fA-F:.]+)\])(?::(\d+))?$/.exec(destination) ?? [];
  const [user, host] = [encodedUser && unescape(encodedUser), hostName ?? address];
  const hasBadPort = port !== undefined && (Number(port) < 1 || Number(port) > 65_535);
  if (
    host === undefined ||
    hasBadPort ||
    (user !== undefined && !/^(?!-)[\p{L}\p{N}_.@\\+=#%^~-]+\$?(?<!\\)$/u.test(user))
  ) {
    throw wrongUsageFailure({
      reason: 'bad-ssh-destination',
      what: `${JSON.stringify(destination)} is not an SSH destination`,
      why: hasBadPort ? 'the port must be between 1 and 65535' : undefined,
      next: advise`use the form --ssh root@cp1,root@cp2,root@cp3; for another port, write root@cp1:2222`,
    });
  }
  return { user, host, port };
}

/** @param text the output of `ssh -G`: one lower-case option per line. */
function parseSshSettings(
  base: Pick<SshSettings, 'destination' | 'target' | 'localUser' | 'hasProgram'>,
  text: string,
): SshSettings {
  const environment = base.localUser.env;
  const options = new Map<string, string[]>();
  for (const line of text.split(/\r?\n/)) {
    const [, name = '', value = ''] = /^(\S+) (.*)$/.exec(line) ?? [];
    options.set(name, [...(options.get(name) ?? []), value]);
  }
  const optionValue = (name: string) => options.get(name)?.find((value) => value !== 'none' && value !== '');
  const host = optionValue('hostname') ?? base.destination;
  const port = Number(optionValue('port') ?? 22);
  const user = optionValue('user') ?? userInfo().username;
  const expandTokens = (value: string) =>
    value.replace(/^~(?=\/|$)/, homedir()).replace(/%([dhpru%])/g, (_match, token: string) => tokens[token] ?? '');
  const tokens: Readonly<Record<string, string>> = {
    d: homedir(),
    h: host,
    p: String(port),
    r: user,
    u: userInfo().username,
    '%': '%',
  };
  const filesOf = (name: string) => optionValue(name)?.split(/ (?=[/~]|[A-Za-z]:)/) ?? [];
  const agentSetting = optionValue('identityagent') ?? 'SSH_AUTH_SOCK';
  const agentPath =
    agentSetting === 'SSH_AUTH_SOCK'
      ? environment['SSH_AUTH_SOCK'] || defaultAgentPath
      : expandTokens(agentSetting.replace(/^\$(\w+)$/, (_match, name: string) => environment[name] ?? ''));
  return {
    ...base,
    insistsOnProgram: environment['KUBECTL_ETCD_SSH_CLIENT'] === 'ssh',
    options: new Map(
      [...options.keys()].map((name) => [name, optionValue(name) ?? ''] as const).filter(([, value]) => value !== ''),
    ),
    isProxied: (optionValue('proxyjump') ?? optionValue('proxycommand')) !== undefined,
    host,
    port,
    user,
    knownHostsName: optionValue('hostkeyalias') ?? (port === 22 ? host : `[${host}]:${port}`),
    knownHostsFiles: [...filesOf('userknownhostsfile'), ...filesOf('globalknownhostsfile')].map(expandTokens),
    onUnknownHost: unknownHostPolicy(optionValue('stricthostkeychecking')),
    identityFiles: (options.get('identityfile') ?? []).map(expandTokens),
    identitiesOnly: optionValue('identitiesonly') === 'yes',
    agent: options.get('identityagent')?.includes('none') ? undefined : agentPath,
    jumps: optionValue('proxyjump')?.split(',') ?? [],
    proxyCommand: optionValue('proxycommand')?.replace(/%([hnpr%])/g, (_match, token: string) =>
      token === 'n' ? host : (tokens[token] ?? ''),
    ),
  };
}

function unknownHostPolicy(strictChecking = 'ask'): SshSettings['onUnknownHost'] {
  if (strictChecking === 'true' || strictChecking === 'yes') return 'refuse';
  return strictChecking === 'ask' ? 'ask' : 'accept';
}

/** On Windows the SSH agent has a fixed path, and no variable is needed. */
const defaultAgentPath = process.platform === 'win32' ? '\\\\.\\pipe\\openssh-ssh-agent' : undefined;

/** Returns the output of `ssh -G`, or undefined if ssh isn't installed. */
function readSshConfig(
  targetArgs: readonly string[],
  localUser: LocalUser,
  signal: AbortSignal,
): Promise<string | undefined> {
  return new Promise((resolve, reject) => {
    execFile('ssh', ['-G', ...targetArgs], { ...localUser, signal }, (error, stdout, stderr) => {
      if (error === null) return resolve(stdout);
      if (systemErrorCode(error) === 'ENOENT') return resolve(undefined);
      if (signal.aborted) return reject(signal.reason as Error);
      reject(
        wrongUsageFailure({
          reason: 'ssh-config-unreadable',
          what: 'ssh rejects its own configuration',
          why: stderr.trim() || messageOf(error),
          next: advise`$ ssh -G ${targetArgs}`,
          cause: error,
        }),
      );
    });
  });
}

/** Imitates the output of `ssh -G` without a configuration file. */
function defaultConfiguration({ user, host, port }: Destination): string {
  const identityFileLines = ['id_ed25519', 'id_ecdsa', 'id_rsa'].map(
    (name) => `identityfile ${join(homedir(), '.ssh', name)}`,
  );
  return [
    `hostname ${host}`,
    `port ${port ?? 22}`,
    ...(user === undefined ? [] : [`user ${user}`]),
    `userknownhostsfile ${join(homedir(), '.ssh', 'known_hosts')}`,
    ...identityFileLines,
  ].join('\n');
}
