/** While kubeadm works on a node, its components are expected to come and go. */
import { quotedCommand } from '../../../core/shell.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import { formatAge } from '../../report/units.ts';
import type { Finding, Rule } from '../finding.ts';

/** kubeadm waits at most five minutes for each of four components. After that, it may be sitting at a prompt. */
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

/** kubeadm causes none of these, and they may be what it is stuck on. */
const independent =
  /^(?:kubeadm-|alarm-|backup-|drill-|clocks-|quota-|webhook-|mount-|hashes-|values-|operation-|member-damaged|agent-version|files-readable|pki-not-saved|no-recent-snapshot|no-backup-schedule)|disk/;
/** Seen on other nodes too when one member or API server restarts. */
const ofCluster =
  /^(?:quorum-|endpoint-|writes-unconfirmed|kubernetes-|no-leader|reads-unconfirmed|peers-unreachable|member-lists-differ|even-number|kubeconfig-server-down|kubelet-silent|lease-expired|salvageable|backups-found)/;

/** Whether a finding may only describe a step of kubeadm's work. */
export function isCausedByKubeadm({ rule, where }: Finding, cluster: Cluster): boolean {
  const busy = kubeadmRuns(cluster).flatMap(({ node, isStuck }) => (isStuck ? [] : node));
  if (busy.length === 0 || independent.test(rule)) return false;
  if (rule === 'restore-refused') return true;
  if (!ofCluster.test(rule)) return where.length > 0 && where.every((node) => busy.includes(node));
  const { members, quorum } = cluster;
  const down =
    members.length > 0
      ? members.filter(({ status }) => status === undefined).map(({ node }) => node ?? '')
      : cluster.nodes.map(({ name }) => name);
  return quorum === 'kept' || down.every((node) => busy.includes(node));
}
