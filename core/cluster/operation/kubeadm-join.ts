/**
 * How kubeadm joins a reinstalled machine to the control plane, through a surviving node. An agent runs these commands,
 * and the plugin prints them for a user without SSH. Pure. See plugin/repairs/member/DESIGN.md.
 */
import { isIP, isIPv6 } from 'node:net';
import * as v from 'valibot';
import { absolutePath, shortText } from '../../base/protocol/values.ts';
import { hostOf } from '../../base/network/url.ts';
import { nodeCommand, restartKubeletCommand, withStartLimitReset } from '../../base/text/shell.ts';
import { commonMarks, type NodeMarks } from '../../data/kubernetes/node.ts';
import { mentionsAddress, moveHosts } from './address-moves.ts';
import { generatedFlagPattern, labelsAndTaints, nodeRegistration, portableKubeletValue } from './node-registration.ts';

const ipAddress = v.pipe(v.string(), v.ip());

/** What a control-plane node knows about joining another one. Contains no secrets. Plans of 0.4.0 lack the optional fields. */
export const joinTemplate = v.object({
  /** The surviving node's API server, at its own address. */
  server: v.pipe(v.string(), v.url()),
  /** The URL of kubeadm's `controlPlaneEndpoint`, which may be the lost node's. */
  endpoint: v.pipe(v.string(), v.url()),
  /** Kubernetes' minor version, such as 34. */
  minor: v.pipe(v.number(), v.safeInteger()),
  pki: absolutePath,
  dataDir: absolutePath,
  /** The shared keys, admin.conf, the control plane's manifests, and the files that those name. */
  files: v.array(absolutePath),
  /** The mounted folders that the kubelet doesn't create. */
  folders: v.array(absolutePath),
  /** The flags that were added to etcd's manifest or changed there, but not in kubeadm's configuration. */
  etcdFlags: v.array(v.string()),
  /** Absent if kubeadm's own image must be used. */
  etcdImage: v.optional(v.string()),
  /** Set if kubeadm adds a member as a voter, instead of as a learner. */
  addsVoter: v.optional(v.boolean()),
  /** The surviving node's own IP addresses, and the flags of its kubelet. */
  addresses: v.optional(v.array(ipAddress)),
  kubeletFlags: v.optional(v.record(v.string(), v.string())),
  /** The socket of its container runtime. */
  socket: v.optional(absolutePath),
  /** The labels and taints of the control plane's Nodes, by name. */
  marks: v.optional(v.record(v.string(), labelsAndTaints)),
  /** The manifests of other static pods, which are not copied. */
  otherManifests: v.array(absolutePath),
});
export type JoinTemplate = v.InferOutput<typeof joinTemplate>;

/** The template's files. They include private keys, so they are never shown or logged. */
export const joinFilesReply = v.object({
  files: v.array(v.object({ path: absolutePath, mode: v.number(), base64: v.string() })),
});
export type JoinFilesReply = v.InferOutput<typeof joinFilesReply>;

/** Copies the template's files from another node, deletes the old Node, and lets kubeadm join this machine. */
export const kubeadmJoinStep = v.object({
  kind: v.literal('kubeadm-join'),
  from: shortText,
  template: joinTemplate,
  /** The name of the Node and of its member. */
  name: shortText,
  address: ipAddress,
  /** All of the machine's addresses, such as its address in the other IP family. */
  addresses: v.optional(v.array(ipAddress)),
  /** The client URL and database size of the member on `from`. */
  member: v.object({ url: v.string(), sizeBytes: v.number() }),
});
export type KubeadmJoin = v.InferOutput<typeof kubeadmJoinStep>;

export const adminConf = '/etc/kubernetes/admin.conf';
/** Holds the token and a copy of admin.conf. It is in memory, so a power cut removes it too. */
export const joinFolder = '/run/kubectl-etcd-join';
const [discoveryFile, tokenFile, configFile] = ['discovery.conf', 'token', 'join.json'].map(
  (name) => `${joinFolder}/${name}`,
) as [string, string, string];

const tokenPlaceholder = 'THE TOKEN';

export const controlPlaneManifests: readonly string[] = ['apiserver', 'controller-manager', 'scheduler'].map(
  (name) => `/etc/kubernetes/manifests/kube-${name}.yaml`,
);

export function urlAt(address: string, port: string): string {
  return `https://${isIPv6(address) ? `[${address}]` : address}:${port}`;
}

/** kubeadm waits two minutes for the new member by default. This adds the time to copy the data at 2 MB/s. */
export function catchUpSeconds({ member }: KubeadmJoin): number {
  return 120 + Math.round(member.sizeBytes / 2e6);
}

/** The address among `own` that is most like another machine's, and so is probably on the same network. */
export function mostSimilarAddress(own: readonly string[], other: string): string | undefined {
  const likeness = (address: string) => `${address} `.split('').findIndex((letter, index) => letter !== other[index]);
  return own.toSorted((a, b) => likeness(b) - likeness(a))[0];
}

