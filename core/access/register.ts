/**
 * What every agent of an installation keeps on its disk: who the cluster is, the nodes and their addresses, the certificates that were issued
 * and those that were withdrawn, the nodes that must not run etcd any more, and where backups go and when. Any two registers can be merged, in any
 * order and any number of times, with the same result: an agent that was away catches up with whichever other it meets first, and no agent is in
 * charge.
 */
import * as v from 'valibot';
import { clusterName, clusterUid, nodeName } from '../protocol/names.ts';
import { port, sha256, shortText, time } from '../protocol/values.ts';

const serial = v.pipe(v.string(), v.regex(/^[0-9a-f]{8,40}$/, 'it is not a serial number'));
/** Counts changes of one record. Not a time: a clock that was ahead once would win for ever. */
const version = v.pipe(v.number(), v.safeInteger(), v.minValue(1));

export const apiServer = v.object({
  url: shortText,
  /** sha256 of the CA certificates that the kubeconfig names; absent where it names none. */
  caFingerprint: v.optional(sha256),
});
export type ApiServer = v.InferOutput<typeof apiServer>;

export const clusterRecord = v.object({
  version,
  name: clusterName,
  /** Of the namespace kube-system. */
  uid: v.optional(clusterUid),
  /** Those whose place the agents take while they do not answer. */
  apiServers: v.pipe(v.array(apiServer), v.maxLength(100)),
});
export type ClusterRecord = v.InferOutput<typeof clusterRecord>;

export const nodeRecord = v.object({
  version,
  name: nodeName,
  addresses: v.pipe(v.array(shortText), v.maxLength(64)),
  port,
  /** The node has left the cluster. The record stays, so that an older one does not bring it back. */
  removed: v.optional(v.boolean()),
});
export type NodeRecord = v.InferOutput<typeof nodeRecord>;

export const certificateRecord = v.object({
  serial,
  /** What `access revoke` takes: `anna@laptop`. */
  name: shortText,
  issuedAt: time,
  expiresAt: time,
  /** Who asked for it: the name in that certificate, or the node's where root or an exec did. */
  issuedBy: shortText,
  /** The certificate that asked for it: when that one is revoked, so is this one. Absent where root or an exec asked. */
  issuedWith: v.optional(serial),
  /** What its holder may do, for listings; the certificate itself says it to the agents. Absent: everything. */
  role: v.optional(shortText),
});
export type CertificateRecord = v.InferOutput<typeof certificateRecord>;

export const revocationRecord = v.object({ serial, revokedAt: time, by: shortText, expiresAt: time });
export type RevocationRecord = v.InferOutput<typeof revocationRecord>;

/**
 * A node that a restore has left out: its etcd belongs to the cluster of before, and must not run. A record for each node and operation; once it
 * is lifted it stays so, and the next operation makes another.
 */
export const fenceRecord = v.object({
  node: shortText,
  operation: shortText,
  at: time,
  by: shortText,
  lifted: v.optional(v.object({ at: time, by: shortText })),
});
export type FenceRecord = v.InferOutput<typeof fenceRecord>;

/**
 * A store or a schedule. What it may say is core/store's and core/backup's to know: here it is carried whole, also what a newer agent has put into it,
 * as agents that keep different parts of one version would never agree.
 */
export const definitionRecord = v.looseObject({
  version,
  name: shortText,
  /** Nothing that is secret is in the record then. It stays, so that an older one does not bring it back. */
  removed: v.optional(v.boolean()),
});
export type DefinitionRecord = v.InferOutput<typeof definitionRecord>;

/**
 * As many stores, and as many schedules, may be made: those that were removed lately among them. Far below what is read, as agents that have not heard of each
 * other may each make the last one.
 */
export const mostDefinitions = 200;

export const register = v.object({
  cluster: v.optional(clusterRecord),
  nodes: v.pipe(v.array(nodeRecord), v.maxLength(1_000)),
  certificates: v.pipe(v.array(certificateRecord), v.maxLength(10_000)),
  revocations: v.pipe(v.array(revocationRecord), v.maxLength(10_000)),
  /** Absent where there has never been one, as in the registers of agents that know of none. */
  fences: v.optional(v.pipe(v.array(fenceRecord), v.maxLength(1_000))),
  /** With credentials: never shown to anybody but agents, see shownRegister. */
  stores: v.optional(v.pipe(v.array(definitionRecord), v.maxLength(1_000))),
  schedules: v.optional(v.pipe(v.array(definitionRecord), v.maxLength(1_000))),
});
export type Register = v.InferOutput<typeof register>;

