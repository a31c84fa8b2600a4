/** Collects what is left of this node's control-plane configuration, however broken it is. Changes nothing. */
import { hostname } from 'node:os';
import { posix } from 'node:path';
import { advise, catchFailure, Failure, refusalFailure } from '../../core/base/errors/failure.ts';
import { memoryMountOf, parseMounts } from '../../core/base/files/mount-table.ts';
import {
  encodeFiles,
  type FileContents,
  kubeadmComponents,
  type RemainsReply,
} from '../../core/base/protocol/in-place.ts';
import { parseFlagsToMap } from '../config-files/flags.ts';
import { containersOf, findContainerByProgram, parseManifest, type Pod } from '../config-files/static-manifest.ts';
import type { HostWithCommandRunner } from '../control-plane/component-state.ts';
import { listContainerConfigFiles, walkConfigurationFiles } from '../control-plane/configuration-files.ts';
import { KnownGoodConfigStore } from '../control-plane/known-good-store.ts';
import { findWorkloadStopBlockers } from '../control/stop-blockers.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { listMachineAddresses } from '../host/own-addresses.ts';
import { pidsOfUnit, readProcessStartTime } from '../host/proc.ts';
import { backupLocations } from '../inspect/found-backups/locations.ts';
import { createWritableCheck } from '../inspect/found-backups/node-files.ts';
import { searchLocationsForBackups } from '../inspect/found-backups/search.ts';
import { findCgroupMismatch } from '../runtime/cgroup-drivers.ts';
import { defaultManifestFolder, readManifests } from '../runtime/manifest-directory.ts';
import { findSystemdUnitFile, readSystemdService } from '../runtime/service.ts';
import { findRuntimeSocket, isSocketListening } from '../runtime/socket.ts';

export interface InPlaceHost extends HostWithCommandRunner {
  readonly stateDirectory: string;
}

const dropInFolder = '/etc/systemd/system/kubelet.service.d';
const pkiFolder = '/etc/kubernetes/pki';
/** The folders whose files are collected, without their subfolders. */
const flatFolders = [
  '/etc/kubernetes',
  defaultManifestFolder,
  '/var/lib/kubelet',
  '/var/lib/kubelet/pki',
  dropInFolder,
];
const kubeletEnvironmentFiles = ['/etc/default/kubelet', '/etc/sysconfig/kubelet'];
/** A kubelet that can't work exits within seconds, and systemd starts it again. */
const minKubeletUptimeMs = 20_000;

/**
 * @param earlierManifests more manifests whose files to collect.
 * @throws {Failure} `machine-not-ready` if the node has no kubelet to start; `runtime-not-found`.
 */
export async function findRemains(earlierManifests: readonly string[], host: InPlaceHost): Promise<RemainsReply> {
  const { root, node } = host;
  if (!root.isOwn) {
    throw notReady(node, 'its agent runs in a pod, which a rebuild would stop', 'name the node in --ssh');
  }
  const { pods = [] } = (await readManifests(root, defaultManifestFolder)) ?? {};
  const earlierPods = earlierManifests.flatMap((text) => parseManifest(Buffer.from(text), 'a mirror pod') ?? []);
  const files = await readFiles(await listPaths([...pods.map(({ pod }) => pod), ...earlierPods], host), root);
  const manifests = [...files.keys()].flatMap((path) => {
    if (posix.dirname(path) !== defaultManifestFolder || posix.basename(path).startsWith('.')) return [];
    const component = componentOf(path, pods.find(({ file }) => file === path)?.pod, node);
    return component === undefined ? [] : { path, component };
  });
  const mountinfo = (await root.readTextIfExists('/proc/1/mountinfo')) ?? '';
  const memoryMounts = parseMounts(mountinfo).filter(({ point }) => memoryMountOf(point, mountinfo) === point);
  const swaps = (await root.readTextIfExists('/proc/swaps')) ?? '';
  return {
    files: encodeFiles(files),
    lastWorking: encodeFiles(await readLastWorking(host)),
    keyCopies: encodeFiles(await findKeyCopies(root)),
    manifests,
    addresses: listMachineAddresses().map(({ address, cidr }) => ({ address, cidr })),
    hostName: hostname().toLowerCase(),
    volatileFolders: ['/tmp', ...memoryMounts.map(({ point }) => point)],
    hasSwap: swaps.trim().includes('\n'),
    runtimeSocket: await findAnsweringRuntime(root),
    kubelet: await inspectKubelet(host),
  };
}

