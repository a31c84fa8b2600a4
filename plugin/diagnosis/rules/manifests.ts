/** Rules for static pod manifests. */
import { posix } from 'node:path';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { reachableNodes } from '../../cluster/cluster.ts';
import { justifiedBy } from '../../repairs/justification.ts';
import { afterRemovingManifestCopyAdvice } from '../edit-commands.ts';
import type { Rule, Findings } from '../finding.ts';
import type { Remedy } from '../remedy.ts';
import { repairStep } from '../../repairs/repair.ts';
import { diagnoseStoppedMember } from '../why-stopped.ts';

const setStateExistingRemedy: Remedy = {
  kind: 'config-set',
  setting: 'initial-cluster-state',
  value: 'existing',
  prevents: true,
};

/**
 * A backup copy of a manifest was left in the kubelet's manifest folder. The kubelet runs it, whatever its extension
 * (k8s#129364).
 */
export const strayManifestCopyRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap(({ name: node, details: { manifests, noEtcd, etcd } }): Findings => {
    // The manifest of a separate etcd instance isn't a copy.
    const otherEtcdManifests = etcd?.others?.map(({ source }) => source) ?? [];
    const pods = manifests?.pods.filter(({ file }) => !otherEtcdManifests.includes(file)) ?? [];
    // Two manifests count as copies if they define the same pod, or the same etcd member under two pod names. If they
    // define different members, we can't tell which manifest is needed.
    const isOneMember = noEtcd === undefined;
    const keyOf = ({ namespace, name, runsEtcd }: (typeof pods)[number]) =>
      runsEtcd && isOneMember ? 'etcd' : `${namespace}/${name}`;
    const groups = [...Map.groupBy(pods, keyOf).values()];
    return groups.flatMap((podManifests): Findings => {
      if (podManifests.length < 2) return [];
      const original =
        podManifests.find(({ file, name }) => posix.basename(file) === `${name}.yaml`) ?? podManifests[0];
      const copies = podManifests.filter((file) => file !== original).map(({ file }) => file);
      const copiesDiffer = noEtcd?.reason === 'two-etcd-manifests' && podManifests.some(({ runsEtcd }) => runsEtcd);
      return {
        severity: copiesDiffer ? 'critical' : 'warning',
        rule: 'manifest-copy',
        what: `the kubelet's manifest folder on ${node} has a copy of ${original?.name ?? ''}'s manifest, which the kubelet may run instead`,
        where: [node],
        evidence: [
          ...podManifests.map(({ file, namespace, name }) => `${file} is the pod ${namespace}/${name}`),
          'the kubelet reads every file there whose name does not start with a dot (k8s#129364)',
        ],
        commands: [
          copiesDiffer
            ? {
                on: node,
                note: 'compare the files, and move the wrong one to another folder',
                run: quotedCommand`diff ${podManifests.map(({ file }) => file)}`,
              }
            : { when: 'if the copy is the wrong one', on: node, run: quotedCommand`mv ${copies} /root/` },
          afterRemovingManifestCopyAdvice(node),
        ],
      };
    });
  });

export const unreadableManifestRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap(({ name, controlPlane, details: { manifests } }): Findings =>
    // Skip the node if every unreadable file is the manifest of a control-plane component. Those are reported
    // separately.
    (manifests?.unreadableFiles ?? manifests?.unreadable ?? []).every((file) =>
      controlPlane?.components.some(({ source }) => source === file),
    )
      ? []
      : {
          severity: 'warning',
          rule: 'manifest-unreadable',
          what: `the kubelet's manifest folder on ${name} holds files that are not manifests`,
          where: [name],
          evidence: manifests?.unreadable ?? [],
          commands: [{ intent: 'look', on: name, run: quotedCommand`ls -la ${manifests?.folder ?? ''}` }],
        },
  );

/**
 * Reports a manifest whose --initial-cluster lists only its own node, without --initial-cluster-state=existing. This is
 * kubeadm's default. etcd ignores both flags while it has data, but a wiped node would start a separate, empty cluster,
 * and its API server would serve that cluster.
 */
export const wouldStartNewClusterRule: Rule = (inspection) => {
  // Applies only if we know that there are other members.
  if (inspection.members.length < 2) return [];
  const selfOnlyNodes = reachableNodes(inspection).filter(({ details: { etcd } }) => {
    const { cluster, state } = etcd?.initial ?? {};
    return cluster !== undefined && state !== 'existing' && cluster.split(',').length === 1;
  });
  if (selfOnlyNodes.length === 0) return [];
  // If the data is already gone, the node will form a separate cluster at its next start.
  const emptyNodes = selfOnlyNodes.filter(({ details }) => {
    const diagnosis = diagnoseStoppedMember(details);
    return details.disk?.hasMember === false || diagnosis?.cause === 'data-missing';
  });
  const nodeNames = selfOnlyNodes.map(({ name }) => name);
  const baseSeverity = inspection.quorum === 'kept' ? 'info' : 'warning';
  return {
    severity: emptyNodes.length > 0 ? 'critical' : baseSeverity,
    rule: 'initial-cluster-alone',
    what:
      emptyNodes.length > 0
        ? `${emptyNodes.map(({ name }) => name).join(', ')} has no data, and its manifest would start a new, empty cluster`
        : `${nodeNames.join(', ')} would start a new, empty cluster if its data were lost: its manifest lists only itself (kubeadm's default)`,
    where: nodeNames,
    evidence: selfOnlyNodes.map(
      ({ name, details: { etcd } }) =>
        `${name}: --initial-cluster=${etcd?.initial?.cluster ?? ''}, without --initial-cluster-state=existing`,
    ),
    commands: [
      ...emptyNodes.map(({ name }) =>
        repairStep({ kind: 'rejoin', node: name, because: justifiedBy('data-missing', `${name} has no data`) }),
      ),
      { when: 'once all members are healthy, at a quiet time', ...repairStep(setStateExistingRemedy) },
    ],
    remedies: [setStateExistingRemedy],
  };
};