/** Replaces the surviving node's name and addresses in a flag. Null if the new machine has no such address. */
function moveToNewNode(name: string, value: string, join: KubeadmJoin): string | null {
  const { from, address, addresses = [], template } = join;
  const survivorAddress = hostOf(template.server);
  const namedAddresses = value
    .split(',')
    .filter((item) => name === 'node-ip' && isIP(item) > 0 && !/^[0.:]+$/.test(item));
  const counterparts = [survivorAddress, ...(template.addresses ?? []), ...namedAddresses].map((host) => {
    const candidates = addresses.filter((own) => isIP(own) === isIP(host) && own !== host);
    return { from: host, to: host === survivorAddress ? address : mostSimilarAddress(candidates, host) };
  });
  const moves = [{ from, to: join.name }, ...counterparts.flatMap(({ from, to }) => (to ? { from, to } : []))];
  const items = value
    .split(',')
    .filter((item) => counterparts.every(({ from, to }) => to !== undefined || !mentionsAddress(item, from)));
  const setting = { name, key: name.replaceAll('-', ''), form: 'flag', value: items.join() } as const;
  return items.length === 0 ? null : moveHosts(setting, moves);
}

/**
 * The surviving kubelet's flags, adapted to the new machine.
 * @returns also the flags that were dropped, wholly or in part, because they describe only the surviving machine.
 */
export function joiningKubeletFlags(join: KubeadmJoin): { flags: Map<string, string>; dropped: string[] } {
  const [flags, dropped] = [new Map<string, string>(), new Array<string>()];
  for (const [name, value] of Object.entries(join.template.kubeletFlags ?? {})) {
    // The kubelet's unit names the files that kubeadm writes.
    if (/^(?:config|(?:bootstrap-)?kubeconfig)$/.test(name) || generatedFlagPattern.test(name)) continue;
    const portableValue = value.includes('$') ? null : portableKubeletValue({ key: name.replaceAll('-', ''), value });
    const newValue = portableValue && moveToNewNode(name, portableValue, join);
    if (newValue !== null) flags.set(name, newValue);
    if (newValue?.split(',').length !== value.split(',').length) dropped.push(`--${name}=${value}`);
  }
  return { flags, dropped };
}

/** The files and folders that the kubelet's flags name, and that neither the join nor the kubelet creates. */
export function pathsForKubelet(join: KubeadmJoin): string[] {
  return [...joiningKubeletFlags(join).flags]
    .filter(([name]) => /(?:config|config-dir|bin-dir|resolv-conf|(?:ca|cert|key)-file)$/.test(name))
    .flatMap(([, path]) => (path.startsWith('/') && !join.template.files.includes(path) ? path : []));
}

/** The old Node's labels and taints if it still exists, and otherwise those that the other nodes share. */
export function joiningMarks({ name, template: { marks = {} } }: KubeadmJoin): NodeMarks | undefined {
  const nodes = Object.entries(marks);
  const ownNodes = nodes.filter(([node]) => node === name);
  return nodes.length === 0 ? undefined : commonMarks((ownNodes.length > 0 ? ownNodes : nodes).map(([, its]) => its));
}

export interface JoinCommand {
  readonly note: string;
  readonly run: string;
}

/**
 * The commands to run on the new machine, once it has the template's files. They can be repeated.
 * @param isContinued whether an earlier attempt has got as far as a voting member.
 */
