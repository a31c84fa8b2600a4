/**
 * The registry is the state that every agent keeps on disk: the cluster's identity, nodes and addresses, issued and
 * revoked certificates, fences, stores and schedules. Merging registries gives the same result in any order and any
 * number of times. An agent that was offline can therefore catch up from any other agent, and no leader is needed.
 */
import * as v from 'valibot';
import { clusterMarks, formerMember } from '../../base/protocol/former-members.ts';
import { clusterName, clusterUid, nodeName } from '../../base/protocol/names.ts';
import { port, sha256, shortText, isoTimeString } from '../../base/protocol/values.ts';
import { declarationRecord } from './declaration.ts';

const serialSchema = v.pipe(v.string(), v.regex(/^[0-9a-f]{8,40}$/, 'it is not a serial number'));
/**
 * A per-record change counter. We don't use timestamps, because a record written by a clock that ran ahead would win
 * every later merge.
 */
const versionSchema = v.pipe(v.number(), v.safeInteger(), v.minValue(1));

export const apiServerRecord = v.object({
  url: shortText,
  /** sha256 of the kubeconfig's CA certificates; absent if it has none. */
  caFingerprint: v.optional(sha256),
  /** sha256 of the CAs' subjects and public keys. It doesn't change when a CA is extended. */
  caIdentity: v.optional(sha256),
});
export type ApiServerRecord = v.InferOutput<typeof apiServerRecord>;

/** kubeadm gives every cluster this name, and so do agents that are installed while the API server is down. */
export const defaultClusterName = 'kubernetes';

const maxFormerNames = 20;

export const clusterRecord = v.object({
  version: versionSchema,
  name: clusterName,
  /** The UID of the kube-system namespace. */
  uid: v.optional(clusterUid),
  /** The cluster's API servers. When they are down, the plugin connects to the agents instead. */
  apiServers: v.pipe(v.array(apiServerRecord), v.maxLength(100)),
  /** The names that the cluster had before, oldest first. Its earlier snapshots carry them. */
  formerNames: v.optional(v.pipe(v.array(clusterName), v.maxLength(maxFormerNames))),
});
export type ClusterRecord = v.InferOutput<typeof clusterRecord>;

export const nodeRecord = v.object({
  version: versionSchema,
  name: nodeName,
  addresses: v.pipe(v.array(shortText), v.maxLength(64)),
  port,
  /** The node has left the cluster. The record stays as a tombstone, so that an older record can't revive the node. */
  removed: v.optional(v.boolean()),
});
export type NodeRecord = v.InferOutput<typeof nodeRecord>;

export const certificateRecord = v.object({
  serial: serialSchema,
  /** The name to pass to `access revoke`, such as `anna@laptop`. */
  name: shortText,
  issuedAt: isoTimeString,
  expiresAt: isoTimeString,
  /** The requester: the name in its certificate, or the node's name for root or an exec. */
  issuedBy: shortText,
  /**
   * The serial of the certificate that requested this one. Revoking that certificate also revokes this one. Absent for
   * root or an exec.
   */
  issuedWith: v.optional(serialSchema),
  /** For listings only: agents read the role from the certificate. Absent means full access. */
  role: v.optional(shortText),
});
export type CertificateRecord = v.InferOutput<typeof certificateRecord>;

/** `expiresAt` is when the revocation stops mattering; see `pruneAccessFiles`. */
export const revocationRecord = v.object({
  serial: serialSchema,
  revokedAt: isoTimeString,
  by: shortText,
  expiresAt: isoTimeString,
});
export type RevocationRecord = v.InferOutput<typeof revocationRecord>;

/**
 * Old data that a restore or recovery left behind on a node, and that must not serve again. There is one record per
 * node and operation. Lifting is permanent; a later operation adds a new record.
 */
const fenceRecord = v.object({
  node: shortText,
  operation: shortText,
  at: isoTimeString,
  by: shortText,
  lifted: v.optional(v.object({ at: isoTimeString, by: shortText })),
  /**
   * When a machine without the old data took the node's name. The fence still holds on the old machine, even if its
   * agent is of an earlier release, and ignores this field.
   */
  replacedAt: v.optional(isoTimeString),
});
export type FenceRecord = v.InferOutput<typeof fenceRecord>;

/**
 * The address of a former member, which the agents watch in case its etcd comes back. Unlike a fence, this needs no
 * agent on that machine, and still applies after a new machine has taken the node's name.
 */
