/** The plan of a rebuild in place, as shown before confirmation. Pure. */
import { posix } from 'node:path';
import { parseDocument } from 'yaml';
import type { Message } from '../../../core/base/errors/advice.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import { findFlags } from '../../../core/base/files/settings.ts';
import { kubeadmComponents } from '../../../core/base/protocol/in-place.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import type { PlanText } from '../../operation/propose.ts';
import { joinMessageLines } from '../../report/text.ts';
import { describeLeftOut } from '../restore/left-out.ts';
import { type DataCopy, describeCopy } from './copies.ts';
import type { SharedKeys } from './keys.ts';
import { configPath } from './kubelet-files.ts';
import { manifestPathOf } from './manifests.ts';
import type { NodeConfiguration } from './node-configuration.ts';
import { asidePathOf } from './plan-in-place.ts';
import { manifestFolder, type Remains } from './remains.ts';

export interface InPlacePreview {
  readonly plan: Plan;
  readonly copy: DataCopy;
  readonly copyCount: number;
  readonly keys: SharedKeys;
  readonly nodes: readonly NodeConfiguration[];
  readonly warnings: readonly Message[];
}

const keyTitles: Readonly<Record<string, string>> = {
  ca: "the cluster's CA",
  sa: 'the key that signs tokens',
  'etcd/ca': "etcd's CA",
  'front-proxy-ca': "the front proxy's CA",
};

export function renderInPlacePlan({
  plan,
  copy,
  copyCount,
  keys,
  nodes,
  warnings,
}: InPlacePreview): Required<PlanText> {
  const keptKeys = [...Map.groupBy(keys.origins, ([, origin]) => origin)].map(
    ([origin, group]) => `${group.map(([name]) => keyTitles[name]).join(', ')}: kept, from ${origin}`,
  );
  const newKeys = keys.generated.map((name) => keyTitles[name]).join(', ');
  const changes = nodes.flatMap((each) => describeChanges(each).map((change) => ({ node: each.remains.node, change })));
  const nodesByChange = Map.groupBy(changes, ({ change }) => change);
  const summary = [
    `Rebuild the control plane of ${plan.cluster.name} in place, on ${plan.nodes.join(', ')}`,
    `  data: ${copy.ref} (${describeCopy(copy)})${copyCount > 1 ? `, of ${copyCount} copies` : ''}`,
    ...[...keptKeys, ...(newKeys === '' ? [] : [`${newKeys}: lost, and made anew`])].map((line) => `  ${line}`),
    '  all other certificates and kubeconfigs on these nodes are issued anew',
    ...[...nodesByChange].map(([change, group]) => `  ${group.map(({ node }) => node).join(', ')}: ${change}`),
    ...(plan.leftOut === undefined ? [] : [`  ${describeLeftOut(plan.leftOut)}`]),
    '  rehearsed: a scratch control plane has served this data with the new configuration',
    '',
  ];
  const ending = [
    `  The old data stays on the nodes, and so do the old files, as in ${asidePathOf('/etc/kubernetes/', plan.id)}.`,
    ...warnings.map((warning) => advise`  warning: ${warning}`),
    '',
  ];
  return {
    lines: joinMessageLines([
      ...summary,
      ...renderPhaseTable(plan).map((line) => `  ${line}`.trimEnd()),
      '',
      ...ending,
    ]),
    briefLines: joinMessageLines([...summary, ...ending]),
  };
}

/** Names the flags that differ, but not their values, which may be secret. */
function describeChanges({ remains, components, changes }: NodeConfiguration): string[] {
  const { address, oldAddress, files, kubelet } = remains;
  const manifestChanges = kubeadmComponents.flatMap((component) => {
    const { manifest, origin } = components[component];
    const oldManifest = files.get(manifestPathOf(component))?.toString();
    if (oldManifest === undefined) return [];
    const [oldFlags, flags] = [findFlags(oldManifest), findFlags(manifest)];
    const names = [...new Set([...oldFlags.keys(), ...flags.keys()])].filter(
      (name) => oldFlags.get(name) !== flags.get(name) && !name.startsWith('initial-cluster'),
    );
    if (names.length === 0) return [];
    const listed = [...names.slice(0, 5).map((name) => `--${name}`), ...(names.length > 5 ? ['more'] : [])];
    return `${component} changes in ${listed.join(', ')}; taken ${origin}`;
  });
  const lostComponents = kubeadmComponents.filter((component) => !files.has(manifestPathOf(component)));
  const origins = new Set(lostComponents.map((component) => components[component].origin));
  const inputPaths = Object.values(components).flatMap((candidate) => [...candidate.files.keys()]);
  const otherPaths = [...changes].flatMap(([path, content]) =>
    content !== undefined && (inputPaths.includes(path) || path.startsWith(`${manifestFolder}/`)) ? path : [],
  );
  return [
    ...(address === oldAddress ? [] : [`its address changes from ${oldAddress} to ${address}`]),
    ...(origins.size === 0 ? [] : [`${lostComponents.join(', ')}: no manifest; taken ${[...origins].join(', or ')}`]),
    ...manifestChanges,
    ...(otherPaths.length === 0 ? [] : [`puts back ${otherPaths.join(', ')}`]),
    ...describeManifestFolderChange(remains),
    ...(kubelet.works || kubelet.acceptsConfig ? [] : ['the kubelet rejects its config.yaml, and gets a new one']),
    ...(kubelet.rejectedFlags.length === 0
      ? []
      : [`the kubelet loses the flags that it rejects: ${kubelet.rejectedFlags.join(', ')}`]),
  ];
}

function describeManifestFolderChange({ files, kubelet }: Remains): string[] {
  const configured = parseDocument(String(files.get(configPath) ?? '')).get('staticPodPath');
  const folder = kubelet.flags['pod-manifest-path'] ?? configured;
  if (kubelet.works || typeof folder !== 'string' || posix.resolve('/', folder) === manifestFolder) return [];
  return [`the kubelet's staticPodPath becomes ${manifestFolder}, so any static pods in ${folder} stop`];
}

/** What the cluster loses besides data, as phrases that follow "Loses:". */
export function configurationLosses(keys: SharedKeys, nodes: readonly NodeConfiguration[]): string[] {
  const droppedFlags = kubeadmComponents.flatMap((component) => {
    const flags = new Set(nodes.flatMap(({ components }) => components[component].droppedFlags));
    return flags.size === 0 ? [] : `${component}'s ${[...flags].map((flag) => `--${flag}`).join(', ')}`;
  });
  return [
    ...(keys.keepsCa ? [] : ["the cluster's CA, so every worker and every kubeconfig needs new credentials"]),
    ...(keys.keepsTokenKey ? [] : ['the key that signs tokens, so the pods that call the API server are recreated']),
    ...droppedFlags,
  ];
}
