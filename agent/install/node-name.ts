import { X509Certificate } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { hostname } from 'node:os';
import { join } from 'node:path';

/** The certificate by which the kubelet goes to the API server: of kubeadm and OpenShift, of RKE2, of k3s. */
const certificates = [
  '/var/lib/kubelet/pki/kubelet-client-current.pem',
  '/var/lib/rancher/rke2/agent/client-kubelet.crt',
  '/var/lib/rancher/k3s/agent/client-kubelet.crt',
];

/** What Kubernetes calls this node, by what its kubelet calls itself; the host's name where no kubelet says so. */
export async function nodeName(hostRoot: string): Promise<string> {
  for (const path of certificates) {
    const text = await readFile(join(hostRoot, path), 'utf8').catch(() => '');
    const name = /^CN=system:node:(.+)$/m.exec(subjectOf(text))?.[1];
    if (name !== undefined) return name;
  }
  return hostname();
}

function subjectOf(pem: string): string {
  try {
    return new X509Certificate(pem).subject;
  } catch {
    // None, or one that is being written.
    return '';
  }
}