const formerMemberRecord = v.object({
  ...formerMember.entries,
  ...clusterMarks.entries,
  operation: shortText,
  at: isoTimeString,
  /** Set if the operation was rolled back, and never cleared. */
  isWithdrawn: v.optional(v.literal(true)),
});
export type FormerMemberRecord = v.InferOutput<typeof formerMemberRecord>;

/**
 * Only this many of the newest former members are kept, because every agent regularly tries to connect to each of them.
 */
const maxFormerMembers = 50;

/**
 * A store or a schedule; core/backups/store and core/backups define the fields. Unknown fields from newer agents are preserved,
 * because agents that kept different parts of the same version would never converge.
 */
export const storeOrScheduleRecord = v.looseObject({
  version: versionSchema,
  name: shortText,
  /** A tombstone, which holds no secrets. It stays so that an older record can't revive the definition. */
  removed: v.optional(v.boolean()),
});
export type StoreOrScheduleRecord = v.InferOutput<typeof storeOrScheduleRecord>;

/**
 * The limit on stores, and separately on schedules, including recently removed ones. Far below the schema's limit,
 * because several agents that are out of sync may each add one more before they see that the limit is reached.
 */
export const maxStoresOrSchedules = 200;

export const agentRegistry = v.object({
  cluster: v.optional(clusterRecord),
  nodes: v.pipe(v.array(nodeRecord), v.maxLength(1_000)),
  certificates: v.pipe(v.array(certificateRecord), v.maxLength(10_000)),
  revocations: v.pipe(v.array(revocationRecord), v.maxLength(10_000)),
  /** Absent if there has never been a fence, to match the registries of earlier releases that don't support fences. */
  fences: v.optional(v.pipe(v.array(fenceRecord), v.maxLength(1_000))),
  formerMembers: v.optional(v.pipe(v.array(formerMemberRecord), v.maxLength(1_000))),
  /** Contains credentials, so only agents may see it; see `redactedRegistry`. */
  stores: v.optional(v.pipe(v.array(storeOrScheduleRecord), v.maxLength(1_000))),
  schedules: v.optional(v.pipe(v.array(storeOrScheduleRecord), v.maxLength(1_000))),
  /** Whether the agents renew the control plane's certificates. Absent means that they don't. */
  autoRenewal: v.optional(v.object({ version: versionSchema, enabled: v.boolean() })),
  declaration: v.optional(declarationRecord),
});
export type AgentRegistry = v.InferOutput<typeof agentRegistry>;

export const emptyRegistry: AgentRegistry = { nodes: [], certificates: [], revocations: [] };

/** The registry without any credentials, which users may see. Merging it into a full registry loses nothing. */
export const redactedRegistry = v.omit(agentRegistry, ['stores', 'declaration']);
export type RedactedRegistry = v.InferOutput<typeof redactedRegistry>;

export function redactRegistry(registry: AgentRegistry): RedactedRegistry {
  const redacted = { ...registry };
  delete redacted.stores;
  delete redacted.declaration;
  return redacted;
}

/** The union of two registries, with records sorted by key. Commutative, associative and idempotent. */
export function mergeRegistries(left: AgentRegistry, right: AgentRegistry): AgentRegistry {
  const clusters = [left.cluster, right.cluster].filter((record) => record !== undefined);
  const cluster = mergeRecords(clusters, () => '', pickNewer)[0];
  const fences = mergeRecords([...(left.fences ?? []), ...(right.fences ?? [])], fenceKey, pickLifted);
  const formerMembers = mergeRecords(
    [...(left.formerMembers ?? []), ...(right.formerMembers ?? [])],
    (record) => `${fenceKey(record)} ${record.id ?? ''}`,
    pickWithdrawn,
  );
  const stores = mergeRecords([...(left.stores ?? []), ...(right.stores ?? [])], ({ name }) => name, pickNewer);
  const schedules = mergeRecords(
    [...(left.schedules ?? []), ...(right.schedules ?? [])],
    ({ name }) => name,
    pickNewer,
  );
  const renewals = [left.autoRenewal, right.autoRenewal].filter((record) => record !== undefined);
  const autoRenewal = mergeRecords(renewals, () => '', pickNewer)[0];
  const declarations = [left.declaration, right.declaration].filter((record) => record !== undefined);
  const declaration = mergeRecords(declarations, () => '', pickNewer)[0];
  return {
    ...(cluster === undefined ? {} : { cluster }),
    nodes: mergeRecords([...left.nodes, ...right.nodes], ({ name }) => name, pickNewer),
    certificates: mergeRecords([...left.certificates, ...right.certificates], (record) => record.serial, pickLonger),
    revocations: mergeRecords([...left.revocations, ...right.revocations], (record) => record.serial, pickEarlier),
    ...(fences.length === 0 ? {} : { fences }),
    ...(formerMembers.length === 0 ? {} : { formerMembers }),
    ...(stores.length === 0 ? {} : { stores }),
    ...(schedules.length === 0 ? {} : { schedules }),
    ...(autoRenewal === undefined ? {} : { autoRenewal }),
    ...(declaration === undefined ? {} : { declaration }),
  };
}

