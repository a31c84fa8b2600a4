/** How a new control-plane machine's kubelet takes after another node's, in a join and in a rebuild. Pure. */
import * as v from 'valibot';
import type { Setting } from '../../base/files/settings.ts';
import { isMachineLabel, type NodeMarks } from '../../data/kubernetes/node.ts';

const boundedText = v.pipe(v.string(), v.maxLength(1000));
export const labelsAndTaints = v.object({
  labels: v.record(boundedText, boundedText),
  taints: v.array(v.object({ key: boundedText, value: v.optional(boundedText), effect: boundedText })),
});

/** The flags that kubeadm generates for each machine and version. */
export const generatedFlagPattern = /^(?:container-runtime(?:-endpoint)?|pod-infra-container-image|hostname-override)$/;

/** The flags in the kubelet's environment files. A flag without a value is `true`, and the last occurrence wins. */
export function parseKubeletFlags(text: string): Map<string, string> {
  const matches = text.replace(/^\s*#.*/gm, '').matchAll(/--([\w-]+)(?:(?:=| +(?=[^\s"'-]))([^\s"']*))?/g);
  return new Map([...matches].map(([, name = '', value = 'true']) => [name, value]));
}

/** A kubelet's setting without whatever is true only of its own machine. Null if nothing is left. */
export function portableKubeletValue({ key, value }: Pick<Setting, 'key' | 'value'>): string | null {
  if (key === 'providerid') return null;
  // The kubelet's certificate isn't copied. Without this setting, the new kubelet generates its own.
  if (/^tls(?:cert|privatekey)file$/.test(key) && value.startsWith('/var/lib/kubelet/pki/')) return null;
  if (key !== 'nodelabels') return value;
  const labels = value.split(',').filter((label) => !isMachineLabel(label.replace(/=.*/, '')));
  return labels.length === 0 ? null : labels.join();
}

/** A runtime's socket for kubeadm, which recognizes dockershim only by its bare path. */
export function kubeadmSocketOf(path: string): string {
  return path.endsWith('/dockershim.sock') ? path : `unix://${path}`;
}

interface Registration {
  readonly name: string;
  /** The path of the runtime's socket. Without it, kubeadm gives up on a machine that has two runtimes. */
  readonly socket: string | undefined;
  readonly flags: ReadonlyMap<string, string>;
  /** Without these, kubeadm adds its own taint. */
  readonly taints?: NodeMarks['taints'] | undefined;
}

/** The field `nodeRegistration` of an InitConfiguration or a JoinConfiguration, to be written as JSON. */
export function nodeRegistration({ name, socket, flags, taints }: Registration, apiVersion: string): object {
  const extraFlags = [...flags].filter(([flag]) => !generatedFlagPattern.test(flag));
  const kubeletExtraArgs = /v1beta[123]$/.test(apiVersion)
    ? Object.fromEntries(extraFlags)
    : extraFlags.map(([flag, value]) => ({ name: flag, value }));
  return { name, criSocket: socket && kubeadmSocketOf(socket), kubeletExtraArgs, taints };
}
