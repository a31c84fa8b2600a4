/** Rules for what recovery depends on: agents, enrolment, fences and operations. */
import { activeFences } from '../../../core/cluster/access/register.ts';
import { activeNodeRecords } from '../../../core/cluster/access/register.ts';
import { type Advice, splitLines } from '../../../core/base/errors/advice.ts';
import { Failure, formatFailureSummary, isOneOf } from '../../../core/base/errors/failure.ts';
import { emptyMachineStep } from '../../../core/base/errors/system-advice.ts';
import { isMisconfigured } from '../../../core/base/protocol/control-plane.ts';
import { recordedAdvice } from '../../../core/base/protocol/failure-record.ts';
import type { NodeDetails } from '../../../core/base/protocol/inspection.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { describeBrokenLinks } from '../../cluster/agent-links.ts';
import { reachableNode, reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import { installerWarning } from '../../cluster/left-out.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import { isAgentMissing } from '../../connect/agent/link-failure.ts';
import { guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import { detectEtcdInstaller } from '../../distributions/servers.ts';
import { describeFences } from '../../operation/fences.ts';
import { justifiedBy } from '../../repairs/justification.ts';
import { repairStep } from '../../repairs/repair.ts';
import { nodesByRole } from '../../repairs/restore/api-server-nodes.ts';
import { selectNodes } from '../../repairs/restore/node-selection.ts';
import { nodeRefusals } from '../../repairs/restore/refusals.ts';
import { formatCount } from '../../report/format-count.ts';
import { formatAge } from '../../report/units.ts';
import { expectedEffects } from '../../safety/effects.ts';
import { objectionsTo } from '../../safety/review.ts';
import { findDirectAccessProblems, summarizeDirectAccess, findNoAgentRunningProblems } from '../access.ts';
import type { Finding, Rule, Findings } from '../finding.ts';
import { resumeOrRollbackAdvice } from '../why-stopped.ts';

/** Reports that every control-plane machine was replaced, and that none of the new machines has an agent. */
export const noAgentRunningRule: Rule = ({ nodes }) =>
  findNoAgentRunningProblems(nodes.map(({ unread }) => unread.details)).map(({ what, next }) => ({
    severity: 'critical',
    rule: 'no-agent-left',
    what,
    where: nodes.map(({ name }) => name),
    evidence: ["the agents' pods run, but wait for the program; without an agent, etcd's state is unknown"],
    commands: next === null ? [] : [next],
  }));

/** Nodes whose agent is missing or unresponsive. */
export const agentUnavailableRule: Rule = (cluster) => {
  if (cluster.quorum === 'unknown' || cluster.quorum === 'unseen') return [];
  const isDown = (name: string) => cluster.members.some(({ node, status }) => node === name && status === undefined);
  return cluster.nodes.flatMap(({ name, unread: { details: failure } }): Findings => {
    // If etcd is down too, the member or quorum finding covers the node.
    if (failure === undefined || isDown(name) || cluster.main === undefined) return [];
    const finding = unenforcedFenceFinding(name, cluster) ?? unavailableAgentFinding(name, failure, cluster);
    const fences = cluster.nodes.flatMap(({ access }) => activeFences(access?.register ?? {}));
    const isLeftOut = fences.some(({ node }) => node === name) && cluster.members.every(({ node }) => node !== name);
    if (!isLeftOut) return finding;
    const warning = installerWarning([name]);
    return { ...finding, evidence: [...finding.evidence, warning], cautions: [warning] };
  });
};

function unavailableAgentFinding(name: string, failure: Failure, cluster: Cluster): Finding {
  const buildFinding = (what: string, commands: Finding['commands']): Finding => ({
    severity: 'warning',
    rule: 'agent-silent',
    what,
    where: [name],
    evidence: [failure.message],
    commands,
  });
  if (isAgentMissing(failure)) {
    return buildFinding(`there is no agent on ${name}`, [failure.advice ?? { args: ['install'] }]);
  }
  // The node may have been left out of a recovery. We can't tell whether anything runs there.
  if (!cluster.members.some(({ node }) => node === name)) return noMemberFinding(name, failure, cluster);
  return buildFinding(`the agent on ${name} does not answer, but its etcd does`, [
    { on: name, run: 'systemctl status kubectl-etcd-agent' },
  ]);
}

/**
 * The finding for a node that an operation excluded, but whose fence isn't enforced. We can't give the usual advice to
 * switch an unresponsive node on, because that could start a second cluster.
 */
function unenforcedFenceFinding(name: string, cluster: Cluster): Finding | undefined {
  const { nodes, members } = cluster;
  if (members.some(({ node }) => node === name)) return undefined;
  const states = nodes.flatMap(({ access }) => access ?? []);
  const { fence, unenforced } =
    states.flatMap((state) => describeFences(state, states)).find((fence) => fence.fence.node === name) ?? {};
  if (fence === undefined || unenforced === undefined) return undefined;
  return {
    severity: 'warning',
    rule: 'agent-silent',
    what: unenforced.what,
    where: [name],
    evidence: [`operation ${fence.operation} left ${name} out`],
    commands: [unenforced.next, ...retirementSteps(name, cluster).slice(0, 1)],
  };
}

function noMemberFinding(name: string, { message }: Failure, cluster: Cluster): Finding {
  return {
    severity: 'warning',
    rule: 'agent-silent',
    what: `${name} has no member, and its agent does not answer`,
    where: [name],
    evidence: [message],
    commands: [
      { note: `switch ${name} on or reconnect it, then`, args: ['doctor'] },
      { when: 'if it was reinstalled', args: ['doctor', '--fix', '--ssh', guessSshDestinations(cluster.nodes)] },
      ...retirementSteps(name, cluster),
    ],
  };
}

/** A machine of an external etcd has never been a Node, so only the agents have to forget it. */
function retirementSteps(name: string, cluster: Cluster): Advice[] {
  const hadMember = cluster.nodes.some(
    ({ access }) =>
      access?.register.formerMembers?.some(({ node }) => node === name) === true ||
      activeFences(access?.register ?? {}).some(({ node }) => node === name),
  );
  const isExternal = reachableNodes(cluster).some(({ details }) => details.noEtcd?.reason === 'etcd-external');
  const when = 'if it is gone for good';
  if (isExternal && hadMember) return [{ when, note: 'update the other agents', args: ['install'] }];
  return [
    { when, run: quotedCommand`kubectl delete node ${name} --ignore-not-found` },
    { when: 'once the node is deleted, to update the other agents', args: ['install'] },
  ];
}

/** Checks the direct route to the agents, which is needed when the API server is down. Same checks as `status`. */
export const directAccessRule: Rule = (cluster) => {
  const { nodes, nowMs, accessFile: file, localAccess: local, expectsEnrolment } = cluster;
  // Sort enrolled agents first, because only they know which nodes are enrolled.
  const [firstState, ...otherStates] = nodes
    .flatMap(({ access: state }) => state ?? [])
    .toSorted((a, b) => Number(a.authority === undefined) - Number(b.authority === undefined));
  const inspection = {
    state: firstState,
    file,
    local,
    expectsEnrolment,
    peers: new Map(otherStates.map((state) => [state.node, state])),
  };
  const names = nodes
    .map(({ name }) => name)
    .filter(
      (name) => unenforcedFenceFinding(name, cluster) === undefined || reachableNode(cluster, name) !== undefined,
    );
  return findDirectAccessProblems(summarizeDirectAccess(inspection, names), inspection, { nowMs }).map(
    ({ node, what, next }) => ({
      severity: 'warning',
      rule: 'access',
      what: node === null ? what : `${node}: ${what}`,
      where: node === null ? [] : [node],
      evidence:
        firstState === undefined
          ? []
          : [
              `the agent on ${firstState.node} knows of ${formatCount(activeNodeRecords(firstState.register).length, 'enrolled node')}`,
            ],
      commands: next === null ? [] : [next],
    }),
  );
};

export const agentLinksRule: Rule = ({ brokenLinks = [] }) => {
  const description = describeBrokenLinks(brokenLinks);
  if (description === undefined) return [];
  const { what, evidence, next } = description;
  const where = [...new Set(brokenLinks.map(({ to }) => to))].sort();
  return { severity: 'warning', rule: 'agents-cut-off', what, where, evidence, commands: [next] };
};

export const fencedRule: Rule = (cluster) => {
  const fencedNodes = reachableNodes(cluster).flatMap(({ name, details: { fencedBy, isStopping = false } }) =>
    fencedBy === undefined ? [] : [{ name, fencedBy, isStopping }],
  );
  return fencedNodes.map(({ name, fencedBy, isStopping }) => ({
    severity: 'warning',
    rule: 'fenced',
    what: isStopping
      ? `${name} is fenced, but its agent has not yet seen etcd and the API server stop`
      : `${name} is fenced: its agent keeps etcd and the API server stopped`,
    where: [name],
    evidence: [`operation ${fencedBy} left this node out, so it still has the old data`, installerWarning([name])],
    cautions: [installerWarning([name])],
    commands: [
      { args: ['operation', 'show', fencedBy] },
      repairStep({
        kind: 'rejoin',
        node: name,
        because: justifiedBy('data-differs', `operation ${fencedBy} left this node out`),
      }),
      ...keptDataDiskSteps(name, cluster),
    ],
  }));
};

/** A reinstalled kubeadm node that has kept its data disk stays fenced, but has no kubelet with which to rejoin. */
function keptDataDiskSteps(name: string, { nodeStates }: Cluster): Finding['commands'] {
  const { noEtcd, bare } = nodeStates.find(({ node }) => node === name) ?? {};
  const isKubeadm = nodeStates.some(({ etcd, apiServer }) => etcd?.host === 'static-pod' && apiServer !== undefined);
  if (noEtcd?.reason !== 'etcd-not-found' || bare !== undefined || !isKubeadm) return [];
  return [
    { when: 'or, if it was reinstalled and has kept only its data', ...emptyMachineStep(name) },
    { when: 'once it is empty', args: ['doctor', '--fix'] },
  ];
}

/** Reports unfinished operations, because an open operation blocks all others. */
export const unfinishedOperationRule: Rule = (cluster) => {
  const operations = cluster.nodes.flatMap(({ name, details, report, memberList }) => {
    const listed = details === undefined ? (report?.openOperation ?? memberList?.openOperation) : undefined;
    const openOperation: NodeDetails['openOperation'] = listed ? { ...listed, undoing: false } : details?.openOperation;
    return openOperation === undefined ? [] : [{ name, ...openOperation }];
  });
  return [...Map.groupBy(operations, ({ id }) => id).values()].flatMap((group): Findings => {
    const [operation] = group;
    if (operation === undefined) return [];
    const stoppedApiServers = group.filter(({ hasStoppedApiServer }) => hasStoppedApiServer).map(({ name }) => name);
    const isOutage = stoppedApiServers.length > 0 && !cluster.nodes.some(hasReadyApiServer);
    const waitsForRepair = group.some(({ name }) => hasMisconfiguredApiServer(name, cluster));
    return {
      // Without a quorum, another finding reports the outage.
      severity: isOutage && cluster.quorum === 'kept' ? 'critical' : 'warning',
      rule: 'operation-open',
      what: `operation ${operation.id} is not finished: ${operation.title}`,
      where: group.map(({ name }) => name),
      // Resuming would fail again, so the operation counts as a client, and comes after the API server's own finding.
      ...(waitsForRepair && { part: 'clients' }),
      evidence: [
        `started by ${operation.by}${group.some(({ undoing }) => undoing) ? '; it is being rolled back' : ''}`,
        ...(stoppedApiServers.length === 0
          ? []
          : [
              `it has not brought back the API server on ${stoppedApiServers.join(', ')}${isOutage ? ', so Kubernetes is down' : ''}`,
            ]),
        ...group.flatMap(({ name, stalledBy }) =>
          stalledBy ? `it stopped on ${name}: ${formatFailureSummary(stalledBy)}` : [],
        ),
      ],
      commands: [
        ...group.flatMap(({ stalledBy }) =>
          stalledBy?.reason === 'settings-rejected' ? (recordedAdvice(stalledBy) ?? []) : [],
        ),
        ...resumeOrRollbackAdvice({ ...operation, undoing: group.some(({ undoing }) => undoing) }),
      ],
    };
  });
};

function hasMisconfiguredApiServer(node: string, cluster: Cluster): boolean {
  const { components = [] } = reachableNode(cluster, node)?.controlPlane ?? {};
  return components.some((component) => component.role === 'kube-apiserver' && isMisconfigured(component));
}

/** Passes on the agents' warnings, except those that other rules cover. */
export const agentWarningsRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap(({ name, details }) =>
    (details.typedWarnings ?? details.warnings.map((text) => ({ kind: 'general', text })))
      .filter(({ kind }) => kind !== 'second-manifest' && kind !== 'unreadable-manifest')
      .map(({ kind, text }) => ({
        // The warning about another etcd instance only describes the node's setup, and needs no action.
        severity: kind === 'other-etcd' ? 'info' : 'warning',
        rule: 'agent-warning',
        what: `${name}: ${text}`,
        where: [name],
        evidence: [],
        commands: [],
      })),
  );

/**
 * kubeadm counts as stuck after this long. It waits at most five minutes for each of four components, so a longer run
 * may be waiting at a prompt.
 */
const stuckAfterSeconds = 30 * 60;

function kubeadmRuns(cluster: Cluster) {
  return reachableNodes(cluster).flatMap(({ name: node, details, state }) => {
    const run = details.kubeadm ?? state?.kubeadm;
    return run === undefined ? [] : { ...run, node, isStuck: run.ageSeconds > stuckAfterSeconds };
  });
}

export const kubeadmRunningRule: Rule = (cluster) =>
  kubeadmRuns(cluster).map(({ node, command, pid, ageSeconds, isStuck }): Finding => ({
    severity: 'warning',
    rule: 'kubeadm-running',
    what: `kubeadm ${command} has been running on ${node} for ${formatAge(ageSeconds * 1000)}`,
    where: [node],
    evidence: [
      isStuck
        ? 'it should have finished by now, and may be waiting for an answer'
        : 'etcd and the control plane there may be down meanwhile, so they were not judged',
      'no repair runs until it has ended',
    ],
    commands: [
      { when: 'once it has finished', args: ['doctor'] },
      { when: 'only if it is stuck', on: node, run: quotedCommand`kill ${pid}` },
    ],
  }));

export function nodesBusyWithKubeadm(cluster: Cluster): string[] {
  return kubeadmRuns(cluster).flatMap(({ node, isStuck }) => (isStuck ? [] : node));
}

/** Whether another rule already reports this reason for a refusal. */
const isReportedElsewhere = (reason: Reason) =>
  isOneOf(reason, 'operation-open', 'node-fenced') || reason.startsWith('certificate-');

export const restoreWouldBeRefusedRule: Rule = (cluster) => {
  const { quorum, members, nodeStates } = cluster;
  const isHealthy = quorum === 'kept' && members.every(({ status }) => status !== undefined);
  if (!isHealthy || nodeStates.length < cluster.nodes.length) return [];
  // Skip an etcd that an installer manages. In that case, `restore` prints the installer's own commands instead of
  // restoring.
  if (detectEtcdInstaller(reachableNodes(cluster).map(({ details }) => details.etcd)) !== undefined) return [];
  const effects = expectedEffects({
    'replace-data': nodeStates.flatMap(({ node, fencedBy }) => (fencedBy === undefined ? node : [])),
  });
  const objections = objectionsTo(effects, cluster);
  return [
    ...findRestoreRefusals(cluster),
    ...objections.flatMap((objection) => (objection.level === 'refuse' ? objection.failure : [])),
  ]
    .filter(({ reason }) => !isReportedElsewhere(reason))
    .map(({ reason, node, what, why, advice }) => ({
      severity: 'warning',
      rule: 'restore-refused',
      what: `a restore would be refused${node === undefined ? '' : ` on ${node}`}: ${what}`,
      where: node === undefined ? [] : [node],
      refusedFor: reason,
      evidence: why?.split('\n') ?? [],
      commands: advice === undefined ? [] : splitLines(advice),
    }));
};

function findRestoreRefusals({ nodes: knownNodes, nodeStates }: Cluster): Failure[] {
  try {
    const roles = nodesByRole({ nodes: undefined, dead: [] }, { knownNodes, nodeStates, unreachableNodes: new Map() });
    return nodeRefusals({ ...roles, roles, selection: selectNodes(roles.selectionFlags, roles) });
  } catch (error) {
    if (error instanceof Failure) return [error];
    throw error;
  }
}
