/** A machine that is to become a control-plane node, as look.sh found it. */
import * as v from 'valibot';
import script from './look.sh';
import type { RecordedNode } from './recorded-cluster.ts';

export interface Machine {
  /** As it was typed: `root@new1`. */
  readonly destination: string;
  /** What its kubelet will call it. */
  readonly name: string;
  /** Where the others will find it. */
  readonly address: string;
  readonly addresses: readonly string[];
  /** `v1.30.1`; undefined where the program is missing. */
  readonly kubelet: string | undefined;
  readonly kubeadm: string | undefined;
  readonly runtimes: readonly string[];
  /** Undefined where nothing could be asked for them. */
  readonly images: ReadonlySet<string> | undefined;
  /** Those on which something listens. */
  readonly ports: ReadonlySet<number>;
  readonly swap: readonly string[];
  /** Of /var/lib. */
  readonly freeBytes: number;
  readonly freeInodes?: number | undefined;
  /** Of /var/lib/etcd if that exists: it may be a disk of its own. */
  readonly dataFreeBytes?: number | undefined;
  /** Folders that the rebuild would write to, and cannot. */
  readonly readOnly?: readonly string[];
  /** Files of another control plane. */
  readonly left: readonly string[];
  /** An earlier run has begun to set it up: `half`, or what it was set up with. */
  readonly begun: string | undefined;
  /** The rebuild that was interrupted when the machines already had the data, or were about to. */
  readonly operation: string | undefined;
  /** What the name of the API servers leads to from there. */
  readonly endpoint: readonly string[];
  /** How far its clock is ahead of ours. */
  readonly aheadMs: number;
}

/** For a shell on the machine. @param endpoint host name or address */
export function lookCommand(endpoint: string): string[] {
  return ['/bin/sh', '-c', script.replace(/^ *#.*\n/gm, ''), 'kubectl-etcd', endpoint];
}

/** @param host where it was logged in to; @param nodes the cluster's old ones: an address that one of them had is the machine's own. */
export function machineFrom(
  text: string,
  {
    destination,
    host,
    nodes,
    nowMs,
  }: {
    readonly destination: string;
    readonly host: string;
    readonly nodes: readonly RecordedNode[];
    readonly nowMs: number;
  },
): Machine {
  const facts = new Map<string, string[]>();
  for (const line of text.split('\n')) {
    const [, fact = '', value = ''] = /^(\w+) (.*)$/.exec(line) ?? [];
    facts.set(fact, [...(facts.get(fact) ?? []), value]);
  }
  const all = (fact: string) => facts.get(fact) ?? [];
  const [addresses, images, name = ''] = [all('address'), all('image'), ...all('name')];
  const old = new Set(nodes.flatMap((node) => node.addresses));
  const address =
    addresses.find((each) => each === host) ?? addresses.find((each) => old.has(each)) ?? addresses[0] ?? host;
  return {
    destination,
    name,
    addresses,
    address,
    kubelet: all('kubelet')[0],
    kubeadm: all('kubeadm')[0],
    runtimes: all('runtime'),
    images: images.length === 0 ? undefined : new Set(images),
    ports: new Set(all('port').map((port) => Number.parseInt(port, 16))),
    swap: all('swap'),
    freeBytes: Number(all('free')[0] ?? 0) * 1024,
    freeInodes: all('inodes').map(Number)[0],
    dataFreeBytes: all('datafree').map((kib) => Number(kib) * 1024)[0],
    readOnly: all('readonly'),
    left: all('left'),
    begun: all('begun')[0],
    operation: openRebuild(all('operations')[0]),
    // Some distributions give a machine's own name an address of the loopback.
    endpoint: all('endpoint').map((each) => (/^(127\.|::1$)/.test(each) ? address : each)),
    aheadMs: Number(all('time')[0] ?? 0) * 1000 - nowMs,
  };
}

const listed = v.object({ operations: v.array(v.object({ id: v.string(), title: v.string(), open: v.boolean() })) });

/** @param text as `operation list -o json` prints it on the machine; nothing where its agent does not answer. */
function openRebuild(text: string | undefined): string | undefined {
  const read = v.safeParse(listed, text === undefined ? undefined : JSON.parse(text));
  return read.success
    ? read.output.operations.find(({ open, title }) => open && /^rebuild /.test(title))?.id
    : undefined;
}