export const emptyRegister: Register = { nodes: [], certificates: [], revocations: [] };

/** The register as people may see it: without the stores. Merging it into another one loses nothing there. */
export const shownRegister = v.omit(register, ['stores']);
export type ShownRegister = v.InferOutput<typeof shownRegister>;

export function withoutSecrets(whole: Register): ShownRegister {
  const shown = { ...whole };
  delete shown.stores;
  return shown;
}

/** Everything that either knows. Commutative, associative and idempotent; records stand in the order of their keys. */
export function mergeRegisters(one: Register, other: Register): Register {
  const clusters = [one.cluster, other.cluster].filter((record) => record !== undefined);
  const cluster = mergeRecords(clusters, () => '', newer)[0];
  const fences = mergeRecords([...(one.fences ?? []), ...(other.fences ?? [])], fenceKey, lifted);
  const stores = mergeRecords([...(one.stores ?? []), ...(other.stores ?? [])], ({ name }) => name, newer);
  const schedules = mergeRecords([...(one.schedules ?? []), ...(other.schedules ?? [])], ({ name }) => name, newer);
  return {
    ...(cluster === undefined ? {} : { cluster }),
    nodes: mergeRecords([...one.nodes, ...other.nodes], ({ name }) => name, newer),
    certificates: mergeRecords([...one.certificates, ...other.certificates], (record) => record.serial, fuller),
    revocations: mergeRecords(
      [...one.revocations, ...other.revocations],
      (record) => record.serial,
      (a, b) => (a.revokedAt === b.revokedAt ? sameForAll(a, b) : a.revokedAt < b.revokedAt ? a : b),
    ),
    ...(fences.length === 0 ? {} : { fences }),
    ...(stores.length === 0 ? {} : { stores }),
    ...(schedules.length === 0 ? {} : { schedules }),
  };
}

/**
 * How long a certificate that has expired is still listed, and its revocation kept: clocks differ, and people ask. And for how long it is remembered that a store or
 * a schedule was removed: an agent that was away for longer may bring it back, where people see it.
 */
const keptAfterEndMs = 90 * 24 * 3_600_000;
/** Of certificates that have expired, and of their revocations, the latest: a script may have one issued every minute. */
const mostExpired = 1_000;
/** Clocks may differ by a day: for an agent whose clock is behind, a certificate may still be valid. */
const surelyExpiredAfterMs = 2 * 24 * 3_600_000;

/**
 * Without what can do no harm any more, so that a register does not grow for ever. Fences stay, lifted ones too: whoever comes back after a year
 * with one that had been forgotten would stop a member of today.
 */
export function pruneRegister(whole: Register, nowMs: number): Register {
  const remembered = ({ removed, at }: DefinitionRecord) =>
    removed !== true || typeof at !== 'string' || !(Date.parse(at) + keptAfterEndMs <= nowMs);
  const { stores, schedules } = whole;
  return {
    ...whole,
    certificates: withoutOld(whole.certificates, nowMs, nowMs),
    revocations: withoutOld(whole.revocations, nowMs, nowMs - surelyExpiredAfterMs),
    ...(stores === undefined ? {} : { stores: stores.filter(remembered) }),
    ...(schedules === undefined ? {} : { schedules: schedules.filter(remembered) }),
  };
}

/** Those that expire after `expiredMs`, and the latest of the others, in the order in which they came. */
function withoutOld<Item extends { readonly serial: string; readonly expiresAt: string }>(
  items: readonly Item[],
  nowMs: number,
  expiredMs: number,
): Item[] {
  const endOf = ({ expiresAt }: Item) => Date.parse(expiresAt);
  const latest = items
    .filter((item) => endOf(item) <= expiredMs && endOf(item) + keptAfterEndMs > nowMs)
    .sort((one, other) => endOf(other) - endOf(one) || (one.serial < other.serial ? -1 : 1));
  const kept = new Set(latest.slice(0, mostExpired));
  return items.filter((item) => endOf(item) > expiredMs || kept.has(item));
}

/**
 * What both know, without what can do no harm any more. Each is pruned before they are merged, too: that something was removed long ago must not win over what has
 * been made anew under its name, from version 1 again, where it was forgotten.
 */
