/** Checks that every member can take the new settings, or refuses. Pure. */
import { type Cluster, memberDisplayName, type MemberObservation } from '../../cluster/cluster.ts';
import { advise, exitCode, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import type { Installer, MemberStatus } from '../../../core/base/protocol/messages.ts';
import { settingNames, type MemberSettings, type SettingName } from '../../../core/base/protocol/settings.ts';
import { formatSize } from '../../report/units.ts';
import { configSetArguments, valueInEffect, type SettingChanges } from './settings.ts';

export interface MemberToConfigure {
  readonly node: string;
  readonly member: MemberObservation;
  readonly status: MemberStatus;
  readonly nodeState: NodeState;
  readonly places: NonNullable<NodeState['places']>;
  readonly currentValues: MemberSettings['values'];
  /** The settings that this member doesn't have yet. */
  readonly differingSettings: readonly SettingName[];
}

/** Where each distribution takes etcd's options from. */
const installerAdvice: Readonly<Record<Installer, string>> = {
  k3s: 'add etcd-arg: ["NAME=VALUE"] to /etc/rancher/k3s/config.yaml, and restart k3s, on one server at a time',
  rke2: 'add etcd-arg: ["NAME=VALUE"] to /etc/rancher/rke2/config.yaml, and restart rke2-server, on one server at a time',
  rke1: 'set services.etcd.extra_args in cluster.yml, then: rke up',
  k0s: 'set spec.storage.etcd.extraArgs in k0s.yaml, and restart k0scontroller, on one controller at a time',
  kops: 'set spec.etcdClusters[].manager.env with kops edit cluster, then update the cluster',
  openshift: 'see what its operator offers: oc explain etcd.spec',
};

/** All members, the leader last. @throws {Failure} exit code 5. */
export function listMembersToConfigure(changes: SettingChanges, cluster: Cluster): MemberToConfigure[] {
  const installer = cluster.nodeStates.find(({ etcd }) => etcd?.managedBy !== undefined)?.etcd?.managedBy;
  if (installer !== undefined) {
    throw refusalFailure({
      reason: 'managed-elsewhere',
      what: `${installer} writes etcd's configuration at every start, so a change would not last`,
      next: installerAdvice[installer],
    });
  }
  if (cluster.quorum !== 'kept') {
    throw refusalFailure({
      reason: 'quorum-lost',
      what: `${cluster.quorum === 'unknown' ? 'cannot tell whether there is a quorum' : 'there is no quorum'}, and a change needs quorum to check each member after its restart`,
      next: advise`$ kubectl etcd doctor`,
    });
  }
  const members = cluster.members.map((member) => toMemberToConfigure(member, changes, cluster));
  const leaderRank = ({ member, status }: MemberToConfigure) => Number(status.leader === member.id);
  return members.sort((a, b) => leaderRank(a) - leaderRank(b));
}

function toMemberToConfigure(
  member: MemberObservation,
  changes: SettingChanges,
  { respondingNodes, nodeStates, unreachableNodes }: Cluster,
): MemberToConfigure {
  const { status, learner } = member;
  const node = memberDisplayName(member);
  const details = respondingNodes.find(({ name }) => name === member.node)?.details;
  const nodeState = nodeStates.find((state) => state.node === member.node);
  if (status === undefined || learner) {
    throw refusalFailure({
      reason: 'members-not-healthy',
      what: `${node} ${learner ? 'is still a learner' : 'does not answer'}, and settings can be changed only while all members are healthy voting members`,
      next: advise`$ kubectl etcd doctor`,
    });
  }
  if (details === undefined || nodeState?.places === undefined) {
    throw refusalFailure({
      reason: 'node-not-reached',
      what: "the node's agent does not answer, or finds no etcd",
      node,
      why: unreachableNodes.get(node)?.message ?? nodeState?.noEtcd?.what,
      next: advise`$ kubectl etcd doctor`,
    });
  }
  const { settings } = details;
  if (settings === undefined) {
    throw refusalFailure({ reason: 'protocol-mismatch', node, what: 'the agent reports no settings' });
  }
  const names = settingNames.filter((name) => name in changes);
  const differingSettings = names.filter((name) => settings.values[name] !== (changes[name] ?? undefined));
  const memberToConfigure = {
    node,
    member,
    status,
    nodeState,
    places: nodeState.places,
    currentValues: settings.values,
    differingSettings,
  };
  assertValidSettings(memberToConfigure, changes);
  if (differingSettings.length > 0) assertEditable(memberToConfigure, changes, settings);
  return memberToConfigure;
}

/** A quota must be at least this multiple of the database's size, or a NOSPACE alarm would follow within minutes. */
const minQuotaToSizeRatio = 1.1;

function assertValidSettings({ node, currentValues, status }: MemberToConfigure, changes: SettingChanges): void {
  const newValueOf = (name: SettingName) =>
    Number(valueInEffect(name, name in changes ? changes[name] : currentValues[name], status.version));
  const [heartbeatMs, electionMs] = [newValueOf('heartbeat-interval'), newValueOf('election-timeout')];
  if (electionMs < 5 * heartbeatMs) {
    const combinedChanges = { ...changes, 'heartbeat-interval': String(heartbeatMs) };
    const args = configSetArguments({
      ...combinedChanges,
      'election-timeout': String(Math.min(10 * heartbeatMs, 50_000)),
    });
    throw refusalFailure({
      reason: 'bad-setting',
      what: 'etcd would not start: election-timeout must be at least five times heartbeat-interval',
      node,
      why: `they would be ${electionMs} ms and ${heartbeatMs} ms`,
      next: advise`for example: $ ${`kubectl etcd ${args.join(' ')}`}`,
    });
  }
  const quotaBytes = newValueOf('quota-backend-bytes');
  if ('quota-backend-bytes' in changes && quotaBytes < minQuotaToSizeRatio * status.dbSizeBytes) {
    throw refusalFailure({
      reason: 'quota-too-small',
      what: 'the database would fill this quota, and the cluster would refuse all writes',
      node,
      why: `the database is ${formatSize(status.dbSizeBytes)}, and the quota would be ${formatSize(quotaBytes)}`,
      next: advise`choose at least ${Math.ceil((minQuotaToSizeRatio * status.dbSizeBytes) / 1024 ** 2)}MiB, or shrink the database first: $ kubectl etcd defrag`,
    });
  }
}

function assertEditable(
  { node, nodeState, differingSettings }: MemberToConfigure,
  changes: SettingChanges,
  { fixed: uneditableReasons }: MemberSettings,
) {
  const [obstacle] = nodeState.obstacles;
  if (obstacle !== undefined) throw failureFromRecord({ ...obstacle, exit: exitCode.refused }, node);
  const why =
    nodeState.etcdFlagsFixed ??
    differingSettings.map((name) => uneditableReasons[name]).find((candidate) => candidate !== undefined);
  if (why === undefined) return;
  const edits = differingSettings.map((name) =>
    changes[name] === null ? `remove --${name}` : `set --${name}=${changes[name]}`,
  );
  throw refusalFailure({
    reason: 'setting-not-editable',
    what: "cannot edit etcd's configuration",
    node,
    why,
    next: advise`on ${node}: ${edits.join(', ')}, and restart etcd; then run this again for the other members`,
  });
}
