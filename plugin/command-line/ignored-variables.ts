/** Tells the user about the ETCDCTL_* variables that etcdctl would obey, and we don't. Never shows a password. */
import type { Message } from '../../core/base/errors/advice.ts';
import { advise } from '../../core/base/errors/failure.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext } from '../connect/context.ts';
import { hasEndpointHint } from '../connect/endpoints/selection.ts';

/** These apply when we connect to etcd directly. The timeouts are left out, because they don't affect results. */
const endpointVariables = [
  'ENDPOINTS',
  'CACERT',
  'CERT',
  'KEY',
  'USER',
  'PASSWORD',
  'INSECURE_TRANSPORT',
  'INSECURE_SKIP_TLS_VERIFY',
];
const discoveryVariables = ['DISCOVERY_SRV', 'DISCOVERY_SRV_NAME'];
const outputVariables = ['WRITE_OUT', 'HEX'];

/** @param connection undefined if the command has connected to no cluster. */
export function warnOfIgnoredVariables(
  connection: ClusterConnection | undefined,
  { environment, terminal }: CommandContext,
): void {
  const names = [
    ...(connection === undefined || connection.route === 'endpoints' ? [] : endpointVariables),
    ...(connection === undefined ? [] : discoveryVariables),
    ...outputVariables,
  ].filter((name) => environment[`ETCDCTL_${name}`]);
  if (names.length === 0) return;
  const variables = names.map((name) => `ETCDCTL_${name}`).join(', ');
  const urls = connection?.endpoints?.map(({ url }) => url).join();
  const cluster = connection && `; using the cluster ${connection.cluster.name}${urls ? ` at ${urls}` : ''}`;
  terminal.noteOnce(`warning: ignoring ${variables}${cluster ?? ''}`);
}

/** How to run the command with the variables, after another route has failed. Undefined if they describe no etcd. */
export function adviceToUseVariables({ environment, terminal }: CommandContext): Message | undefined {
  if (environment['ETCDCTL_DISCOVERY_SRV']) return "ETCDCTL_DISCOVERY_SRV was ignored; give etcd's URLs in --endpoints";
  if (!hasEndpointHint({}, environment)) return undefined;
  const endpoints = environment['ETCDCTL_ENDPOINTS']?.replace(/.*@.*/s, 'URLS');
  const ignored = endpoints ? 'ETCDCTL_ENDPOINTS was ignored' : 'the ETCDCTL_* variables were ignored';
  const flag = ['--endpoints', endpoints || '127.0.0.1:2379'];
  const { args = [], connection = [] } = terminal.runningCommand ?? {};
  const [otherFlag] = connection.find(([name]) => name !== '--all-members') ?? [];
  // Connection flags conflict with --endpoints, and like the value of `put` they may be secret.
  if (otherFlag !== undefined) {
    return `${ignored}; to use the variables, give ${flag.join(' ')} instead of ${otherFlag}`;
  }
  if (args[0] === 'put') return `${ignored}; to use the variables, add ${flag.join(' ')}`;
  return advise`${ignored}; to use the variables: $ kubectl etcd ${args} ${flag}`;
}
