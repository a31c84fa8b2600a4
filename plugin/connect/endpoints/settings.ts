/** Turns etcdctl's flags and variables into the settings for reaching etcd. Pure. */
import { wrongUsage } from '../../../core/base/errors/failure.ts';
import { parseDuration } from '../../../core/base/time/time-flag.ts';
import type { ClusterAccessFlags } from '../context.ts';
import { parseSwitch } from './selection.ts';

export interface EndpointSettings {
  /** Each with a scheme and a port. */
  readonly urls: readonly string[];
  /** How the user wrote each of `urls`. */
  readonly spellings: ReadonlyMap<string, string>;
  readonly files: Readonly<Record<'cacert' | 'cert' | 'key', string | undefined>>;
  readonly skipsVerification: boolean;
  /** The password is undefined if we must ask for it. */
  readonly user: { readonly name: string; readonly password: string | undefined } | undefined;
  readonly dialTimeoutMs: number;
  readonly commandTimeoutMs: number | undefined;
}

/** As for etcdctl. */
const defaultEndpoint = '127.0.0.1:2379';
/** Leaves time to find the cause of a failure within five seconds. */
const defaultDialTimeoutMs = 2_000;
/** Node's timers can't wait longer. */
const maxTimeoutMs = 2 ** 31 - 1;

/** A flag wins over its variable. @throws {Failure} `wrong-usage`, exit code 2. */
export function endpointSettingsOf(flags: ClusterAccessFlags, environment: NodeJS.ProcessEnv): EndpointSettings {
  const variable = (name: string) => environment[`ETCDCTL_${name}`] || undefined;
  const switchVariable = (name: string) => {
    const text = variable(name);
    return text === undefined ? undefined : parseSwitch(`ETCDCTL_${name}`, text);
  };
  // Scripts pass an empty value for a file that their setup doesn't have.
  const files = {
    cacert: (flags.cacert ?? variable('CACERT')) || undefined,
    cert: (flags.cert ?? variable('CERT')) || undefined,
    key: (flags.key ?? variable('KEY')) || undefined,
  };
  if ((files.cert === undefined) !== (files.key === undefined)) {
    throw wrongUsage('--cert and --key must be used together', 'give the client certificate and its key');
  }
  const skipsVerification = flags.insecureSkipTlsVerify ?? switchVariable('INSECURE_SKIP_TLS_VERIFY') ?? false;
  const isTlsDefault =
    (files.cacert ?? files.cert) !== undefined ||
    skipsVerification ||
    (flags.insecureTransport ?? switchVariable('INSECURE_TRANSPORT')) === false;
  const endpoints = flags.endpoints ?? (variable('ENDPOINTS') ?? defaultEndpoint).split(',');
  const dialTimeout = flags.dialTimeout ?? variable('DIAL_TIMEOUT');
  const spellings = new Map(endpoints.map((endpoint) => [toUrl(endpoint.trim(), isTlsDefault), endpoint.trim()]));
  return {
    urls: [...spellings.keys()],
    spellings,
    files,
    skipsVerification,
    user: parseUser(flags.user ?? variable('USER'), flags.password ?? variable('PASSWORD')),
    dialTimeoutMs: parseTimeoutMs('--dial-timeout', dialTimeout) ?? defaultDialTimeoutMs,
    commandTimeoutMs: parseTimeoutMs('--command-timeout', flags.commandTimeout ?? variable('COMMAND_TIMEOUT')),
  };
}

function toUrl(endpoint: string, isTlsDefault: boolean): string {
  // Don't repeat the value, because it has a password.
  if (endpoint.includes('@')) throw wrongUsage('an endpoint cannot hold a user', 'use --user NAME:PASSWORD');
  const hasScheme = endpoint.includes('://');
  const defaultScheme = isTlsDefault ? 'https' : 'http';
  // Go also accepts an IPv4 address in brackets, and many guides write it that way.
  const address = endpoint.replace(/\[([\d.]+)\]/, '$1');
  const url = URL.parse(hasScheme ? address : `${defaultScheme}://${address.replace(/^:/, '127.0.0.1:')}`);
  if (url === null || !/^https?:$/.test(url.protocol) || url.pathname + url.search + url.hash !== '/') {
    throw wrongUsage(`"${endpoint}" is not an endpoint`, 'write HOST:PORT, http://HOST:PORT or https://HOST:PORT');
  }
  // A URL omits its scheme's default port, even if the user wrote it.
  const hasPort = /:\d+\/?$/.test(endpoint);
  const schemePort = url.protocol === 'https:' ? '443' : '80';
  return `${url.protocol}//${url.hostname}:${url.port || (hasScheme || hasPort ? schemePort : '2379')}`;
}

/** As in etcdctl, a name may contain a colon if the password is given separately. */
function parseUser(user: string | undefined, password: string | undefined): EndpointSettings['user'] {
  if (user === undefined || user === '') {
    if (password !== undefined && password !== '') throw wrongUsage('a password needs a user', 'add --user NAME');
    return undefined;
  }
  if (password !== undefined && password !== '') return { name: user, password };
  const [name = '', ...passwordParts] = user.split(':');
  return { name, password: passwordParts.length === 0 ? undefined : passwordParts.join(':') };
}

function parseTimeoutMs(flag: string, text: string | undefined): number | undefined {
  if (text === undefined) return undefined;
  const seconds = parseDuration(text) ?? 0;
  if (seconds <= 0) throw wrongUsage(`${flag} takes a duration such as 500ms, 5s or 1m, not "${text}"`);
  return Math.min(Math.round(seconds * 1000), maxTimeoutMs);
}