async function listPaths(pods: readonly Pod[], { root, node }: InPlaceHost): Promise<Set<string>> {
  const paths = new Set(kubeletEnvironmentFiles);
  for (const folder of flatFolders) {
    for (const name of (await root.namesIn(folder).catch(() => undefined)) ?? []) paths.add(posix.join(folder, name));
  }
  await walkConfigurationFiles(root, pkiFolder, { paths, onOmitted: () => undefined, depth: 0 });
  for (const container of pods.flatMap((pod) => containersOf(pod, node))) {
    for (const path of await listContainerConfigFiles(container, root, { withFolders: true })) paths.add(path);
    // No flag names the key of etcd's CA, which is next to the certificate.
    const caFile = parseFlagsToMap(container.argv.slice(1)).get('peer-trusted-ca-file');
    if (caFile !== undefined) paths.add(caFile.replace(/\.crt$/, '.key'));
  }
  return paths;
}

/** Skips folders, and files that are missing, unreadable or over 1 MiB. */
async function readFiles(paths: Iterable<string>, root: HostFilesystem): Promise<FileContents> {
  const files = new Map<string, Buffer>();
  for (const path of paths) {
    const bytes = await catchFailure(root.readFile(path));
    if (!(bytes instanceof Failure)) files.set(path, bytes);
  }
  return files;
}

/** A second etcd, such as one for events, has another pod name and is left alone. */
function componentOf(path: string, pod: Pod | undefined, node: string) {
  return kubeadmComponents.find(
    (component) =>
      posix.basename(path) === `${component}.yaml` ||
      (pod === undefined
        ? posix.basename(path).startsWith(`${component}.`)
        : pod.metadata.name === component || (component !== 'etcd' && findContainerByProgram(pod, component, node))),
  );
}

async function readLastWorking({ stateDirectory }: InPlaceHost): Promise<FileContents> {
  const files = new Map<string, Buffer>();
  for (const component of [...kubeadmComponents, 'kubelet']) {
    const store = new KnownGoodConfigStore(stateDirectory, component);
    for (const { path, content } of (await store.newest())?.files ?? []) {
      const bytes = content && (await store.read(content.sha256));
      if (bytes !== undefined) files.set(path, bytes);
    }
  }
  return files;
}

/** Finds the copies of the PKI that people have made or moved. Ignores those that another user could have planted. */
async function findKeyCopies(root: HostFilesystem): Promise<FileContents> {
  const folderFilter = (name: string) => /kube|pki|k8s/i.test(name);
  const locations = [
    ...['/etc', '/root', '/opt', '/tmp', '/'].map((folder) => ({ folder, depth: 4, folderFilter })),
    ...backupLocations(undefined, 'everywhere'),
  ];
  const isCandidate = (path: string) => /\/(?:(?:front-proxy-)?ca\.(?:crt|key)|sa\.(?:key|pub))$/.test(path);
  const { candidates } = await searchLocationsForBackups(locations, { root, ownMember: undefined, isCandidate });
  const isWritableByOthers = createWritableCheck(new Set([0]), root);
  const paths: string[] = [];
  for (const { kind, path } of candidates) {
    if (kind === 'file' && !(await isWritableByOthers(path))) paths.push(path);
  }
  return await readFiles(paths, root);
}

/** The kubelet's own setting may be what is broken. */
async function findAnsweringRuntime(root: HostFilesystem): Promise<string> {
  const configured = await findRuntimeSocket(root);
  for (const socket of [configured, '/run/containerd/containerd.sock', '/run/crio/crio.sock']) {
    if (await isSocketListening(socket)) return socket;
  }
  return configured;
}

