/** Plans a change of etcd's settings, or explains why it is refused. Pure. */
import { type Cluster } from '../../cluster/cluster.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import type { EtcdFlags, Phase, Plan, Step } from '../../../core/cluster/operation/plan.ts';
import { isApiServer, isEtcd } from '../../../core/cluster/operation/workload.ts';
import { endpointsOf, votersServingAssumptions } from '../../operation/assumptions.ts';
import {
  stopGracePeriodSeconds,
  createPhase,
  recordSettingsPhase,
  operationDirectories,
  withOperationStashPath,
  planHeader,
  type PlanOrigin,
} from '../../operation/plan-parts.ts';
import { formatSize } from '../../report/units.ts';
import { participatingNodes } from '../participating-nodes.ts';
import { listMembersToConfigure, type MemberToConfigure } from './configured-members.ts';
import { configSetArguments, type SettingChanges } from './settings.ts';

export interface ConfigPlanInput extends Cluster, Omit<PlanOrigin, 'cluster'> {
  readonly changes: SettingChanges;
}

export interface ConfigPlan {
  /** Has no phases if there is nothing to do. */
  readonly plan: Plan;
  /** All members, in the order of their restarts. */
  readonly members: readonly MemberToConfigure[];
  /** Shown before the confirmation prompt. */
  readonly warnings: readonly string[];
}

/** etcd warns about a larger quota (server/storage/quota.go, MaxQuotaBytes). */
export const maxRecommendedQuotaBytes = 8 * 1024 ** 3;

/**
 * Saves a snapshot, then restarts the members that lack a setting, one at a time and the leader last.
 * @throws {Failure} exit code 5; nothing was touched.
 */
export function planConfigChange(input: ConfigPlanInput): ConfigPlan {
  const { id, now, by: requestedBy, changes } = input;
  const nodes = participatingNodes(input);
  const members = listMembersToConfigure(changes, input);
  const changedMembers = members.filter(({ differingSettings }) => differingSettings.length > 0);
  const hasNoSpaceAlarm = members.some(({ status }) => status.errors.some((error) => error.includes('NOSPACE')));
  const disarmingMembers = hasNoSpaceAlarm && 'quota-backend-bytes' in changes ? members.slice(0, 1) : [];
  const origin = { id, now, by: requestedBy, cluster: input.identity };
  const phases = [
    createPhase('prepare', "save a snapshot, and try the edit of etcd's configuration", [
      ...changedMembers.flatMap((member) => rehearsalSteps(input, member)),
      ...changedMembers
        .slice(0, 1)
        .map(({ node, places }) => ({
          node,
          does: { kind: 'safeguard', file: 'before.db', places: operationDirectories(id, places) } as const,
        })),
    ]),
    ...changedMembers.map((member) => restartPhase(input, member, { members, isFull: hasNoSpaceAlarm })),
    createPhase(
      'disarm',
      'clear the NOSPACE alarm',
      disarmingMembers.map(({ node }) => ({ node, does: { kind: 'disarm' } })),
    ),
    // Record the settings even if all members already have them, since someone may have edited only the manifests.
    recordSettingsPhase(
      { ...changes },
      `kubectl etcd ${configSetArguments(changes).join(' ')}`,
      members.map(({ nodeState }) => nodeState),
    ),
  ];
  const plan: Plan = {
    ...planHeader('config-set', configSetArguments(changes).slice(1).join(' '), origin),
    nodes,
    phases: phases.filter(({ steps }) => steps.length > 0),
    aftermath: overwriteRiskFollowUps(changedMembers),
  };
  return { plan, members, warnings: configChangeWarnings(changes, members, changedMembers) };
}

function flagsFor(changes: SettingChanges, { differingSettings }: MemberToConfigure): EtcdFlags {
  return Object.fromEntries(differingSettings.map((name) => [name, changes[name] ?? null]));
}

/** The workloads to stop on a node. They include the API server, because it uses only that node's etcd. */
function workloadsToStop(id: string, { nodeState }: MemberToConfigure) {
  return nodeState.workloads
    .filter((workload) => isEtcd(workload) || isApiServer(workload))
    .map((workload) => withOperationStashPath(id, workload));
}

function rehearsalSteps({ id, changes }: ConfigPlanInput, member: MemberToConfigure) {
  const [directories, workloads] = [operationDirectories(id, member.places), workloadsToStop(id, member)];
  const step: Step = { kind: 'rehearse', places: directories, workloads, etcdFlags: flagsFor(changes, member) };
  return [{ node: member.node, does: step }];
}

function restartPhase(
  { id, changes }: ConfigPlanInput,
  target: MemberToConfigure,
  { members, isFull }: { readonly members: readonly MemberToConfigure[]; readonly isFull: boolean },
): Phase {
  const { node, nodeState } = target;
  const workloads = workloadsToStop(id, target);
  const apiServers = workloads.filter(isApiServer);
  const etcdFlags = flagsFor(changes, target);
  const otherMembers = members.filter((member) => member !== target);
  const endpoints = endpointsOf(members.map(({ member }) => member));
  // During a NOSPACE alarm, don't wait for the API server, which may not become ready while etcd refuses writes.
  const apiServer = isFull ? undefined : nodeState.apiServer;
  const steps: Step[] = [
    { kind: 'settle', endpoints, whenUndone: true },
    { kind: 'stop', workloads, graceSeconds: stopGracePeriodSeconds, startsAgain: true },
    { kind: 'start', workloads: workloads.filter(isEtcd), etcdFlags },
    { kind: 'await-settings', etcdFlags },
    ...(apiServers.length === 0
      ? []
      : [{ kind: 'start', workloads: apiServers, ...omitUndefined({ apiServer }) } as const]),
    { kind: 'settle', endpoints, neededToUndo: endpointsOf(otherMembers.map(({ member }) => member)) },
  ];
  const phase = createPhase(
    `restart-${node}`,
    `restart etcd with the new settings${apiServers.length === 0 ? '' : ', and the API server'}`,
    steps.map((step) => ({ node, does: step })),
    { touches: true },
  );
  const files = nodeState.configuration ?? [];
  const servingAssumptions = votersServingAssumptions(
    otherMembers[0]?.node,
    otherMembers.map(({ member }) => member),
  );
  return { ...phase, assumes: [...servingAssumptions, { node, assumes: { that: 'configuration', files } }] };
}

function overwriteRiskFollowUps(changedMembers: readonly MemberToConfigure[]): NonNullable<Plan['aftermath']> {
  const files = changedMembers.flatMap(({ nodeState: { etcd } }) => etcd?.configFile ?? etcd?.environmentFile ?? []);
  return [...new Set(files)].map((file) => ({
    what: `if a tool such as kubespray writes ${file}, its next run reverts this change`,
    next: "change the tool's variables too",
  }));
}

function configChangeWarnings(
  changes: SettingChanges,
  members: readonly MemberToConfigure[],
  changedMembers: readonly MemberToConfigure[],
) {
  const quotaBytes = Number(changes['quota-backend-bytes'] ?? 0);
  const lowSpaceMembers = members.filter(({ places, status }) => quotaBytes - status.dbSizeBytes > places.freeBytes);
  return [
    ...(members.length < 3 && changedMembers.length > 0
      ? ['with fewer than three members, etcd is down during each restart']
      : []),
    ...(quotaBytes > maxRecommendedQuotaBytes ? ['etcd recommends a quota of at most 8 GiB'] : []),
    ...lowSpaceMembers.map(
      ({ node, places }) =>
        `${node} has ${formatSize(places.freeBytes)} free, so its disk would be full before the quota is reached`,
    ),
  ];
}
