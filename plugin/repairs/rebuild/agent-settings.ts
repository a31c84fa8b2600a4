/**
 * The agents' settings that a rebuild brings back. A bundle has the settings from the time of its backup, so anything
 * revoked since would become valid again. We therefore update the settings from every later source that can be trusted.
 */
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { isSameAuthority } from '../../../core/cluster/access/read-certificate.ts';
import {
  activeStoresOrSchedules,
  agentRegistry,
  emptyRegistry,
  mergeAndPruneRegistries,
  mergeRegistries,
  upsertStoreOrSchedule,
  type AgentRegistry,
} from '../../../core/cluster/access/register.ts';
import { chooseEncoding } from '../../../core/backups/encoding.ts';
import { readSchedules, type ScheduleRecord } from '../../../core/backups/schedule.ts';
import { readBundle } from '../../../core/backups/bundle/bundle.ts';
import { accessStateFolder, type BundleFiles } from '../../../core/backups/bundle/missing-items.ts';
import { catchFailure, Failure, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import { checkSignature } from '../../../core/backups/seal/sign.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { areRelated, sortByHistory } from '../../../core/data/snapshot/lineage.ts';
import { storeDefinition, type StoreDefinition } from '../../../core/backups/store/definition.ts';
import type { DecodeOptions } from '../../../core/backups/unpack/join-links.ts';
import { readVerifiedBundle } from '../../backups/find-bundle.ts';
import type { NetworkAccessFile } from '../../connect/agent/access-file-format.ts';
import type { Catalog } from '../../stores/catalog/catalog.ts';

export interface AgentSettings {
  readonly register: AgentRegistry;
  /** The time of the newest bundle that was read, if known. Revocations after this time may be missing. */
  readonly asOf: string | undefined;
  /** Reasons why the settings may be out of date. */
  readonly doubts: readonly string[];
}

export interface LaterSources extends DecodeOptions {
  /** The chosen snapshot's manifest. */
  readonly manifest: SnapshotManifest | undefined;
  /** The entries of the store or folder that the snapshot came from. */
  readonly entries: Catalog['entries'];
  readonly accessFiles: readonly NetworkAccessFile[];
}

type Backup = { readonly store: Catalog['entries'][number]['store']; readonly manifest: SnapshotManifest };

export const registerPath = `${accessStateFolder}/register.json`;
/** If the newest bundles can't be opened, older ones are tried, up to this number. */
const maxBundlesTried = 3;

/** Reads the agents' registry from a bundle. Undefined unless the bundle has both the registry and the agents' CA. */
export function readBundledRegister(files: BundleFiles): AgentRegistry | undefined {
  const text = files.get(registerPath)?.toString('utf8');
  const hasCa = ['ca.key', 'ca.crt'].every((name) => files.has(`${accessStateFolder}/${name}`));
  return text === undefined || !hasCa ? undefined : v.parse(agentRegistry, JSON.parse(text));
}

/**
 * Updates the bundle's settings from later backups and from access files. Undefined if the bundle has no settings. An
 * unreadable source is reported in `doubts`, and never stops a rebuild.
 */
export async function updateAgentSettings(
  files: BundleFiles,
  sources: LaterSources,
): Promise<AgentSettings | undefined> {
  const bundledRegistry = readBundledRegister(files);
  if (bundledRegistry === undefined) return undefined;
  const authority = files.get(`${accessStateFolder}/ca.crt`)?.toString('utf8') ?? '';
  // If the snapshot has no bundle, another snapshot's bundle is used, so this snapshot's time doesn't tell us how old
  // the settings are.
  const chosenManifest = sources.manifest?.bundle === undefined ? undefined : sources.manifest;
  const newerBackups = laterBackups(bundledRegistry, chosenManifest, sources.entries);
  const trustedBackups = newerBackups.filter(({ manifest }) => signerKindOf(manifest, authority) === 'node');
  const doubts: string[] = [];
  let registry = bundledRegistry;
  let settingsTime = chosenManifest?.time;

  const backupsWithBundle = trustedBackups.filter(({ manifest }) => manifest.bundle !== undefined);
  let backupsSinceSettings = trustedBackups;
  for (const backup of backupsWithBundle.slice(0, maxBundlesTried)) {
    const newerRegistry = await catchFailure(readRegistryFromBackup(backup, sources));
    sources.signal.throwIfAborted();
    if (newerRegistry instanceof Failure) {
      const what = `cannot read the newer bundle of ${backup.manifest.time}, which may revoke access files`;
      if (doubts.length === 0) doubts.push(`${what}: ${formatFailureSummary(newerRegistry)}`);
    } else if (newerRegistry !== undefined) {
      registry = mergeAndPruneRegistries(registry, portableSettingsOf(newerRegistry), Date.now());
      settingsTime = backup.manifest.time;
      backupsSinceSettings = trustedBackups.slice(0, trustedBackups.indexOf(backup));
      break;
    }
  }

  const clusterAccessFiles = sources.accessFiles.filter(({ cluster }) => isSameCluster(cluster, bundledRegistry));
  for (const { stores, revocations = [] } of clusterAccessFiles.filter((file) =>
    isSameAuthority(file.authority, authority),
  )) {
    registry = mergeRegistries(registry, { ...emptyRegistry, stores, revocations });
  }

  // A manifest lists the backup's encryption recipients, so we can learn of a new key even if we can't open the
  // backup's bundle.
  for (const schedule of readSchedules(registry).schedules) {
    const newestBackup = backupsSinceSettings.find(({ manifest }) => manifest.schedule?.name === schedule.name);
    if (newestBackup === undefined) continue;
    registry = withRecipientsOf(newestBackup.manifest, schedule, registry);
    if ((newestBackup.manifest.schedule?.versions?.schedule ?? 0) > schedule.version) {
      doubts.push(
        `schedule ${schedule.name} was changed after the newest bundle, and comes back without that change, which may concern its increments or drills. Check it after the rebuild: kubectl etcd schedule list`,
      );
    }
  }

  const hasLaterCa =
    newerBackups.some(({ manifest }) => signerKindOf(manifest, authority) === 'manifest-foreign-authority') ||
    clusterAccessFiles.some(
      (file) => !isSameAuthority(file.authority, authority) && file.issuedAt > (settingsTime ?? ''),
    );
  if (hasLaterCa) {
    doubts.push(
      "the agents' CA seems to have been replaced after this backup, and the old CA becomes valid again. Right after the rebuild, replace it again: kubectl etcd access replace-ca",
    );
  }
  return { register: registry, asOf: settingsTime, doubts };
}

/** A registry without its nodes, fences and cluster, which describe the old machines. */
export function portableSettingsOf({
  certificates,
  revocations,
  stores,
  schedules,
  autoRenewal,
  declaration,
}: AgentRegistry): AgentRegistry {
  return { ...emptyRegistry, certificates, revocations, stores, schedules, autoRenewal, declaration };
}

/** This cluster's backups that came after the chosen one, newest first. */
function laterBackups(
  registry: AgentRegistry,
  chosenManifest: SnapshotManifest | undefined,
  entries: Catalog['entries'],
): Backup[] {
  const clusterBackups = entries
    .flatMap(({ store, entry }) => (entry.kind === 'snapshot' ? { ...entry, store } : []))
    .filter(({ manifest }) => isSameCluster(manifest.cluster, registry))
    // Skip the backups of clones, whose settings don't apply to this cluster.
    .filter(({ manifest }) => chosenManifest === undefined || areRelated(manifest, chosenManifest));
  const backups = sortByHistory(clusterBackups);
  const chosenBackup = backups.find(({ entry }) => entry.manifest.time === chosenManifest?.time);
  const chosenMs = chosenBackup?.orderMs ?? (chosenManifest === undefined ? 0 : Date.parse(chosenManifest.time));
  return backups.filter(({ orderMs }) => orderMs > chosenMs).map(({ entry }) => entry);
}

function isSameCluster(
  other: { readonly name: string; readonly uid?: string | undefined },
  { cluster }: AgentRegistry,
): boolean {
  return other.name === cluster?.name && (other.uid ?? cluster.uid) === (cluster.uid ?? other.uid);
}

/**
 * Returns `node`, `access file`, or the reason why the signature is invalid. Only a node's signature is trusted,
 * because the signing access file may have been revoked.
 */
function signerKindOf(manifest: SnapshotManifest, authority: string): string {
  try {
    return checkSignature(manifest, [authority]).kind;
  } catch (error) {
    if (error instanceof Failure) return error.reason;
    throw error;
  }
}

async function readRegistryFromBackup(
  { store, manifest: { bundle } }: Backup,
  { identities, signal }: LaterSources,
): Promise<AgentRegistry | undefined> {
  if (bundle === undefined) return undefined;
  const bytes = await readVerifiedBundle(store.read(bundle.name, signal), bundle);
  const files = new Map<string, Buffer>();
  for await (const file of readBundle(bytes, { identities })) files.set(file.path, file.bytes);
  return readBundledRegister(files);
}

export interface ScheduleDestination {
  readonly schedule: ScheduleRecord;
  readonly store: StoreDefinition | undefined;
  readonly encryptTo: readonly string[];
}

/** Where each schedule writes, and who can decrypt its backups. */
export function listScheduleDestinations(registry: AgentRegistry): ScheduleDestination[] {
  return readSchedules(registry).schedules.map((schedule) => {
    const store = listStores(registry).find(({ name }) => name === schedule.store);
    return { schedule, store, encryptTo: chooseEncoding(schedule, store).encryptTo };
  });
}

function listStores({ stores }: AgentRegistry): StoreDefinition[] {
  return activeStoresOrSchedules(stores).flatMap((record) => {
    const parseResult = v.safeParse(storeDefinition, record);
    return parseResult.success ? parseResult.output : [];
  });
}

/**
 * Copies a backup's recipients into the record that its schedule reads them from: the schedule itself, or its store.
 */
function withRecipientsOf(
  { stored, time }: SnapshotManifest,
  schedule: ScheduleRecord,
  registry: AgentRegistry,
): AgentRegistry {
  const [kind, name] =
    schedule.encryptTo === undefined ? (['stores', schedule.store] as const) : (['schedules', schedule.name] as const);
  const record = activeStoresOrSchedules(registry[kind]).find((candidate) => candidate.name === name);
  const encryptTo = stored?.encryptTo ?? [];
  if (record === undefined || encryptTo.length === 0 || isDeepStrictEqual(record['encryptTo'], encryptTo)) {
    return registry;
  }
  // Keep the record if it changed after this backup. Such a change can come from an access file.
  const isChangedSince = typeof record['at'] === 'string' && record['at'] > time;
  return isChangedSince ? registry : upsertStoreOrSchedule(registry, kind, { ...record, encryptTo });
}

/** `--encrypt-to`: replaces the recipients of every store and schedule. */
export function withOnlyRecipients(originalRegistry: AgentRegistry, encryptTo: readonly string[]): AgentRegistry {
  let registry = originalRegistry;
  for (const kind of ['stores', 'schedules'] as const) {
    for (const record of activeStoresOrSchedules(originalRegistry[kind])) {
      if (kind === 'stores' || record['encryptTo'] !== undefined) {
        registry = upsertStoreOrSchedule(registry, kind, { ...record, encryptTo });
      }
    }
  }
  return registry;
}
