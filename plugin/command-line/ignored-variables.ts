/** Handles the ETCDCTL_* variables that etcdctl would obey, and we don't. Never shows a password. */
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, wrongUsage } from '../../core/base/errors/failure.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { ClusterAccessFlags, CommandContext, UnconnectedInput } from '../connect/context.ts';
import { hasEndpointHint } from '../connect/endpoints/selection.ts';
import { perCommand } from '../connect/per-command.ts';

/** Without ETCDCTL_ENDPOINTS, these would apply to 127.0.0.1. The timeouts are left out, because they don't affect results. */
const credentialVariables = [
  'CACERT',
  'CERT',
  'KEY',
  'USER',
  'PASSWORD',
  'INSECURE_TRANSPORT',
  'INSECURE_SKIP_TLS_VERIFY',
];
const outputVariables = ['WRITE_OUT', 'HEX'];

/** `status --watch` and `doctor --fix` connect many times. */
const stateOf = perCommand((): { namesCluster?: Promise<boolean | undefined> } => ({}));

/**
 * Makes sure that the variables name no other etcd than the one that we have reached. A flag that chooses the cluster
 * overrides them.
 * @throws {Failure} `wrong-usage`, exit code 2.
 */
export async function checkVariables(
  connection: ClusterConnection,
  {
    flags,
    context,
    machines = [],
    needsNode,
  }: UnconnectedInput<ClusterAccessFlags> & {
    readonly machines?: readonly string[];
    readonly needsNode?: string | undefined;
  },
): Promise<void> {
  const { environment, terminal } = context;
  const { kubeconfig, cluster, server, etcd, endpoints } = flags;
  // This flag defaults to a variable, and one variable doesn't override another.
  const access = flags.access === environment['KUBECTL_ETCD_ACCESS'] ? undefined : flags.access;
  const isChosenByFlag = [access, kubeconfig, flags.context, cluster, server, etcd, endpoints, ...machines].some(
    Boolean,
  );
  const urls = connection.endpoints?.map(({ url }) => url).join();
  const inUse = `the cluster ${connection.cluster.name}${urls ? ` at ${urls}` : ''}`;
  const conflict = (what: string, alternative: Message) =>
    wrongUsage(what, advise`to use ${inUse}: $ unset ETCDCTL_ENDPOINTS ETCDCTL_DISCOVERY_SRV\n${alternative}`);
  if (!isChosenByFlag && environment['ETCDCTL_DISCOVERY_SRV']) {
    throw conflict(
      'ETCDCTL_DISCOVERY_SRV is not supported, and may name another etcd',
      "or give etcd's URLs in --endpoints",
    );
  }
  let isObeyed: boolean | undefined = connection.route === 'endpoints';
  if (!isObeyed && !isChosenByFlag && environment['ETCDCTL_ENDPOINTS']) {
    isObeyed = await (stateOf(context).namesCluster ??= import('./named-etcd.ts').then(({ isNamedByVariable }) =>
      isNamedByVariable(connection, context),
    ));
    if (isObeyed === false) {
      const advice = needsNode === undefined ? howToUseVariables(context) : undefined;
      throw conflict(
        `ETCDCTL_ENDPOINTS names no member of ${inUse}`,
        advice ?? 'or choose the cluster with --context or --access',
      );
    }
  }
  const ignored = [
    ...(isObeyed === true ? [] : ['ENDPOINTS', ...credentialVariables]),
    'DISCOVERY_SRV',
    ...outputVariables,
  ];
  const variables = namesOfSet(ignored, environment);
  if (variables !== '') terminal.noteOnce(`Ignoring ${variables}; using ${inUse}`);
}

/** For a command that has etcdctl's -w, and connects to no cluster. */
export function noteOutputVariables({ environment, terminal }: CommandContext): void {
  const variables = namesOfSet(outputVariables, environment);
  if (variables !== '') terminal.noteOnce(`Ignoring ${variables}`);
}

function namesOfSet(names: readonly string[], environment: NodeJS.ProcessEnv): string {
  return names
    .map((name) => `ETCDCTL_${name}`)
    .filter((name) => environment[name])
    .join(', ');
}

/** How to run the command with the variables, after another route has failed. Undefined if they describe no etcd. */
export function adviceToUseVariables(context: CommandContext): Message | undefined {
  const { environment } = context;
  if (environment['ETCDCTL_DISCOVERY_SRV']) return "ETCDCTL_DISCOVERY_SRV was ignored; give etcd's URLs in --endpoints";
  if (!hasEndpointHint({}, environment)) return undefined;
  const ignored = environment['ETCDCTL_ENDPOINTS'] ? 'ETCDCTL_ENDPOINTS was' : 'the ETCDCTL_* variables were';
  return advise`${ignored} ignored; ${howToUseVariables(context)}`;
}

function howToUseVariables({ environment, terminal }: CommandContext): Message {
  const endpoints = environment['ETCDCTL_ENDPOINTS']?.replace(/.*@.*/s, 'URLS');
  const flag = ['--endpoints', endpoints || '127.0.0.1:2379'];
  const { args = [], connection = [] } = terminal.runningCommand ?? {};
  const [otherFlag] = connection.find(([name]) => name !== '--all-members') ?? [];
  // Connection flags conflict with --endpoints, and like the value of `put` they may be secret.
  if (otherFlag !== undefined) {
    return `to use the variables, give ${flag.join(' ')} instead of ${otherFlag}`;
  }
  if (args[0] === 'put') return `to use the variables, add ${flag.join(' ')}`;
  return advise`to use the variables: $ kubectl etcd ${args} ${flag}`;
}
