/** Reads facts about the node that a bundle came from. Pure. */
import { posix } from 'node:path';
import { readBundleIndex, findBundledSystemdUnit, type BundledSystemdUnit } from '../../../core/bundle/contents.ts';
import { filesInComponentFlags, findStaticPodManifest, type BundleFiles } from '../../../core/bundle/lacks.ts';
import { advise, refusalFailure } from '../../../core/failure.ts';
import { hostOf } from '../../../core/url.ts';
import type { ClusterInSnapshot } from './recorded-cluster.ts';

export interface BackedUpNode {
  readonly name: string;
  readonly address: string;
  /** The API server's port. */
  readonly port: number;
  /** Where kubeadm keeps the PKI. */
  readonly pki: string;
  readonly images: readonly string[];
  /** Where workers find the API servers: `prod.example:6443`. */
  readonly endpoint: string;
  readonly dataDir: string;
  /** Empty if the whole control plane ran as static pods. */
  readonly units: readonly BundledSystemdUnit[];
  /** The kubelet's kubeconfig; undefined if the node had no kubelet. */
  readonly kubeletConf: string | undefined;
  /** The API server's client certificate for kubelets, and its key. */
  readonly kubeletClient: { readonly certificateFile: string; readonly keyFile: string };
}

export function bracketIfIpv6(address: string): string {
  return address.includes(':') ? `[${address}]` : address;
}

/** Reads a flag's value from a kubeadm-style manifest. */
export function readManifestFlag(text: string, flag: string): string | undefined {
  return new RegExp(`^\\s*- ["']?--${flag}=([^"'\\s]+)`, 'm').exec(text)?.[1];
}

/** @throws {Failure} `bundle-incomplete` if the bundle lacks the node's name or address. */
export function readBackedUpNode(files: BundleFiles, cluster: ClusterInSnapshot): BackedUpNode {
  const flagOf = (component: 'etcd' | 'kube-apiserver', flag: string) =>
    findBundledSystemdUnit(component, files)?.flags[flag] ??
    readManifestFlag(findStaticPodManifest(component, files) ?? '', flag);
  const { units, node } = readBundleIndex(files);
  const name = (units.length > 0 ? node : undefined) ?? flagOf('etcd', 'name');
  const [peerUrl = ''] = flagOf('etcd', 'initial-advertise-peer-urls')?.split(',') ?? [];
  const address =
    flagOf('kube-apiserver', 'advertise-address') ?? (URL.canParse(peerUrl) ? hostOf(peerUrl) : undefined);
  if (name === undefined || address === undefined)
    throw refusalFailure({
      reason: 'bundle-incomplete',
      what: 'the bundle does not say which node it is from',
      why: name === undefined ? 'etcd has no --name' : 'the API server has no --advertise-address',
      next: advise`rebuild from another snapshot; to see what its recovery bundle contains: $ kubectl etcd bundle show`,
    });
  const port = flagOf('kube-apiserver', 'secure-port') ?? '6443';
  const kubeletConf =
    units.length === 0 ? '/etc/kubernetes/kubelet.conf' : findBundledSystemdUnit('kubelet', files)?.flags['kubeconfig'];
  const server = ['/etc/kubernetes/admin.conf', kubeletConf ?? '']
    .map((path) => /^\s*server: https:\/\/(\S+?)\/?$/m.exec(files.get(path)?.toString('utf8') ?? '')?.[1])
    .find(Boolean);
  const endpoint = cluster.kubeadm?.controlPlaneEndpoint ?? server ?? `${bracketIfIpv6(address)}:${port}`;
  const named = filesInComponentFlags('kube-apiserver', files);
  const pki = posix.dirname(named?.get('client-ca-file') ?? '/etc/kubernetes/pki/ca.crt');
  const manifests = `${findStaticPodManifest('kube-apiserver', files) ?? ''}\n${findStaticPodManifest('etcd', files) ?? ''}`;
  return {
    name,
    address,
    port: Number(port),
    pki,
    images: [...manifests.matchAll(/^\s*image: ["']?([^"'\s]+)/gm)].map(([, image = '']) => image),
    endpoint: /:\d+$/.test(endpoint) ? endpoint : `${endpoint}:6443`,
    dataDir: flagOf('etcd', 'data-dir') ?? '/var/lib/etcd',
    units,
    kubeletConf,
    kubeletClient: {
      certificateFile: named?.get('kubelet-client-certificate') ?? `${pki}/apiserver-kubelet-client.crt`,
      keyFile: named?.get('kubelet-client-key') ?? `${pki}/apiserver-kubelet-client.key`,
    },
  };
}
