/** Reads facts about the node that a bundle came from. Pure. */
import { posix } from 'node:path';
import { filesNamedBy, manifestOf, type BundleFiles } from '../../../core/backup/bundle/lacks.ts';
import { refusal } from '../../../core/failure.ts';
import type { RecordedCluster } from './recorded-cluster.ts';

export interface OldNode {
  readonly name: string;
  readonly address: string;
  /** The API server's port. */
  readonly port: number;
  /** Where kubeadm keeps the PKI. */
  readonly pki: string;
  readonly images: readonly string[];
  /** Where workers find the API servers: `prod.example:6443`. */
  readonly endpoint: string;
}

/** Reads a flag's value from a kubeadm-style manifest. */
export function flagIn(text: string, flag: string): string | undefined {
  return new RegExp(`^\\s*- ["']?--${flag}=([^"'\\s]+)`, 'm').exec(text)?.[1];
}

/** @throws {Failure} `bundle-incomplete` if the manifests lack the node's name or address. */
export function oldNodeOf(files: BundleFiles, cluster: RecordedCluster): OldNode {
  const [apiServer, etcd] = [manifestOf('kube-apiserver', files) ?? '', manifestOf('etcd', files) ?? ''];
  const [name, address] = [flagIn(etcd, 'name'), flagIn(apiServer, 'advertise-address')];
  const port = flagIn(apiServer, 'secure-port') ?? '6443';
  const server = /^\s*server: https:\/\/(\S+?)\/?$/m.exec(
    files.get('/etc/kubernetes/admin.conf')?.toString('utf8') ?? '',
  );
  const endpoint = cluster.kubeadm?.controlPlaneEndpoint ?? server?.[1] ?? `${address}:${port}`;
  if (name === undefined || address === undefined)
    throw refusal({
      reason: 'bundle-incomplete',
      what: "the bundle's manifests do not name their node",
      why: `etcd's has no ${name === undefined ? '--name' : ''}, or the API server's no --advertise-address`,
      next: 'use the bundle of another snapshot: kubectl etcd bundle show',
    });
  return {
    name,
    address,
    port: Number(port),
    pki: posix.dirname(filesNamedBy('kube-apiserver', files)?.get('client-ca-file') ?? '/etc/kubernetes/pki/ca.crt'),
    images: [...`${apiServer}\n${etcd}`.matchAll(/^\s*image: ["']?([^"'\s]+)/gm)].map(([, image = '']) => image),
    endpoint: /:\d+$/.test(endpoint) ? endpoint : `${endpoint}:6443`,
  };
}

/** Matches every occurrence of an address, except as part of a longer one. */
export function wholeAddress(address: string): RegExp {
  return new RegExp(`(?<![\\w.:])${address.replaceAll('.', '\\.')}(?![\\w.]|:[\\da-f]*:)`, 'g');
}
