/** The rule for a member whose database has values that differ from its write-ahead log. */
import { describeAlteredValues } from '../../../core/cluster-view/hazards.ts';
import { formatNodeFileUrl } from '../../../core/protocol/found-backups.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import type { Finding, Findings, Rule } from '../finding.ts';
import { repairStep } from '../../repairs/repair.ts';

export const corruptValuesRule: Rule = (inspection) => {
  // Data that isn't the cluster's must not be salvaged over it. Other findings say what to do with that data.
  const { main, members } = inspection;
  const altered = (main?.copies ?? []).filter(
    ({ node, alteredCount }) => alteredCount !== undefined && members.some((member) => member.node === node),
  );
  return altered.flatMap((copy): Findings => {
    const { commands, remedies = [] } = cure(copy.node, inspection);
    return {
      severity: 'critical',
      rule: 'values-corrupt',
      what: `found ${describeAlteredValues(copy) ?? ''}`,
      where: [copy.node],
      evidence: ['the database differs from the write-ahead log, which has checksums'],
      commands: [{ on: copy.node, note: 'check the disk', run: 'journalctl -k -p err' }, ...commands],
      // With several corrupt members, the hashes decide who is right.
      remedies: altered.length === 1 ? remedies : [],
    };
  });
};

function cure(node: string, inspection: Cluster): Pick<Finding, 'commands' | 'remedies'> {
  const { quorum, voters } = inspection;
  const rejoin = { kind: 'rejoin', node } as const;
  const salvage = repairStep({ kind: 'salvage', node });
  if (voters > 1)
    return quorum === 'kept'
      ? { commands: [repairStep(rejoin)], remedies: [rejoin] }
      : { commands: ['repair the quorum as shown below; salvage corrects such values, but recover keeps them'] };
  if (quorum !== 'kept') return { commands: [salvage], remedies: [{ kind: 'salvage', node, exact: true }] };
  const { etcd } = reachableNodes(inspection).find(({ name }) => name === node)?.details ?? {};
  if (etcd?.managedBy !== undefined)
    return { commands: [{ note: 'restore a backup from before the damage', args: ['restore', 'SNAPSHOT'] }] };
  if (etcd?.host !== 'static-pod') return { commands: [{ on: node, note: 'stop etcd' }, salvage] };
  // A restore needs the manifest, so it has to come back first.
  const aside = '/etc/kubernetes/etcd.yaml.stopped';
  return {
    commands: [
      { on: node, note: 'stop etcd', run: quotedCommand`mv ${etcd.source} ${aside}` },
      { args: ['salvage', formatNodeFileUrl(node, `${etcd.dataDir}/member`), '--to', 'corrected.db'] },
      { on: node, note: 'start etcd again', run: quotedCommand`mv ${aside} ${etcd.source}` },
      { args: ['restore', 'corrected.db'] },
    ],
  };
}
