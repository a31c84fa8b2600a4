/** `config repair` for an etcd that is configured with a wrong address. The member list says what the right one is. */
import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import { memberApi } from '../../../core/api/routes/members.ts';
import type { AdviceStep } from '../../../core/base/errors/advice.ts';
import { advise, exitCode, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { type AddressesReply, applyAddressMappings } from '../../../core/cluster/operation/address-moves.ts';
import { formatInitialClusterFlag } from '../../../core/cluster/operation/identity.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Plan, Step } from '../../../core/cluster/operation/plan.ts';
import { isEtcd, isHeldPod } from '../../../core/cluster/operation/workload.ts';
import { hasQuorumNow } from '../../../core/cluster/view/view.ts';
import type { ControlPlaneReport } from '../../../core/base/protocol/control-plane.ts';
import { type Cluster, memberDisplayName, withStates } from '../../cluster/cluster.ts';
import { askAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName } from '../../connect/agent/connection.ts';
import { nodeUnchangedAssumptions, withPreconditions } from '../../operation/assumptions.ts';
import {
  createPhase,
  mutatingPhaseOptions,
  planHeader,
  renderPhaseTable,
  stopGracePeriodSeconds,
  withOperationStashPath,
  withGuardRecorded,
} from '../../operation/plan-parts.ts';
import type { Draft, RunContext } from '../../operation/propose.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { combineRefusals, obstaclesToRefusals, openOperationRefusals } from '../../safety/refusals.ts';
import { newPlanOrigin } from '../drafts.ts';
import { hasUneditableFlags } from '../member/check-rejoin.ts';
import type { StartPlanInput } from '../member/plan-start.ts';
import { assertStaysUp } from '../member/start.ts';
import { withApiServerPaused } from '../pause-api-server.ts';
import { findWrongAddresses, type WrongAddresses } from '../readdress/address-evidence.ts';
import { addressReplacementSteps } from '../readdress/node-change.ts';
import { hasUnusableData } from '../unusable-data.ts';
import { revertBlockerTexts } from './explain.ts';

/** Why only a person can correct the addresses. Undefined if `config repair` can. */
export function whyNotCorrectable(
  { etcd, copy, isUnambiguous }: WrongAddresses,
  {
    state,
    controlPlane,
  }: { readonly state?: NodeState | undefined; readonly controlPlane?: ControlPlaneReport | undefined },
): string | undefined {
  if (etcd.managedBy !== undefined) return `${etcd.managedBy} writes that file`;
  const { barriers } = controlPlane?.components.find(({ role }) => role === 'etcd')?.earlier ?? {};
  // The last working version can simply be put back.
  if (barriers?.length === 0) return undefined;
  // The file may have brought more than addresses with it, such as another version of etcd.
  const barrier = barriers?.find((candidate) => candidate !== 'members' && candidate !== 'unproven');
  if (barrier !== undefined) return revertBlockerTexts[barrier];
  if (!isUnambiguous) return 'it is unclear which address was meant';
  return copy !== undefined && state !== undefined && hasUneditableFlags(state)
    ? "etcd's name is on the command line of its unit"
    : undefined;
}

/** The flags that a copied configuration needs besides its own addresses. */
function flagsOfCopy({ copy }: WrongAddresses, { members }: Cluster): Record<string, string> | undefined {
  const namedMembers = members.map((member) => ({ ...member, name: member.name || memberDisplayName(member) }));
  // With the copy's flags, a member that lost its data could start a new, empty cluster.
  return (
    copy && {
      name: copy.ownName,
      'initial-cluster': formatInitialClusterFlag(namedMembers.sort((a, b) => a.name.localeCompare(b.name))),
      'initial-cluster-state': 'existing',
    }
  );
}

export function correctByHandStep({ node, etcd, wrong, listed, copy }: WrongAddresses): AdviceStep {
  const file = etcd.configFile ?? etcd.environmentFile ?? etcd.source;
  return {
    intent: 'edit-etcd-flags',
    on: node,
    note:
      copy === undefined
        ? `in ${file}, replace ${wrong.join(', ')} with the machine's own address (${listed} for its peers), and restart etcd`
        : `put this node's own ${file} back, with the name ${copy.ownName} and the address ${listed}, and restart etcd`,
  };
}

/** @returns undefined if the target's addresses aren't wrong. @throws {Failure} exit code 5, with every reason. */
export async function draftAddressCorrection(
  connection: ClusterConnection,
  inspection: Cluster & { readonly targetState: NodeState; readonly report: ControlPlaneReport },
  signal: AbortSignal,
): Promise<Draft | undefined> {
  const { targetState, report } = inspection;
  const { node } = targetState;
  const faults = await findFaults(connection, inspection, signal);
  const fault = faults.find((candidate) => candidate.node === node);
  if (fault === undefined) return undefined;
  const request = memberApi.findAddresses.request({ body: { addresses: [...fault.wrong] } });
  const { files } = await askAgent(connection, getNodeByName(connection, node), request, signal);
  const plan = planAddressCorrection({
    ...inspection,
    ...newPlanOrigin('config-repair', connection),
    fault,
    files,
    report,
  });
  const lines = joinWithNewlines([
    `Correct etcd's configuration on ${node} in ${plan.cluster.name}`,
    ...[...fault.seen, 'the data, the certificates and the member list stay as they are'].map((line) => `  ${line}`),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
  ]);
  const afterSuccess = async ({ context }: RunContext) => {
    if (hasUnusableData(targetState)) return exitCode.degraded;
    await assertStaysUp(connection, node, context.signal);
    return exitCode.done;
  };
  return { is: 'operation', connection, plan, cluster: withCorrections(inspection, faults), lines, afterSuccess };
}

/** The wrong addresses on all nodes whose etcd is down. */
async function findFaults(
  connection: ClusterConnection,
  cluster: Cluster,
  signal: AbortSignal,
): Promise<WrongAddresses[]> {
  const nodes = connection.nodes.filter(({ name }) =>
    cluster.nodeStates.some(({ node, status }) => node === name && status === undefined),
  );
  const replies = await askEachAgent({ ...connection, nodes }, inspectionApi.details.request(), signal);
  return cluster.nodes.flatMap((node) => {
    const details = replies.get(node.name);
    return details === undefined || details instanceof Failure
      ? []
      : (findWrongAddresses({ ...node, details }, cluster) ?? []);
  });
}

/** The cluster as the guards must judge it. Under another member's name, a node's data would look like a copy. */
export function withCorrections(cluster: Cluster, faults: readonly WrongAddresses[]): Cluster {
  const states = cluster.nodeStates.flatMap((state) => {
    const { etcd, wrong = [], listed = '', copy } = faults.find(({ node }) => node === state.node) ?? {};
    if (etcd === undefined) return [];
    const moves = wrong.map((from) => ({ from, to: listed }));
    const peerUrls = etcd.peerUrls.map((url) => applyAddressMappings(url, moves));
    return { ...state, etcd: { ...etcd, name: copy?.ownName ?? etcd.name, peerUrls } };
  });
  return withStates(cluster, states);
}

interface CorrectionInput extends StartPlanInput {
  readonly fault: WrongAddresses;
  readonly report: ControlPlaneReport;
  /** The node's files that contain the wrong address. Only etcd's own are edited. */
  readonly files: AddressesReply['files'];
}

/** @throws {Failure} exit code 5, with every reason. */
export function planAddressCorrection(input: CorrectionInput): Plan {
  const { id, targetState, nodeStates, fault, report } = input;
  const { node } = targetState;
  const { source, configFile, environmentFile } = fault.etcd;
  const workloads = targetState.workloads.filter(isEtcd).map((workload) => withOperationStashPath(id, workload));
  const isDropIn = (path: string) =>
    workloads.some((workload) => workload.by === 'systemd' && path.includes(`/${workload.unit}.d/`));
  const files = input.files.filter(
    ({ path }) => [source, configFile, environmentFile].includes(path) || isDropIn(path),
  );
  assertCorrectable(
    input,
    files.length === 0
      ? "the address is in none of etcd's files"
      : whyNotCorrectable(fault, { state: targetState, controlPlane: report }),
  );

  // Without usable data, etcd can't start, or would start empty. The repair of its data starts it.
  const staysDown = hasUnusableData(targetState);
  const moves = fault.wrong.map((from) => ({ from, to: fault.listed }));
  const etcdFlags = flagsOfCopy(fault, input);
  const phase = (name: string, what: string, steps: readonly Step[]) =>
    createPhase(
      name,
      what,
      steps.map((does) => ({ node, does })),
      mutatingPhaseOptions,
    );
  const editPhases = [
    phase('stop-etcd', 'etcd, which cannot start as it is', [
      { kind: 'stop', workloads, graceSeconds: stopGracePeriodSeconds, startsAgain: !staysDown },
    ]),
    phase(
      'edit',
      `${fault.listed} instead of ${fault.wrong.join(', ')}`,
      addressReplacementSteps(id, { node: { nodeState: targetState }, moves, files, replacements: [] }),
    ),
  ];
  const startPhase = phase('start-etcd', `etcd${fault.copy ? ` as ${fault.copy.ownName}` : ''}, on its own data`, [
    { kind: 'start', workloads, ...(etcdFlags && { etcdFlags }) },
  ]);
  const heldPods = targetState.workloads.filter((workload) => isHeldPod(workload) && !isEtcd(workload));
  const phases = staysDown
    ? editPhases
    : [
        ...withApiServerPaused(id, targetState, [...editPhases, startPhase]),
        ...(heldPods.length === 0
          ? []
          : [
              phase('start-control-plane', 'the pods that were left stopped with etcd', [
                { kind: 'start', workloads: heldPods },
              ]),
            ]),
      ];
  const plan: Plan = {
    ...planHeader('config-repair', `correct etcd's addresses on ${node}`, input),
    nodes: nodeStates.flatMap((state) => (state.fencedBy === undefined ? [state.node] : [])).sort(),
    ...(hasQuorumNow(input.view, nodeStates) ? {} : { beganWithoutQuorum: true }),
    phases: withPreconditions(phases, (_, index) => (index === 0 ? nodeUnchangedAssumptions(targetState) : [])),
    aftermath: staysDown
      ? [{ what: `etcd on ${node} needs another repair before it can run`, next: advise`$ kubectl etcd doctor --fix` }]
      : [],
  };
  return withGuardRecorded(plan, nodeStates);
}

function assertCorrectable({ targetState, nodeStates, fault }: CorrectionInput, why: string | undefined): void {
  const { node, obstacles } = targetState;
  const what = "etcd's addresses cannot be corrected automatically";
  const refusals = [
    ...nodeStates.flatMap(openOperationRefusals),
    // A renewal waits for this repair, so an expired certificate must not block it.
    ...obstaclesToRefusals(
      node,
      obstacles.filter(({ reason }) => reason !== 'certificate-expired'),
    ),
    ...(why === undefined
      ? []
      : [refusalFailure({ reason: 'not-repairable', node, what, why, next: [correctByHandStep(fault)] })]),
  ];
  if (refusals.length > 0) throw combineRefusals(what, refusals);
}