/** The kubelet validates its configuration, and then gives up on a missing CA or kubeconfig before it has changed anything. */
const configCheck = `folder=$(mktemp -d); trap 'rm -rf "$folder"' EXIT
timeout 20 unshare --net "$1" --config /var/lib/kubelet/config.yaml --kubeconfig "$folder/absent" \\
  --cert-dir "$folder" --root-dir "$folder" 2>&1 | grep -Eq 'absent: no such file|unable to load client CA'`;

async function inspectKubelet(host: InPlaceHost): Promise<RemainsReply['kubelet']> {
  const { root, node, run } = host;
  const unitState = await run(['systemctl', 'show', '--property=LoadState,ActiveState', 'kubelet.service']);
  if (unitState.includes('LoadState=masked')) {
    throw notReady(
      node,
      'kubelet.service is masked',
      advise`unless it is meant to stay down: $ systemctl unmask kubelet`,
    );
  }
  const unitFile = await findSystemdUnitFile(root, 'kubelet.service');
  const service = unitFile === undefined ? undefined : await catchFailure(readSystemdService(unitFile, host));
  const [configuredProgram = '', ...words] = service instanceof Failure ? [] : (service?.argv ?? []);
  const script = '"$1" --version >/dev/null 2>&1 && echo "$1" || command -v kubelet';
  const program = (await run(['sh', '-c', script, 'sh', configuredProgram]).catch(() => '')).trim();
  if (unitFile === undefined || !program.startsWith('/')) {
    throw notReady(node, 'it has no kubelet, or no kubelet.service', "install the kubelet of the cluster's version");
  }
  const flags = parseFlagsToMap(words);
  const works = await doesKubeletWork(host);
  const rejectedFlags: string[] = [];
  // The kubelet parses its flags before it prints its version.
  for (const [flag, value] of works ? [] : flags) {
    await run([program, `--${flag}=${value}`, '--version']).catch(() => rejectedFlags.push(flag));
  }
  const acceptsConfig =
    works ||
    (await run(['sh', '-c', configCheck, 'sh', program]).then(
      () => true,
      () => false,
    ));
  const isActive = /ActiveState=activ/.test(unitState);
  return { works, acceptsConfig, isActive, program, flags: Object.fromEntries(flags), rejectedFlags };
}

async function doesKubeletWork(host: InPlaceHost): Promise<boolean> {
  const { root, node } = host;
  const [pid] = await pidsOfUnit('kubelet.service', root);
  const start = pid === undefined ? undefined : await readProcessStartTime(root, pid);
  if (start === undefined || Date.now() - Date.parse(start.startedAt) < minKubeletUptimeMs) return false;
  // A running kubelet says nothing about files that were changed after it read them.
  const dropIns = ((await root.namesIn(dropInFolder)) ?? []).map((name) => `${dropInFolder}/${name}`);
  const settingFiles = [
    '/var/lib/kubelet/config.yaml',
    '/var/lib/kubelet/kubeadm-flags.env',
    ...kubeletEnvironmentFiles,
  ];
  for (const path of [...settingFiles, ...dropIns]) {
    const { ctimeMs = path.endsWith('.yaml') ? Infinity : 0 } = (await root.stat(path).catch(() => undefined)) ?? {};
    if (ctimeMs > Date.parse(start.startedAt) + 1_000) return false;
  }
  const file = `${defaultManifestFolder}/etcd.yaml`;
  const pod = {
    component: 'etcd',
    container: 'etcd',
    namespace: 'kube-system',
    pod: `etcd-${node}`,
    file,
    aside: file,
  };
  const blockers = await findWorkloadStopBlockers([{ by: 'static-pod', ...pod }], host);
  return blockers.length === 0 && (await catchFailure(findCgroupMismatch(host, false))) === undefined;
}

function notReady(node: string, why: string, next: Failure['advice']): Failure {
  return refusalFailure({ reason: 'machine-not-ready', what: 'this node cannot run a control plane', node, why, next });
}
