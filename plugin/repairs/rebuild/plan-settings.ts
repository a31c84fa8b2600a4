/** What a rebuild does with the lost machines' settings, taken from the code that writes the files. Pure. */
import { isIP } from 'node:net';
import { posix } from 'node:path';
import * as v from 'valibot';
import { parseBundledPod } from '../../../core/bundle/bundled-pod.ts';
import { findBundledSystemdUnit } from '../../../core/bundle/contents.ts';
import { findStaticPodManifest } from '../../../core/bundle/lacks.ts';
import { refusalFailure, type Failure } from '../../../core/failure.ts';
import { parseBoundedYaml } from '../../../core/files/bounded-yaml.ts';
import { findFlags, findSettings } from '../../../core/files/settings.ts';
import { getStringAtPath, getValueAtPath } from '../../../core/kubernetes/fields.ts';
import { filesForMachine, listBundledStaticPods } from './files-for.ts';
import { storedClusterConfiguration, storedKubeletConfiguration, kubeadmSections } from './kubeadm-configuration.ts';
import { MachineSettings, type SettingChange } from './machine-settings.ts';
import { bracketIfIpv6 } from './old-node.ts';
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

// Finds the parts of a manifest that kubeadm would not write again at the next upgrade, or for a node that joins. Pure.

const list = <Item extends v.GenericSchema>(item: Item) => v.nullish(v.array(item), []);
const named = list(v.object({ name: v.string(), value: v.nullish(v.string(), '') }));
const amounts = v.nullish(v.record(v.string(), v.unknown()), {});
const section = v.object({
  extraArgs: v.union([
    named,
    v.pipe(
      v.record(v.string(), v.string()),
      v.transform((all) => Object.entries(all).map(([name, value]) => ({ name, value }))),
    ),
  ]),
  extraEnvs: named,
  extraVolumes: list(v.object({ hostPath: v.string() })),
});
const pod = v.object({
  spec: v.object({
    containers: v.array(
      v.object({
        name: v.string(),
        command: list(v.string()),
        args: list(v.string()),
        env: named,
        resources: v.nullish(v.object({ limits: amounts, requests: amounts }), {}),
      }),
    ),
    volumes: list(v.object({ hostPath: v.nullish(v.object({ path: v.string() })) })),
  }),
});

/** Flags that some version of kubeadm derives from the node or the configuration, and that the restore sets. */
const derivedFlag = new RegExp(
  `^(?:${[
    'name|initial-cluster(?:-state|-token)?|advertise-address|(?:(?:in)?secure-)?port',
    '(?:peer-)?(?:cert-file|key-file|trusted-ca-file|client-cert-auth)|etcd-(?:ca|cert|key)file',
    '(?:client-ca|root-ca|tls-cert|tls-private-key|(?:proxy-client|cluster-signing)-(?:cert|key))-file',
    'service-account-(?:signing-|private-)?key-file|kubelet-client-(?:certificate|key)|requestheader-.*',
    '(?:authentication-|authorization-)?kubeconfig|cluster-name',
  ].join('|')})$`,
);
const ofKubeadmVolume =
  /^\/(?:etc\/(?:ssl\/certs|pki(?:\/.*)?|ca-certificates|kubernetes\/(?:controller-manager|scheduler)\.conf)|usr\/(?:local\/)?share\/ca-certificates|usr\/libexec\/kubernetes\/kubelet-plugins\/volume\/exec)$/;
const defaultRequests: Readonly<Record<string, readonly unknown[]>> = {
  cpu: ['100m', '200m', '250m'],
  memory: ['100Mi'],
  'ephemeral-storage': ['100Mi'],
};

/**
 * Names flags, volumes, variables, resources and containers. Values are left out, because they may be secret.
 * @param address the address that the node's API server advertises.
 */