/**
 * How long the tombstone of a store or schedule is kept. An agent that was offline for longer may revive the definition,
 * which users would notice.
 */
const tombstoneRetentionMs = 90 * 24 * 3_600_000;
/** Keep only this many of the latest expired certificates: a script may issue one every minute. */
const maxExpiredCertificates = 1_000;
/**
 * How long after its expiry a certificate counts as expired on every node. Clocks may differ by a day, and an agent
 * whose clock is behind may still accept the certificate.
 */
const expiryClockSkewMarginMs = 2 * 24 * 3_600_000;
/**
 * The `expiresAt` of a permanent revocation. Earlier releases drop a revocation some time after its `expiresAt`, so this
 * date makes them keep it.
 */
const endOfTime = '9999-12-31T00:00:00.000Z';
/**
 * Once there are this many revocations, no more access files are issued. The number is far below the schema's limit, so
 * that every existing file can still be revoked.
 */
export const maxRevocations = 5_000;

/**
 * Drops obsolete records so that the registry doesn't grow forever. Fences are kept even after they are lifted.
 * Otherwise an agent that was offline for a long time could bring back its unlifted copy of a fence, and stop a current
 * member.
 */
export function pruneRegistry(registry: AgentRegistry, nowMs: number): AgentRegistry {
  const isRetained = ({ removed, at }: StoreOrScheduleRecord) =>
    removed !== true || typeof at !== 'string' || !(Date.parse(at) + tombstoneRetentionMs <= nowMs);
  const { stores, schedules, formerMembers } = registry;
  const newestFormerMembers = new Set(
    formerMembers?.toSorted((a, b) => Date.parse(b.at) - Date.parse(a.at)).slice(0, maxFormerMembers),
  );
  return {
    ...registry,
    ...(formerMembers === undefined
      ? {}
      : { formerMembers: formerMembers.filter((member) => newestFormerMembers.has(member)) }),
    ...pruneAccessFiles(registry, nowMs),
    ...(stores === undefined ? {} : { stores: stores.filter(isRetained) }),
    ...(schedules === undefined ? {} : { schedules: schedules.filter(isRetained) }),
  };
}

/**
 * Drops the oldest records of expired access files. The limit is a count rather than an age, so that expired files can
 * still be reported and revoked, and a clock that jumps ahead doesn't erase valid files.
 *
 * Revocations of admin files are kept forever, because backups signed with such a file outlive it. Other roles can't
 * sign, so their revocations are dropped together with the file's record.
 */
function pruneAccessFiles(
  { certificates, revocations }: AgentRegistry,
  nowMs: number,
): Pick<AgentRegistry, 'certificates' | 'revocations'> {
  const expiryMsOf = ({ expiresAt }: CertificateRecord) => Date.parse(expiresAt);
  const revokedSerials = new Set(revocations.map((revocation) => revocation.serial));
  const permanentRevocations = new Set(signerRevocations({ certificates, revocations }));
  const droppedSerials = new Set(
    certificates
      .filter(
        (certificate) =>
          expiryMsOf(certificate) <= nowMs - (revokedSerials.has(certificate.serial) ? expiryClockSkewMarginMs : 0),
      )
      .sort((a, b) => expiryMsOf(b) - expiryMsOf(a) || (a.serial < b.serial ? -1 : 1))
      .slice(maxExpiredCertificates)
      .map((certificate) => certificate.serial),
  );
  return {
    certificates: certificates.filter((certificate) => !droppedSerials.has(certificate.serial)),
    revocations: revocations.flatMap((revocation) => {
      if (permanentRevocations.has(revocation)) return { ...revocation, expiresAt: endOfTime };
      return droppedSerials.has(revocation.serial) ? [] : revocation;
    }),
  };
}

