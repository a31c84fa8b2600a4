/** Finds the parts of the control plane that run as systemd units, and the files that they read. */
import { posix } from 'node:path';
import type { BundledSystemdUnit } from '../../core/bundle/contents.ts';
import { listAdmissionConfigPaths, filePathsInFlagValue } from '../../core/bundle/other-files.ts';
import { systemdNoStartDropIn } from '../../core/operation/workload.ts';
import { findFlags } from '../config-files/flags.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { findSystemdUnitFile, readSystemdService } from '../runtime/service.ts';
import { readEtcdUnit } from '../setups/etcd-unit.ts';
import { findSystemdEtcds } from '../setups/systemd.ts';

export interface CollectedSystemdUnit {
  readonly unit: BundledSystemdUnit;
  /**
   * The files that the unit's options refer to, and the certificates and keys next to those files. Some may not exist.
   */
  readonly reads: readonly string[];
  /** The folders of admission rules that the unit reads. */
  readonly ruleFolders: readonly string[];
  /** The folders that must exist when the unit starts. */
  readonly folders: readonly string[];
}

const controlPlane = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];
const ofNode = ['kubelet', 'kube-proxy'];

/**
 * Finds the control plane's systemd units. Returns nothing if the whole control plane runs as static pods. Otherwise
 * the kubelet and kube-proxy are included, since their units are likely to be handwritten too.
 * @param pods the names of the static pods, which take precedence over leftover units.
 */
export async function collectControlPlaneUnits(
  host: HostNode,
  pods: readonly string[],
): Promise<readonly CollectedSystemdUnit[]> {
  const read = async (component: string, name = `${component}.service`) =>
    // Skip an unreadable unit. The bundle is then reported as incomplete.
    pods.includes(component) ? [] : await readUnit(component, name, host).catch(() => []);
  const etcds = pods.includes('etcd') ? [] : await findSystemdEtcds(host).catch(() => []);
  const etcd = etcds.find(({ isRunning }) => isRunning) ?? etcds.find(({ isIdle }) => !isIdle);
  const found = [
    ...(etcd === undefined ? [] : await read('etcd', `${etcd.name}.service`)),
    ...(await Promise.all(controlPlane.map((each) => read(each)))).flat(),
  ];
  return found.length === 0 ? [] : [...found, ...(await Promise.all(ofNode.map((each) => read(each)))).flat()];
}

async function readUnit(component: string, name: string, host: HostNode): Promise<CollectedSystemdUnit[]> {
  const { root } = host;
  const file = await findSystemdUnitFile(root, name);
  const service = file === undefined ? undefined : await readSystemdService(file, { ...host, name });
  if (file === undefined || service?.program === undefined) return [];
  const etcd = component === 'etcd' ? await readEtcdUnit({ ...host, file, name }) : undefined;
  const words = findFlags(service.argv.slice(service.argv.findIndex((word) => word.startsWith('-'))));
  const options = etcd?.options ?? new Map(words.map((flag) => [flag.name.replaceAll('_', '-'), flag.value]));
  const flags = {
    ...Object.fromEntries(options),
    ...(etcd && { name: etcd.etcd.name, 'data-dir': etcd.etcd.dataDir }),
  };
  const own = service.files.filter(({ path }) => path !== systemdNoStartDropIn(name).path && !path.startsWith('/run/'));
  const setting = (key: string) =>
    own.flatMap(({ text }) => [...text.matchAll(new RegExp(`^${key}=(\\S+)`, 'gm'))]).at(-1)?.[1];
  const user = setting('User') ?? 'root';
  const paths = (fits: (flag: string) => boolean) =>
    Object.entries(flags).flatMap(([flag, value]) => (fits(flag) && value.startsWith('/') ? [value] : []));
  const unit = {
    component,
    name,
    program: service.program,
    flags,
    files: [...own.map(({ path }) => path), ...[etcd?.etcd.configFile ?? []].flat()],
    ...(user === 'root' ? {} : { account: `${user}:${setting('Group') ?? user}` }),
  };
  const logs = paths((flag) => /log-(?:file|path)$/.test(flag)).map((path) => posix.dirname(path));
  const folders = [service.workingDirectory, ...paths((flag) => /^(?:data|wal|log|cert)-dir$/.test(flag)), ...logs];
  const named = Object.entries(flags).flatMap(([flag, value]) => filePathsInFlagValue(flag, value));
  return [{ unit, ...(await withRelatives(named, root)), folders }];
}

/**
 * Adds the files that the `named` files refer to. Also adds the keys in the same folders, because no flag names the key
 * of etcd's CA.
 */
async function withRelatives(
  named: readonly string[],
  root: HostFilesystem,
): Promise<{ readonly reads: string[]; readonly ruleFolders: string[] }> {
  const textOf = (path: string) => root.readTextIfThere(path).catch(() => undefined);
  const referenced = await Promise.all(named.map((path) => listAdmissionConfigPaths(path, textOf)));
  const all = [...named, ...referenced.flatMap(({ files }) => files)];
  const isPem = (path: string) => /\.(?:pem|crt|key)$/.test(path);
  const isOwn = (folder: string) => !/^\/etc\/(?:ssl|pki\/tls)\/(?:certs|private)$|^\/var\/lib\/kubelet\//.test(folder);
  const folders = [...new Set(all.filter(isPem).map((path) => posix.dirname(path)))].filter(isOwn);
  const beside = folders.map(async (folder) =>
    ((await root.namesIn(folder).catch(() => undefined)) ?? []).filter(isPem).map((name) => posix.join(folder, name)),
  );
  return {
    reads: [...all, ...(await Promise.all(beside)).flat()],
    ruleFolders: referenced.flatMap((each) => each.folders),
  };
}