export function findHandEdits(
  { name: component, text }: { readonly name: string; readonly text: string },
  { configuration, address }: { readonly configuration: string; readonly address: string },
): string[] {
  const path = kubeadmSections[component];
  if (path === undefined) return [];
  const cluster = parseBoundedYaml(configuration);
  const stored = v.safeParse(section, {
    extraArgs: [],
    ...v.parse(v.fallback(amounts, {}), getValueAtPath(cluster, path)),
  });
  const read = v.safeParse(pod, parseBoundedYaml(text));
  if (!stored.success || !read.success) return [];
  const { extraArgs, extraEnvs, extraVolumes } = stored.output;
  const { containers, volumes } = read.output.spec;
  const own = containers.find(({ name }) => name === component);
  if (own === undefined) return [];

  const defaults = defaultFlags(cluster, address);
  const flags = [...own.command, ...own.args].flatMap((word) => {
    const [, name, value = 'true'] = /^--([^=]+)(?:=(.*))?$/s.exec(word) ?? [];
    return name === undefined ? [] : { name, value };
  });
  const edited = flags.filter(({ name, value }) => {
    const extra = extraArgs.filter((each) => each.name === name);
    if (extra.length > 0) return !extra.some((each) => each.value === value);
    return !derivedFlag.test(name) && defaults[name] !== value.replace('[::1]', '127.0.0.1');
  });
  const removed = extraArgs.filter(({ name }) => !flags.some((each) => each.name === name));
  const pki = getStringAtPath(cluster, 'certificatesDir') ?? '/etc/kubernetes/pki';
  const mounted = [
    pki,
    `${pki}/etcd`,
    defaults['data-dir'],
    ...extraVolumes.map(({ hostPath }) => hostPath),
    ...extraArgs.filter(({ name }) => name === 'flex-volume-plugin-dir').map(({ value }) => value),
  ];
  const { limits, requests } = own.resources;
  const hasOwnResources =
    Object.keys(limits).length > 0 ||
    Object.entries(requests).some(([name, amount]) => defaultRequests[name]?.includes(amount) !== true);
  return [
    ...new Set([...edited, ...removed].map(({ name }) => `--${name}`)),
    ...volumes
      .flatMap(({ hostPath }) => hostPath?.path ?? [])
      .filter((each) => !mounted.includes(each) && !ofKubeadmVolume.test(each))
      .map((each) => `volume ${each}`),
    // kubeadm passes on its own proxy variables.
    ...own.env
      .filter(({ name }) => !/_proxy$/i.test(name) && !extraEnvs.some((each) => each.name === name))
      .map(({ name }) => `variable ${name}`),
    ...(/\b(?:runAs\w+|capabilities|readOnlyRootFilesystem|seLinuxOptions)"?:/.test(text) ? ['security context'] : []),
    ...(hasOwnResources ? ['resources'] : []),
    ...containers.filter((each) => each !== own).map(({ name }) => `container ${name}`),
  ];
}

/** The values that kubeadm gives the flags that owners change (cmd/kubeadm/app/phases/controlplane and etcd). */
function defaultFlags(cluster: unknown, address: string): Readonly<Record<string, string | undefined>> {
  const host = bracketIfIpv6(address);
  const networking = (name: string) => getStringAtPath(cluster, 'networking', name);
  return {
    'advertise-client-urls': `https://${host}:2379`,
    'allocate-node-cidrs': networking('podSubnet') && 'true',
    'allow-privileged': 'true',
    'authorization-mode': 'Node,RBAC',
    'bind-address': '127.0.0.1',
    'cluster-cidr': networking('podSubnet'),
    controllers: '*,bootstrapsigner,tokencleaner',
    'data-dir': getStringAtPath(cluster, 'etcd', 'local', 'dataDir') ?? '/var/lib/etcd',
    'enable-admission-plugins': 'NodeRestriction',
    'enable-bootstrap-token-auth': 'true',
    'etcd-servers': 'https://127.0.0.1:2379',
    'experimental-initial-corrupt-check': 'true',
    'experimental-watch-progress-notify-interval': '5s',
    'feature-gates': 'InitialCorruptCheck=true',
    'initial-advertise-peer-urls': `https://${host}:2380`,
    'kubelet-preferred-address-types': 'InternalIP,ExternalIP,Hostname',
    'leader-elect': 'true',
    'listen-client-urls': `https://127.0.0.1:2379,https://${host}:2379`,
    'listen-metrics-urls': 'http://127.0.0.1:2381',
    'listen-peer-urls': `https://${host}:2380`,
    'node-cidr-mask-size': '24',
    'service-account-issuer': `https://kubernetes.default.svc.${networking('dnsDomain') ?? 'cluster.local'}`,
    'service-cluster-ip-range': networking('serviceSubnet') ?? '10.96.0.0/12',
    'snapshot-count': '10000',
    'use-service-account-credentials': 'true',
    'watch-progress-notify-interval': '5s',
  };
}