/** The revocations of access files that could sign backups, or whose role is no longer known. */
export function signerRevocations({
  certificates,
  revocations,
}: Pick<AgentRegistry, 'certificates' | 'revocations'>): RevocationRecord[] {
  const nonSignerSerials = new Set(
    certificates.filter(({ role }) => role !== undefined).map((certificate) => certificate.serial),
  );
  return revocations.filter((revocation) => !nonSignerSerials.has(revocation.serial));
}

/**
 * If the revocation list is full, clears it along with the list of issued certificates. Safe only when the CA that
 * issued them is being replaced.
 */
export function clearRevocationsIfFull(registry: AgentRegistry): AgentRegistry {
  return registry.revocations.length < maxRevocations ? registry : { ...registry, certificates: [], revocations: [] };
}

/**
 * Merges two registries and prunes the result. Each is also pruned beforehand, so that an old tombstone can't override
 * a definition that was recreated at version 1 after the tombstone was dropped.
 */
export function mergeAndPruneRegistries(a: AgentRegistry, b: AgentRegistry, nowMs: number): AgentRegistry {
  const merged = mergeRegistries(pruneRegistry(a, nowMs), pruneRegistry(b, nowMs));
  return pruneRegistry({ ...merged, revocations: transitiveRevocations(merged) }, nowMs);
}

/** The nodes that have not left. */
export function activeNodeRecords({ nodes }: Pick<AgentRegistry, 'nodes'>): NodeRecord[] {
  return nodes.filter(({ removed }) => removed !== true);
}

/** Adds `record` as the next version of the node with that name. */
export function upsertNodeRecord(registry: AgentRegistry, record: Omit<NodeRecord, 'version'>): AgentRegistry {
  const currentVersion = registry.nodes.find(({ name }) => name === record.name)?.version ?? 0;
  return mergeRegistries(registry, { ...emptyRegistry, nodes: [{ ...record, version: currentVersion + 1 }] });
}

/** Adds the next version of the cluster's record. If the name changes, the old name is remembered. */
export function upsertClusterRecord(
  registry: AgentRegistry,
  cluster: Omit<ClusterRecord, 'version' | 'formerNames'>,
): AgentRegistry {
  const previous = registry.cluster;
  const names = previous === undefined ? [] : [...(previous.formerNames ?? []), previous.name];
  const formerNames = names.filter((name) => name !== cluster.name).slice(-maxFormerNames);
  const { name, uid, apiServers } = cluster;
  const record = { version: (previous?.version ?? 0) + 1, name, ...(uid === undefined ? {} : { uid }), apiServers };
  return mergeRegistries(registry, {
    ...emptyRegistry,
    cluster: formerNames.length === 0 ? record : { ...record, formerNames },
  });
}

/** The definitions that have not been removed. */
export function activeStoresOrSchedules(records: readonly StoreOrScheduleRecord[] = []): StoreOrScheduleRecord[] {
  return records.filter(({ removed }) => removed !== true);
}

/** Adds `record` as the next version of the definition with that name. */
export function upsertStoreOrSchedule(
  registry: AgentRegistry,
  kind: 'stores' | 'schedules',
  record: Readonly<Record<string, unknown>> & { readonly name: string },
): AgentRegistry {
  const currentVersion = registry[kind]?.find(({ name }) => name === record.name)?.version ?? 0;
  return mergeRegistries(registry, { ...emptyRegistry, [kind]: [{ ...record, version: currentVersion + 1 }] });
}

/** The fences that have not been lifted. */
export function activeFences({ fences = [] }: Pick<AgentRegistry, 'fences'>): FenceRecord[] {
  return fences.filter((fence) => fence.lifted === undefined && fence.replacedAt === undefined);
}

/**
 * A node's active fences, oldest first. Each repair that leaves the node out adds one, but only the first knew the
 * cluster that the node's data belongs to.
 */
export function fencesOfNode(registry: Pick<AgentRegistry, 'fences'>, node: string): FenceRecord[] {
  return activeFences(registry)
    .filter((fence) => fence.node === node)
    .toSorted((a, b) => Date.parse(a.at) - Date.parse(b.at));
}

/** Lifts the node's fences for a machine that has its name, but not its old data. Returns the records to merge. */
export function fencesOfReplacedNode(registry: Pick<AgentRegistry, 'fences'>, node: string, at: Date): FenceRecord[] {
  return fencesOfNode(registry, node).map((fence) => ({ ...fence, replacedAt: at.toISOString() }));
}

