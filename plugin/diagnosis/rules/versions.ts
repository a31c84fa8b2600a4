/** Unfinished upgrades, and known bugs in the running etcd versions that affect member changes, restarts or upgrades. */
import { etcdVersionHasBehavior, type EtcdVersionBehavior } from '../../../core/base/versions/etcd-versions.ts';
import { compareNames } from '../../../core/base/text/compare-names.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { type Cluster, reachableNodes } from '../../cluster/cluster.ts';
import type { Rule } from '../finding.ts';

function memberVersions({ respondingNodes }: Cluster): { readonly name: string; readonly version: string }[] {
  return respondingNodes.map(({ name, details }) => ({ name, version: details.member?.status.version ?? '' }));
}

/**
 * Upgrades from 3.5 to 3.6 must go through 3.5.32 (etcd#20967). Otherwise learners and removed members may reappear.
 */
export const unsafeUpgradeRule: Rule = (cluster) => {
  if (cluster.quorum !== 'kept') return [];
  const versions = memberVersions(cluster);
  const oldMembers = versions.filter(({ version }) => etcdVersionHasBehavior(version, 'needsPatchBefore36'));
  if (oldMembers.length === 0) return [];
  const anyMemberHas = (behavior: EtcdVersionBehavior) =>
    versions.some(({ version }) => etcdVersionHasBehavior(version, behavior));
  const isUpgrading = anyMemberHas('believesDatabase') && anyMemberHas('keepsRemovedMembers');
  return {
    severity: isUpgrading ? 'critical' : 'info',
    rule: 'upgrade-trap',
    what: isUpgrading
      ? 'etcd 3.6 members run beside members older than 3.5.26: removed members may come back'
      : 'before upgrading to etcd 3.6, upgrade all members to 3.5.32 or later',
    where: oldMembers.map(({ name }) => name),
    evidence: [
      versions.map(({ name, version }) => `${name} ${version}`).join(', '),
      'etcd#20967: membership is kept in two stores that can diverge in older versions, and 3.6 reads the other one',
    ],
    commands: isUpgrading
      ? [{ args: ['snapshot', 'save'] }, 'stop the upgrade; first upgrade the 3.5 members to 3.5.32 or later']
      : [],
  };
};

/**
 * etcd 3.6.0 to 3.6.3 may fail to restart after the removal of a member that joined as a learner (etcd#20340). With
 * kubeadm, every member except the first joins as a learner.
 */
export const learnerRestartBugRule: Rule = (cluster) => {
  const affectedMembers = memberVersions(cluster).filter(({ version }) =>
    etcdVersionHasBehavior(version, 'failsAfterPromotion'),
  );
  if (affectedMembers.length === 0) return [];
  return {
    severity: 'warning',
    rule: 'restart-trap',
    what: 'etcd may not start again after a member was removed: upgrade etcd to 3.6.4 or later before you remove a member',
    where: affectedMembers.map(({ name }) => name),
    evidence: [
      affectedMembers.map(({ name, version }) => `${name} ${version}`).join(', '),
      'etcd#20340: etcd 3.6.0 to 3.6.3 exits with "failed to nodeToMember" if the removed member had joined as a learner; the data is intact',
    ],
    commands: [],
  };
};

/** etcd 3.7 needs 3.6.11 on all members first, and refuses to start with an `--experimental-*` flag. */
export const etcd37PrerequisiteRule: Rule = (cluster) => {
  const obstacles = cluster.respondingNodes.flatMap(({ name, details: { member, experimentalFlags = [] } }) => {
    const version = member?.status.version ?? '';
    const flags = etcdVersionHasBehavior(version, 'deprecatesExperimentalFlags') ? experimentalFlags : [];
    return [
      ...(etcdVersionHasBehavior(version, 'needsPatchBefore37') ? [{ name, why: `runs ${version}` }] : []),
      ...flags.map((flag) => ({ name, why: `has --${flag}` })),
    ];
  });
  if (obstacles.length === 0) return [];
  return {
    severity: 'info',
    rule: 'upgrade-to-3-7',
    what: 'before upgrading to etcd 3.7, upgrade all members to 3.6.11 or later, and replace any --experimental-* flags',
    where: [...new Set(obstacles.map(({ name }) => name))],
    evidence: obstacles.map(({ name, why }) => `${name} ${why}`),
    commands: [],
  };
};

