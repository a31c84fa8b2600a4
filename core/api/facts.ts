/** Every fact that an agent can report about its node. Collecting a fact changes no data. */
import * as v from 'valibot';
import { accessApi } from './routes/access.ts';
import { agentApi } from './routes/agent.ts';
import { backupApi } from './routes/backups.ts';
import { controlPlaneApi } from './routes/control-plane.ts';
import type { AgentRequest, EndpointAddress, RequiredRole } from './routes/endpoint.ts';
import { factOptionsQuery, inspectionApi } from './routes/inspection.ts';
import { nodeStateApi } from './routes/node-state.ts';
import { type QueryInput, withQuery } from './routes/query.ts';
import { storeApi } from './routes/stores.ts';
import { configurationReport } from '../base/protocol/configuration.ts';
import { componentEvidence } from '../base/protocol/evidence.ts';
import { watchedMember } from '../base/protocol/former-members.ts';
import { kubernetesHealth } from '../base/protocol/kubernetes-health.ts';

interface Fact {
  readonly schema: v.GenericSchema;
  /** The lowest role that may request this fact. Use `read-only` only for facts that never contain secrets. */
  readonly role: RequiredRole;
  /**
   * What this fact checks. Completes the message "doctor could not check ...", which is shown if the fact
   * can't be read.
   */
  readonly checks?: string;
  readonly timeoutMs?: number;
  /** Set if the fact can also be collected for an etcd that was selected with `--etcd`. */
  readonly supportsAnyEtcd?: true;
  /** Set if the fact is expensive to collect. `doctor` then requests it only after finding a problem. */
  readonly isExpensive?: true;
  /** The endpoint whose handler collects the fact, if some callers need only this fact. */
  readonly endpoint?: EndpointAddress;
}

function factFromEndpoint<Schema extends v.GenericSchema>(endpoint: EndpointAddress & { readonly reply: Schema }) {
  return { endpoint, schema: endpoint.reply, role: endpoint.role };
}

const factDefinitions = {
  /** The agent's build, and the etcd process that it finds. */
  report: { ...factFromEndpoint(agentApi.report), supportsAnyEtcd: true },
  /** The health of etcd, its disk and its certificates. */
  details: { ...factFromEndpoint(inspectionApi.details), supportsAnyEtcd: true },
  /** The member list from this node's etcd, with each member's status as seen from this node. */
  memberList: { ...factFromEndpoint(agentApi.members), supportsAnyEtcd: true },
  /** The agent's enrollment, and the fences that it knows of. */
  access: factFromEndpoint(accessApi.state),
  backups: factFromEndpoint(backupApi.state),
  /** The stores' definitions, without secrets. */
  stores: {
    ...factFromEndpoint(storeApi.list),
    schema: v.pipe(
      storeApi.list.reply,
      v.transform(({ stores }) => stores),
    ),
  },
  /** The input for planning: workloads, tools and free space. */
  state: { ...factFromEndpoint(nodeStateApi.current), checks: 'which repairs are possible' },
  /** What is on the node's disk. An agent reads up to 200 MB of log for each copy of the data. */
  data: { ...factFromEndpoint(inspectionApi.nodeData), checks: "etcd's files", timeoutMs: 20_000 },
  /** Like `data`, for a node whose etcd manifest was moved away. The paths come from that manifest. */
  earlierData: { ...factFromEndpoint(inspectionApi.earlierData), timeoutMs: 20_000 },
  /** The state of this node's control-plane components, which must work for `kubectl` to work. */
  controlPlane: { ...factFromEndpoint(controlPlaneApi.report), checks: "the control plane's components" },
  /** Each component's recent errors, and tests of what it depends on. */
  evidence: {
    schema: v.array(componentEvidence),
    role: 'admin',
    checks: "the components' logs and dependencies",
    isExpensive: true,
  },
  /** How the control plane's files differ from their reference versions. */
  configuration: {
    schema: configurationReport,
    role: 'admin',
    checks: 'what has changed in the configuration',
    timeoutMs: 25_000,
    isExpensive: true,
  },
  /**
   * Whether this node's API server accepts requests. The timeout is long because the API server waits up to 30 s for a
   * webhook.
   */
  kubernetes: { schema: kubernetesHealth, role: 'read-only', checks: 'whether Kubernetes works', timeoutMs: 45_000 },
  unreadableObjects: {
    ...factFromEndpoint(inspectionApi.unreadableObjects),
    checks: 'whether all objects are readable',
    timeoutMs: 10_000,
  },
  /** The members that were left out of the cluster, and whether they run again. */
  formerMembers: { schema: v.array(watchedMember), role: 'read-only', checks: 'the members that were left out' },
  /** The inodes of the file system with etcd's data. `total` is 0 if it has no limit. */
  inodes: { schema: v.object({ total: v.number(), free: v.number() }), role: 'read-only', checks: 'the free inodes' },
} as const satisfies Record<string, Fact>;

export type FactName = keyof typeof factDefinitions;
export type Facts = {
  readonly [Name in keyof typeof factDefinitions]: v.InferOutput<(typeof factDefinitions)[Name]['schema']>;
};
export type FactWithoutRoute = {
  [Name in FactName]: 'endpoint' extends keyof (typeof factDefinitions)[Name] ? never : Name;
}[FactName];

export const facts: Readonly<Record<FactName, Fact>> = factDefinitions;
export const factNames: readonly FactName[] = Object.keys(facts).filter(isFactName);

export function isFactName(name: string): name is FactName {
  return Object.hasOwn(facts, name);
}

/** The default allows for a busy machine, where querying the container runtime takes seconds. */
export function timeoutMsOf(name: FactName): number {
  return facts[name].timeoutMs ?? 15_000;
}

/** Builds the request to a fact's own route. Undefined if the fact has none. */
export function singleFactRequest(
  name: FactName,
  options: QueryInput<typeof factOptionsQuery>,
): AgentRequest<v.GenericSchema> | undefined {
  const { endpoint, schema } = facts[name];
  return endpoint && { method: 'GET', target: withQuery(endpoint.path, factOptionsQuery, options), reply: schema };
}
