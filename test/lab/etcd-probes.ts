/** etcd's probes. Gives a Kubernetes 1.20 lab the probes that kubeadm has written since 1.31. */
import { readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { parseDocument } from 'yaml';
import { upperOf } from './disk.ts';
import type { Node } from './where.ts';

/**
 * `health`: liveness and start-up use `/health`, which fails without a leader, so etcd keeps restarting after quorum is
 * lost.
 * `livez`: liveness uses `/livez`, which passes without a leader. Readiness and start-up use `/readyz`. Needs etcd
 * 3.5.11 or later.
 */
export const probeStyles = ['health', 'livez'] as const;
export type ProbeStyle = (typeof probeStyles)[number];

/** kubeadm's probe settings (1.31, `cmd/kubeadm/app/util/staticpod`). */
const livezProbes = {
  livenessProbe: { path: '/livez', initialDelaySeconds: 10, periodSeconds: 10, failureThreshold: 8 },
  readinessProbe: { path: '/readyz', initialDelaySeconds: undefined, periodSeconds: 1, failureThreshold: 3 },
  startupProbe: { path: '/readyz', initialDelaySeconds: 10, periodSeconds: 10, failureThreshold: 24 },
} as const;

/** The manifest with probes of the given style. `health` keeps the ones that kubeadm wrote. */
export function withProbes(manifest: string, style: ProbeStyle): string {
  if (style === 'health') return manifest;
  const document = parseDocument(manifest);
  for (const [name, { path, ...timing }] of Object.entries(livezProbes)) {
    const httpGet = { host: '127.0.0.1', path, port: 2381, scheme: 'HTTP' };
    document.setIn(['spec', 'containers', 0, name], document.createNode({ httpGet, timeoutSeconds: 15, ...timing }));
  }
  return document.toString();
}

/** Rewrites the etcd probes of a node that is powered off. */
export async function setProbes(node: Node, style: ProbeStyle): Promise<void> {
  const manifest = join(upperOf(node), 'etc/kubernetes/manifests/etcd.yaml');
  const content = withProbes(await readFile(manifest, 'utf8'), style);
  // Write outside the manifest directory, or the kubelet would run the temporary file too.
  const part = join(upperOf(node), 'etc/kubernetes/etcd.yaml.part');
  await writeFile(part, content, { mode: 0o600 });
  await rename(part, manifest);
}