/**
 * Another agent's registry, as the enrolled agent on `node` may merge it. A machine that replaces a node either lifts
 * the fence itself, or is enrolled with the fence lifted. An agent that only hears of it is thus on the old machine,
 * and keeps the fence.
 */
export function keepingOwnFences(other: AgentRegistry, node: string): AgentRegistry {
  if (other.fences === undefined) return other;
  const fences = other.fences.map((record) => {
    const { replacedAt, ...fence } = record;
    return fence.node === node && fence.lifted === undefined && replacedAt !== undefined ? fence : record;
  });
  return { ...other, fences };
}

/**
 * Whether the node has an enrolled agent, which the other agents can tell about a fence. A fence has no effect on a
 * node without an agent.
 */
export function hasEnrolledAgent(registry: AgentRegistry, node: string): boolean {
  return activeNodeRecords(registry).some(({ name }) => name === node);
}

function mergeRecords<Item>(
  items: readonly Item[],
  keyOf: (item: Item) => string,
  choose: (a: Item, b: Item) => Item,
): Item[] {
  const byKey = new Map<string, Item>();
  for (const item of items) {
    const existing = byKey.get(keyOf(item));
    byKey.set(keyOf(item), existing === undefined ? item : choose(existing, item));
  }
  return [...byKey].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, item]) => item);
}

function pickNewer<Item extends { readonly version: number }>(a: Item, b: Item): Item {
  if (a.version === b.version) return breakTie(a, b);
  return a.version > b.version ? a : b;
}

function pickEarlier(a: RevocationRecord, b: RevocationRecord): RevocationRecord {
  if (a.revokedAt === b.revokedAt) return breakTie(a, b);
  return a.revokedAt < b.revokedAt ? a : b;
}

export function fenceKey({ node, operation }: Pick<FenceRecord, 'node' | 'operation'>): string {
  return `${node} ${operation}`;
}

/** Merges two records of the same fence. The record that holds on fewer machines wins. */
function pickLifted(a: FenceRecord, b: FenceRecord): FenceRecord {
  const rankOf = ({ lifted, replacedAt }: FenceRecord) => (lifted === undefined ? Number(replacedAt !== undefined) : 2);
  if (rankOf(a) === rankOf(b)) return breakTie(a, b);
  return rankOf(a) > rankOf(b) ? a : b;
}

function pickWithdrawn(a: FormerMemberRecord, b: FormerMemberRecord): FormerMemberRecord {
  if (a.isWithdrawn === b.isWithdrawn) return pickLonger(a, b);
  return a.isWithdrawn === true ? a : b;
}

/** Prefers the longer record, because a field may have been added, or dropped by an earlier release. */
function pickLonger<Item>(a: Item, b: Item): Item {
  const [length, otherLength] = [JSON.stringify(a).length, JSON.stringify(b).length];
  if (length === otherLength) return breakTie(a, b);
  return length > otherLength ? a : b;
}

/** A tie-breaker. It doesn't matter which record wins, as long as all agents pick the same one. */
function breakTie<Item>(a: Item, b: Item): Item {
  return JSON.stringify(a) >= JSON.stringify(b) ? a : b;
}

/**
 * Extends the revocations, transitively, to every certificate that was requested using a revoked certificate. An agent
 * that was out of sync may have granted such a request even after the revocation. The result doesn't depend on the
 * order of the records.
 */
function transitiveRevocations({
  certificates,
  revocations,
}: Pick<AgentRegistry, 'certificates' | 'revocations'>): RevocationRecord[] {
  const byIssuer = Map.groupBy(certificates, (record) => record.issuedWith);
  const bySerial = new Map(revocations.map((record) => [record.serial, record]));
  const queue = [...revocations].sort((a, b) => (a.revokedAt < b.revokedAt ? -1 : 1));
  for (const { serial: issuer, revokedAt, by } of queue) {
    for (const { serial, expiresAt } of byIssuer.get(issuer) ?? []) {
      if (bySerial.has(serial)) continue;
      const revocation = { serial, revokedAt, by, expiresAt };
      bySerial.set(serial, revocation);
      queue.push(revocation);
    }
  }
  return [...bySerial.values()].sort((a, b) => (a.serial < b.serial ? -1 : 1));
}
