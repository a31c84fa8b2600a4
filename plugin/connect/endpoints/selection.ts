/** Decides whether a command talks to etcd itself. Every command loads this file, so keep its imports light. */
import { advise, wrongUsage, wrongUsageFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { ClusterAccessFlags } from '../context.ts';

/** Whether the command line has a flag that only etcdctl has. `--user` and `--insecure-skip-tls-verify` are kubectl's too. */
export function hasEndpointFlag(flags: ClusterAccessFlags): boolean {
  const { endpoints, cacert, cert, key, password, dialTimeout, commandTimeout, insecureTransport } = flags;
  return (
    (endpoints ?? cacert ?? cert ?? key ?? password ?? dialTimeout ?? commandTimeout ?? insecureTransport) !== undefined
  );
}

/** Whether the variables, or a user with a password, describe an etcd. They count only if nothing else leads to a cluster. */
export function hasEndpointHint({ user }: ClusterAccessFlags, environment: NodeJS.ProcessEnv): boolean {
  const isSet = (name: string) => (environment[`ETCDCTL_${name}`] ?? '') !== '';
  return ['ENDPOINTS', 'CACERT', 'CERT', 'USER'].some(isSet) || user?.includes(':') === true;
}

/** The flags that choose a cluster in another way. */
const otherRouteFlags = ['--kubeconfig', '--context', '--cluster', '--server', '--access', '--ssh', '--etcd'];

/** @param givenFlags the flags on the command line. @throws {Failure} `wrong-usage`, exit code 2. */
export function assertNoOtherRoute(givenFlags: readonly string[]): void {
  const otherFlag = otherRouteFlags.find((flag) => givenFlags.includes(flag));
  if (otherFlag === undefined) return;
  throw wrongUsage(
    `${otherFlag} cannot be combined with --endpoints or etcdctl's other flags`,
    `leave out ${otherFlag} to talk to etcd itself, or leave out etcdctl's flags`,
  );
}

/** @param subject what the user asked for, such as `kubectl etcd doctor`. */
export function needsNodeFailure(subject: string): Failure {
  return wrongUsageFailure({
    reason: 'needs-node',
    what: `${subject} needs etcd's node, and an endpoint reaches only etcd`,
    next: advise`instead of --endpoints, use a kubeconfig or --ssh USER@NODE, or run it as root on the node`,
  });
}

/** The values of Go's strconv.ParseBool, which etcdctl and kubectl accept for a boolean flag. */
export const switchValuePattern = /^(?:[01tf]|true|false)$/i;

/** @param name the flag or variable. @throws {Failure} `wrong-usage`, exit code 2. */
export function parseSwitch(name: string, text: string): boolean {
  if (!switchValuePattern.test(text)) throw wrongUsage(`${name} takes true or false, not "${text}"`);
  return /^[1t]/i.test(text);
}