export function kubeadmJoinCommands(join: KubeadmJoin, isContinued = false): JoinCommand[] {
  const { from, address, template } = join;
  const { server, endpoint, folders, minor } = template;
  // Only these settings name the node itself. Others, such as the tokens' issuer, must be equal on all nodes.
  const moveAddress = String.raw`/-address|host:|--etcd-servers=[^,]*$/s/\b${hostOf(server).replaceAll('.', String.raw`\.`)}\b/${address}/`;
  const etcdPatch = etcdPatchOf(join);
  const patchFlags = etcdPatch.length > 0 && minor >= 19 && minor < 22 ? [`--experimental-patches=${joinFolder}`] : [];
  // A kubelet's flag may contain a percent sign.
  const configFormat = JSON.stringify(joinConfiguration(join))
    .replace(/[%\\]/g, '$&$&')
    .replace(tokenPlaceholder, '%s');
  const skippedPhases = [...(isContinued ? ['preflight'] : []), 'control-plane-prepare/control-plane'];
  const chain = (...commands: (string | false)[]) => commands.filter(Boolean).join(' && ');
  return [
    {
      note: `give the manifests this machine's address, and point kubeadm to ${from}`,
      run: chain(
        nodeCommand`mkdir -p -m 700 ${[joinFolder, ...folders]}`,
        nodeCommand`sed -i -E ${moveAddress} ${controlPlaneManifests}`,
        nodeCommand`sed -i ${`s|server: .*|server: ${server}|`} ${adminConf}`,
        nodeCommand`cp ${adminConf} ${discoveryFile}`,
        // kubeadm only starts it. Once the member votes, it must come back after a reboot.
        'systemctl enable --quiet kubelet',
      ),
    },
    {
      note: "create a token, and kubeadm's configuration",
      run: chain(
        nodeCommand`kubeadm token create --kubeconfig ${discoveryFile} --ttl 2h > ${tokenFile}`,
        nodeCommand`printf ${configFormat} "$(cat ${tokenFile})" > ${configFile}`,
        etcdPatch.length > 0 && nodeCommand`printf %s ${JSON.stringify(etcdPatch)} > ${`${joinFolder}/etcd+json.json`}`,
      ),
    },
    {
      note: 'let kubeadm join the machine',
      run: withStartLimitReset(
        'kubelet',
        nodeCommand`kubeadm join ${['--config', configFile, ...patchFlags]} --skip-phases=${skippedPhases.join()} --ignore-preflight-errors=${ignoredChecks(template).join()}`,
      ),
    },
    {
      note: "give the node its own admin.conf, with the cluster's address",
      run: chain(
        nodeCommand`rm ${adminConf}`,
        nodeCommand`kubeadm join phase control-plane-prepare kubeconfig --config ${configFile}`,
        // Later kubelets use their own node's API server.
        minor < 33 && nodeCommand`sed -i ${`s|server: .*|server: ${endpoint}|`} /etc/kubernetes/kubelet.conf`,
        minor < 33 && `(${restartKubeletCommand()})`,
      ),
    },
  ];
}

/** Comes last, whether or not the join has succeeded. */
export const deleteTokenCommand: JoinCommand = {
  note: 'delete the token',
  run: nodeCommand`kubeadm token delete --kubeconfig ${discoveryFile} "$(cut -d . -f 1 ${tokenFile})"; rm -r ${joinFolder}`,
};

/**
 * The preflight checks that must not stop the join. The manifests are there on purpose, and a data disk has a
 * lost+found. The kubelet pulls the images that the manifests name. The rest is advice on the choice of machine.
 */
function ignoredChecks({ dataDir }: JoinTemplate): string[] {
  const pathChecks = [
    ...['/etc/kubernetes/manifests', dataDir].map((path) => `DirAvailable-${path}`),
    ...controlPlaneManifests.map((path) => `FileAvailable-${path}`),
  ];
  return [...pathChecks.map((check) => check.replaceAll('/', '-')), 'ImagePull', 'NumCPU', 'Mem', 'SystemVerification'];
}

/** kubeadm must write etcd's manifest, so the surviving member's image and flags go in as a patch. The last flag wins. */
function etcdPatchOf(join: KubeadmJoin): object[] {
  const { etcdFlags, etcdImage } = join.template;
  const flags = etcdFlags.map((flag) => {
    const [, urls] = /^--listen-metrics-urls=(.*)/.exec(flag) ?? [];
    return urls === undefined
      ? flag
      : `--listen-metrics-urls=${moveToNewNode('listen-metrics-urls', urls, join) ?? ''}`;
  });
  return [
    ...(etcdImage === undefined ? [] : [{ op: 'replace', path: '/spec/containers/0/image', value: etcdImage }]),
    ...flags.map((value) => ({ op: 'add', path: '/spec/containers/0/command/-', value })),
  ];
}

/** Token discovery would go on to the address in cluster-info, so kubeadm gets a file. */
function joinConfiguration(join: KubeadmJoin): object {
  const { name, address, template } = join;
  const { minor, server, socket } = template;
  const version = 2 + Number(minor >= 22) + Number(minor >= 31);
  const apiVersion = `kubeadm.k8s.io/v1beta${version}`;
  const registration = { name, socket, flags: joiningKubeletFlags(join).flags, taints: joiningMarks(join)?.taints };
  const timeouts = {
    etcdAPICall: `${catchUpSeconds(join)}s`,
    // This becomes the limit of etcd's startup probe, which fails while the member copies the data.
    controlPlaneComponentHealthCheck: `${120 + catchUpSeconds(join)}s`,
  };
  return {
    apiVersion,
    kind: 'JoinConfiguration',
    discovery: { file: { kubeConfigPath: discoveryFile }, tlsBootstrapToken: tokenPlaceholder },
    nodeRegistration: nodeRegistration(registration, apiVersion),
    controlPlane: { localAPIEndpoint: { advertiseAddress: address, bindPort: Number(new URL(server).port || 443) } },
    ...(etcdPatchOf(join).length > 0 && version > 2 && { patches: { directory: joinFolder } }),
    ...(version === 4 && { timeouts }),
  };
}