export function mergePruned(one: Register, other: Register, nowMs: number): Register {
  const merged = mergeRegisters(pruneRegister(one, nowMs), pruneRegister(other, nowMs));
  return pruneRegister({ ...merged, revocations: withIssuedRevoked(merged) }, nowMs);
}

/** The nodes that have not left. */
export function presentNodes({ nodes }: Register): NodeRecord[] {
  return nodes.filter(({ removed }) => removed !== true);
}

/** `record` as the next version of what the register has under its name. */
export function withNode(whole: Register, record: Omit<NodeRecord, 'version'>): Register {
  const known = whole.nodes.find(({ name }) => name === record.name)?.version ?? 0;
  return mergeRegisters(whole, { ...emptyRegister, nodes: [{ ...record, version: known + 1 }] });
}

export function withCluster(whole: Register, cluster: Omit<ClusterRecord, 'version'>): Register {
  const version = (whole.cluster?.version ?? 0) + 1;
  return mergeRegisters(whole, { ...emptyRegister, cluster: { ...cluster, version } });
}

/** Those that have not been removed. */
export function presentDefinitions(records: readonly DefinitionRecord[] = []): DefinitionRecord[] {
  return records.filter(({ removed }) => removed !== true);
}

/** `record` as the next version of what the register has under its name. */
export function withDefinition(
  whole: Register,
  kind: 'stores' | 'schedules',
  record: Readonly<Record<string, unknown>> & { readonly name: string },
): Register {
  const known = whole[kind]?.find(({ name }) => name === record.name)?.version ?? 0;
  return mergeRegisters(whole, { ...emptyRegister, [kind]: [{ ...record, version: known + 1 }] });
}

/** Those that hold: the nodes that must not run etcd. */
export function standingFences({ fences = [] }: Pick<Register, 'fences'>): FenceRecord[] {
  return fences.filter((fence) => fence.lifted === undefined);
}

function mergeRecords<Item>(
  items: readonly Item[],
  keyOf: (item: Item) => string,
  choose: (one: Item, other: Item) => Item,
): Item[] {
  const byKey = new Map<string, Item>();
  for (const item of items) {
    const known = byKey.get(keyOf(item));
    byKey.set(keyOf(item), known === undefined ? item : choose(known, item));
  }
  return [...byKey].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, item]) => item);
}

function newer<Item extends { readonly version: number }>(one: Item, other: Item): Item {
  return one.version === other.version ? sameForAll(one, other) : one.version > other.version ? one : other;
}

function fenceKey({ node, operation }: FenceRecord): string {
  return `${node} ${operation}`;
}

/** Lifting is for good. */
function lifted(one: FenceRecord, other: FenceRecord): FenceRecord {
  if ((one.lifted === undefined) === (other.lifted === undefined)) return sameForAll(one, other);
  return one.lifted === undefined ? other : one;
}

/** An agent of an earlier version drops the fields that it does not know. */
function fuller(one: CertificateRecord, other: CertificateRecord): CertificateRecord {
  const [length, others] = [JSON.stringify(one).length, JSON.stringify(other).length];
  return length === others ? sameForAll(one, other) : length > others ? one : other;
}

/** Two that should be equal and are not: which one wins does not matter, as long as it is the same one everywhere. */
function sameForAll<Item>(one: Item, other: Item): Item {
  return JSON.stringify(one) >= JSON.stringify(other) ? one : other;
}

/**
 * The revocations, and one for all that was issued with what they revoke, and with that in turn: an agent that had not heard of them may have issued it since. Every
 * agent comes to the same, in whichever order it hears of them.
 */
function withIssuedRevoked({
  certificates,
  revocations,
}: Pick<Register, 'certificates' | 'revocations'>): RevocationRecord[] {
  const byIssuer = Map.groupBy(certificates, (record) => record.issuedWith);
  const all = new Map(revocations.map((record) => [record.serial, record]));
  const waiting = [...revocations].sort((one, other) => (one.revokedAt < other.revokedAt ? -1 : 1));
  for (const { serial: issuer, revokedAt, by } of waiting)
    for (const { serial, expiresAt } of byIssuer.get(issuer) ?? []) {
      if (all.has(serial)) continue;
      const revocation = { serial, revokedAt, by, expiresAt };
      all.set(serial, revocation);
      waiting.push(revocation);
    }
  return [...all.values()].sort((one, other) => (one.serial < other.serial ? -1 : 1));
}