/**
 * Reports an unfinished Kubernetes upgrade. kubeadm upgrades one node at a time, so a version difference between nodes
 * is only informational.
 */
export const upgradeUnfinishedRule: Rule = (cluster) => {
  const pods = reachableNodes(cluster).flatMap(({ name: node, controlPlane }) =>
    (controlPlane?.components ?? []).flatMap(({ role, version, faults }) =>
      version !== undefined && !faults.some(({ kind }) => kind === 'image-missing') && role.startsWith('kube-')
        ? { node, role, version }
        : [],
    ),
  );
  // kubeadm upgrades the API server first, so the newest API server shows the target version.
  const apiServers = pods.filter(({ role }) => role === 'kube-apiserver');
  const [newestApiServer] = apiServers.toSorted((a, b) => compareNames(b.version, a.version));
  if (newestApiServer === undefined || cluster.nodes.some(({ details }) => details?.kubeadm !== undefined)) return [];
  const outdatedPodsByNode = Map.groupBy(
    pods.filter(({ version }) => compareNames(version, newestApiServer.version) < 0),
    ({ node }) => node,
  );
  // `kubeadm upgrade apply` updates kubeadm-config last, and `kubeadm upgrade node` installs the version that it finds there.
  const [configuredVersion] = reachableNodes(cluster).flatMap(({ kubernetes }) => kubernetes?.configuredVersion ?? []);
  const isConfigBehind =
    configuredVersion !== undefined &&
    compareNames(configuredVersion, newestApiServer.version.replace(/[-+_].*/, '')) < 0;
  // kubeadm never skips a minor version, so a gap of more than one minor version means a mistyped image tag, not an
  // upgrade.
  const minorOf = (version: string) => Number(version.split('.')[1]);
  const versions = [...pods.map(({ version }) => version), configuredVersion ?? newestApiServer.version];
  if (versions.some((version) => minorOf(newestApiServer.version) - minorOf(version) > 1)) return [];
  const upgradedNodes = apiServers.filter(({ version }) => version === newestApiServer.version).map(({ node }) => node);
  const needsApply =
    configuredVersion === undefined ? upgradedNodes.every((node) => outdatedPodsByNode.has(node)) : isConfigBehind;
  const applyNodes = needsApply ? [newestApiServer.node] : [];
  const nodeNames = [...new Set([...applyNodes, ...outdatedPodsByNode.keys()])];
  if (nodeNames.length === 0) return [];
  return {
    severity: upgradedNodes.some((node) => outdatedPodsByNode.has(node)) ? 'warning' : 'info',
    rule: 'upgrade-unfinished',
    what: `the upgrade to Kubernetes ${newestApiServer.version} is unfinished on ${nodeNames.join(', ')}`,
    where: nodeNames,
    evidence: [
      ...[...outdatedPodsByNode].map(
        ([node, oldPods]) => `${node}: ${oldPods.map(({ role, version }) => `${role} ${version}`).join(', ')}`,
      ),
      ...(isConfigBehind ? [`the ConfigMap kubeadm-config still has ${configuredVersion}`] : []),
    ],
    commands: [
      ...applyNodes.map((node) => ({
        on: node,
        note: 'remove any flags and feature gates that this release rejects from the ConfigMap kubeadm-config, then',
        run: quotedCommand`kubeadm upgrade apply ${newestApiServer.version}`,
      })),
      ...[...outdatedPodsByNode.keys()]
        .filter((node) => !applyNodes.includes(node))
        .map((node) => ({ on: node, note: `with kubeadm ${newestApiServer.version}`, run: 'kubeadm upgrade node' })),
    ],
  };
};
