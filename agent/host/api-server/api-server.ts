import { posix } from 'node:path';
import { defined } from '../../../core/defined.ts';
import { Failure } from '../../../core/failure.ts';
import type { ApiServerPlace } from '../../../core/operation/places.ts';
import type { HostNode } from '../fs/root.ts';
import { findFlags, type EtcdOptions } from '../options/flags.ts';
import type { ApiServerTls } from '../read-certificates.ts';
import type { Manifests } from '../static-pod/manifest-directory.ts';
import { containerRunning } from '../static-pod/static-manifest.ts';
import { findUnit, readService } from '../systemd/service.ts';
import { listsServersOnce } from './etcd-servers.ts';

const program = 'kube-apiserver';
export const apiServerUnit = `${program}.service`;

/** The API server of a node as what starts it says. */
export interface ApiServerOnHost {
  /** Where it listens. */
  readonly place: ApiServerPlace;
  /** Those that it serves with and those that it shows to etcd and to kubelets. */
  readonly certificates: readonly string[];
  /** `--etcd-servers`, word for word; empty where it is not there. */
  readonly etcdServers: string;
  /** The one file that says so, where it is somebody's to edit: a manifest, or what an administrator has written for the unit. */
  readonly source: string | undefined;
  /** Its encryption configuration, by the name that the flag has, and by that on the host where it is on a volume. */
  readonly encryptionConfig: { readonly named: string; readonly file: string | undefined } | undefined;
  /** Absent where it speaks plain HTTP to etcd. */
  readonly etcdTls: ApiServerTls | undefined;
}

/** A static pod, else a service of systemd. */
export async function findApiServer(
  manifests: Manifests | undefined,
  { root, node }: HostNode,
): Promise<ApiServerOnHost | undefined> {
  for (const { pod, file } of manifests?.pods ?? []) {
    const container = containerRunning(pod, program, node);
    if (container !== undefined) return { ...readApiServer(flagsOf(container.argv), container.hostPath), source: file };
  }
  const unit = await findUnit(root, apiServerUnit);
  const service = unit === undefined ? undefined : await readService(unit, { root, node }).catch(ignoreFailure);
  if (service === undefined) return undefined;
  const found = readApiServer(flagsOf(service.argv), (path) => posix.resolve(service.workingDirectory, path));
  // Those of packages are written anew with the next version.
  const [source, ...others] = service.files.filter(({ text }) => listsServersOnce(text, found.etcdServers));
  return {
    ...found,
    source: others.length === 0 && source?.path.startsWith('/etc/') === true ? source.path : undefined,
  };
}

/** One whose file of variables is missing is started by nobody either. */
function ignoreFailure(thrown: unknown): undefined {
  if (!(thrown instanceof Failure)) throw thrown;
}

/** Also behind `hyperkube kube-apiserver`, and behind a program that takes its log and has flags of its own. */
function flagsOf(argv: readonly string[]): EtcdOptions {
  const own = argv.slice(argv.findLastIndex((word) => posix.basename(word) === program) + 1);
  const first = own.findIndex((word) => word.startsWith('-'));
  const words = first === -1 ? [] : own.slice(first);
  // An underscore is a dash to the API server.
  const flags = findFlags(words).map(({ name, value }) => [name.replaceAll('_', '-'), value] as const);
  // A list that is given in pieces is one to it as well; extraArgs of kubeadm's v1beta4 can repeat a flag.
  const servers = flags.flatMap(([name, value]) => (name === 'etcd-servers' ? [value] : []));
  return new Map(servers.length === 0 ? flags : [...flags, ['etcd-servers', servers.join()]]);
}

const anyAddress: ReadonlySet<string> = new Set(['', '0.0.0.0', '::']);

/** The address of this API server, not of a load balancer: where it is bound, else where it advertises, else loopback. */
function addressOf(flags: EtcdOptions): string {
  const bound = flags.get('bind-address') ?? '';
  const named = [bound, flags.get('advertise-address') ?? ''].find((address) => !anyAddress.has(address));
  return named ?? (bound.includes(':') ? '::1' : '127.0.0.1');
}

/** @param hostPath where a file that a flag names is on the host. */
function readApiServer(
  flags: EtcdOptions,
  hostPath: (path: string) => string | undefined,
): Omit<ApiServerOnHost, 'source'> {
  const file = (flag: string) => {
    const inside = flags.get(flag);
    return inside === undefined ? undefined : hostPath(inside);
  };
  // What is on no volume of the host is said to be missing there, by the name that the flag has.
  const named = (flag: string) => file(flag) ?? flags.get(flag);
  const address = addressOf(flags);
  // What it was called before Kubernetes 1.13.
  const encryption = ['', 'experimental-']
    .map((before) => `${before}encryption-provider-config`)
    .find((flag) => flags.get(flag));
  const [certificateFile, keyFile] = [file('kubelet-client-certificate'), file('kubelet-client-key')];
  const [etcdCertificate, etcdKey] = [named('etcd-certfile'), named('etcd-keyfile')];
  return {
    place: {
      url: `https://${address.includes(':') ? `[${address}]` : address}:${flags.get('secure-port') ?? '6443'}`,
      ...defined({ certificateFile, keyFile }),
    },
    certificates: [
      'tls-cert-file',
      'etcd-certfile',
      'etcd-cafile',
      'kubelet-client-certificate',
      'client-ca-file',
    ].flatMap((flag) => file(flag) ?? []),
    etcdServers: flags.get('etcd-servers') ?? '',
    encryptionConfig:
      encryption === undefined ? undefined : { named: flags.get(encryption) ?? '', file: file(encryption) },
    etcdTls:
      etcdCertificate === undefined || etcdKey === undefined
        ? undefined
        : { certFile: etcdCertificate, keyFile: etcdKey, caFile: named('etcd-cafile') },
  };
}
