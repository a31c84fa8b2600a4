/** What a rebuild does with the lost machines' settings, taken from the code that writes the files. Pure. */
import { isIP } from 'node:net';
import { posix } from 'node:path';
import { parseBundledPod } from '../../../core/bundle/bundled-pod.ts';
import { findBundledSystemdUnit } from '../../../core/bundle/contents.ts';
import { findStaticPodManifest } from '../../../core/bundle/lacks.ts';
import { refusalFailure, type Failure } from '../../../core/failure.ts';
import { findFlags, findSettings } from '../../../core/files/settings.ts';
import { filesForMachine, listBundledStaticPods } from './files-for.ts';
import { findHandEdits } from './hand-edits.ts';
import { storedClusterConfiguration, storedKubeletConfiguration } from './kubeadm-configuration.ts';
import { MachineSettings, type SettingChange } from './machine-settings.ts';
import { listLostNodes } from './successors.ts';
import type { RebuildTarget } from './target.ts';

export interface SettingsPlan {
  /** One entry for each value, with its replacements on all machines. */
  readonly changes: readonly (Pick<SettingChange, 'action' | 'what'> & {
    readonly to: readonly string[];
    readonly where: readonly string[];
  })[];
  /** What the new manifests have, but kubeadm's configuration lacks. */
  readonly handEdits: readonly { readonly component: string; readonly edits: readonly string[] }[];
}

const actions = ['moved', 'set', 'dropped', 'kept'] as const;

export function planSettings(target: RebuildTarget): SettingsPlan {
  const { files, cluster, old, machines } = target;
  const stored = storedClusterConfiguration(target);
  const pods = listBundledStaticPods(files);
  // A manifest from a bundle or from --supply never went through admission.
  const mirrored = (cluster.staticPods ?? []).filter(({ manifest }) => pods.some(({ text }) => text === manifest));
  const podNames = pods
    .flatMap(({ text }) => findSettings(text))
    .flatMap(({ key, value }) => (key === 'name' ? value : []));
  const all: SettingChange[] = [
    ...machines.flatMap((machine) => filesForMachine(machine, target).changes),
    ...stored.changes,
    ...storedKubeletConfiguration(target).changes,
    ...nodeChanges(target),
    ...(cluster.staticPods ?? [])
      .filter(({ name }) => !name.startsWith('kubectl-etcd') && !podNames.includes(name))
      .map(({ name, node }) => ({ action: 'dropped', what: `static pod ${name}`, where: `Node ${node}` }) as const),
    ...mirrored.flatMap(({ name, admitted = [] }) =>
      admitted.map(
        (each) => ({ action: 'dropped', what: `${each}, added by admission`, where: `${name}.yaml` }) as const,
      ),
    ),
  ];
  const changes = actions.flatMap((action) =>
    [
      ...Map.groupBy(
        all.filter((each) => each.action === action),
        ({ what }) => what,
      ),
    ].map(([what, same]) => ({
      action,
      what,
      to: [...new Set(same.flatMap(({ to }) => to ?? []))],
      where: [...new Set(same.map(({ where }) => where))],
    })),
  );
  const [first] = machines;
  if (first === undefined || old.units.length > 0) return { changes, handEdits: [] };
  const settings = new MachineSettings(first, target);
  const handEdits = pods
    .filter(({ text }) => parseBundledPod(text) !== undefined)
    .map(({ path, name, text }) => ({
      component: name,
      edits: findHandEdits(
        { name, text: settings.adapt(path, text, name) },
        { configuration: stored.text, address: first.address },
      ),
    }));
  return { changes, handEdits: handEdits.filter(({ edits }) => edits.length > 0) };
}

const mostLabels = 8;

function nodeChanges(target: RebuildTarget): SettingChange[] {
  const lost = listLostNodes(target).flatMap(({ name, successor }) =>
    target.cluster.nodes.filter((node) => node.name === name).map((node) => ({ ...node, to: successor?.name })),
  );
  const marksOf = ({ labels, taints }: (typeof lost)[number]) =>
    [
      ...Object.entries(labels).map((label) => label.join('=')),
      ...taints.map(({ key, effect }) => `${key}:${effect}`),
    ].filter((mark) => !/^node(?:-role)?\.kubernetes\.io\/(?:control-plane|master|exclude-from)/.test(mark));
  const carried = lost.filter(({ to }) => to !== undefined).flatMap(marksOf);
  return lost.flatMap((node): SettingChange[] => {
    const { name, to, providerId, machineLabels = [] } = node;
    const about = (action: SettingChange['action'], marks: readonly string[]): SettingChange[] => {
      const more = marks.length > mostLabels ? ` and ${marks.length - mostLabels} more` : '';
      const what = `${marks.slice(0, mostLabels).join(', ')}${more}`;
      return marks.length === 0 ? [] : [{ action, what, where: `Node ${name}` }];
    };
    if (to === undefined)
      return about(
        'dropped',
        marksOf(node).filter((mark) => !carried.includes(mark)),
      );
    if (to === name && providerId === undefined) return about('kept', machineLabels);
    return [
      ...about('moved', marksOf(node)).map((change) => ({ ...change, to })),
      ...about('dropped', providerId === undefined ? [] : [`providerID ${providerId}`]),
      // In reverse, the zone comes before the long list of CPU features.
      ...about('dropped', machineLabels.toReversed()),
    ];
  });
}

/** The lines for the plan that the user confirms. */
export function settingsLines({ changes, handEdits }: SettingsPlan): string[] {
  const listed = (heading: string, lines: readonly string[]) =>
    lines.length === 0 ? [] : [`  ${heading}`, ...lines.map((line) => `    ${line}`)];
  return [
    ...listed(
      "The old machines' settings:",
      changes.map(({ action, what, to, where }) => {
        const places = where.map((path) => (/\/(?:config\.yaml|kubelet)$/.test(path) ? path : posix.basename(path)));
        return `${action.padEnd(8)} ${what}${to.length === 0 ? '' : ` to ${to.join(', ')}`} (${places.join(', ')})`;
      }),
    ),
    ...listed(
      'These edits are kept, but kubeadm upgrade and join drop them. Pass --patches, or add those that fit every node to kubeadm-config:',
      handEdits.map(({ component, edits }) => `${component}: ${edits.join(', ')}`),
    ),
  ];
}

/** Refuses machines to which the old address can't be moved. */
export function settingsRefusals({ files, old, machines }: RebuildTarget): Failure[] {
  const flag = 'service-cluster-ip-range';
  const ranges =
    findBundledSystemdUnit('kube-apiserver', files)?.flags[flag] ??
    findFlags(findStaticPodManifest('kube-apiserver', files) ?? '').get(flag);
  const family = isIP(ranges?.replace(/\/.*/, '') ?? '');
  return machines
    .filter(({ address }) => isIP(old.address) === family && family !== 0 && isIP(address) !== family)
    .map(({ name, address }) =>
      refusalFailure({
        reason: 'machine-not-ready',
        node: name,
        what: `${address} cannot replace the API server's address ${old.address}`,
        why: `the API server needs an address of the same family as its first Service range (${ranges})`,
        next: `give the machine an IPv${family} address`,
      }),
    );
}
