import { join } from 'node:path';
import { isEncrypted } from '../../core/backups/encoding.ts';
import type { BackupState } from '../../core/backups/node-state.ts';
import { readSchedules, type ScheduleRecord } from '../../core/backups/schedule.ts';
import { whyOutsideCluster } from '../../core/cluster/view/outside.ts';
import { advise, messageOf, wrongUsageFailure } from '../../core/base/errors/failure.ts';
import { once } from '../../core/base/async/once.ts';
import { memberRoleOf } from '../../core/cluster/etcd/describe-source.ts';
import { replacesClusterData } from '../../core/cluster/operation/kinds.ts';
import { allSteps } from '../../core/cluster/operation/plan.ts';
import type { SnapshotOwner } from '../../core/backups/retention/ownership.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import type { InstallationClient } from '../access/installation.ts';
import { whyNotAdmitted, type Work } from '../../core/cluster/etcd/admission.ts';
import { continuesBackup, openIncrementalBackupStream } from '../etcd/increment.ts';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import { openSnapshot } from '../../core/cluster/etcd/snapshot.ts';
import { PersistentCache } from '../host/fs/persistent-cache.ts';
import type { NodeOperationService } from '../operation/operations.ts';
import { localOrRemoteMemberEndpoint, type LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { ActiveRuns } from './active-runs.ts';
import { BundleKeys } from './bundle-keys.ts';
import { BackupChainChecker } from './chain/chain-checks.ts';
import { RevisionLog } from './chain/revision-log.ts';
import { BackupHistoryKeeper, type DataReplacement } from './history.ts';
import { MachineRecord, readMachine, type Machine } from './machine-record.ts';
import { MemberComparer } from './member-comparer.ts';
import { BackupDiskGuard } from './node-disks.ts';
import { BackupStoreManager } from './node-stores.ts';
import { fetchPeerBackupStates, filesInUseByAgents, type PeerBackupState } from './peer-states.ts';
import { readMemberFacts, type MemberFacts } from './read-member.ts';
import { backupRecordsFolder, BackupRunHistory, SentNotifications, WorkAttempts } from './records.ts';
import { BackupClaims } from './schedule/claims.ts';
import type { TakeBackupOptions } from './take.ts';
import { fetchClusterView } from './view-cluster.ts';

export interface BackupDependencies {
  readonly node: string;
  readonly hostRoot: string;
  readonly stateDirectory: string;
  readonly etcd: LocalEtcdAccessor;
  readonly operations: NodeOperationService;
  readonly installation: InstallationClient;
  /** Writes to the agent's log. */
  readonly log: (line: string) => void;
}

const statusTimeoutMs = 1_000;
/**
 * Timeout for confirming that the member has every write. Snapshots use the same timeout, so a slower member's snapshot
 * would be marked as unconfirmed.
 */
const confirmTimeoutMs = 2_000;

/** The stores, records and history that all of this agent's backup work shares. */
export class BackupService {
  readonly node: string;
  readonly stores: BackupStoreManager;
  readonly records: BackupRunHistory;
  readonly history: BackupHistoryKeeper;
  readonly machine: MachineRecord;
  readonly comparer = new MemberComparer(this);
  readonly activeRuns = new ActiveRuns();
  readonly claims: BackupClaims;
  readonly bundleKeys: BundleKeys;
  readonly sentNotifications: SentNotifications;
  readonly attempts: WorkAttempts;
  readonly checks: BackupChainChecker;
  readonly revisions: RevisionLog;
  readonly dependencies: BackupDependencies;
  /** Files that scheduled backups have begun writing to a store, and that have no manifest yet. */
  readonly unfinishedFiles: PersistentCache;
  /** The status of the settings declared in the agents' DaemonSet. Set by the task that applies those settings. */
  declaration: BackupState['declaration'];
  /** How backups are read from the member. A simulation replaces these. */
  readonly openSnapshot: typeof openSnapshot = openSnapshot;
  readonly openIncrement: typeof openIncrementalBackupStream = openIncrementalBackupStream;
  /**
   * True after a redeployment, until the agent has read the new values. Until then, the schedules may have an outdated
   * encryption key or retention policy.
   */
  awaitsValues = false;

  constructor(dependencies: BackupDependencies) {
    this.dependencies = dependencies;
    this.node = dependencies.node;
    const disks = new BackupDiskGuard({ ...dependencies, root: dependencies.operations.root });
    this.stores = new BackupStoreManager({ ...dependencies, disks });
    this.records = new BackupRunHistory(dependencies.stateDirectory, dependencies.log);
    this.history = new BackupHistoryKeeper({ ...dependencies, lastDataReplacement: () => this.lastDataReplacement() });
    this.machine = new MachineRecord({
      ...dependencies,
      history: this.history,
      isEnrolled: () => dependencies.installation.credentials() !== undefined,
      readMachine: () => this.readMachine(),
    });
    this.claims = new BackupClaims(this.node);
    this.bundleKeys = new BundleKeys({ node: this.node, root: dependencies.operations.root });
    this.sentNotifications = new SentNotifications(dependencies.stateDirectory);
    this.attempts = new WorkAttempts(dependencies.stateDirectory);
    this.checks = new BackupChainChecker(this);
    this.revisions = new RevisionLog(dependencies);
    this.unfinishedFiles = new PersistentCache(
      join(dependencies.stateDirectory, backupRecordsFolder, 'unfinished.json'),
    );
  }

  /** Reads the records and the history from disk, once. Never fails. */
  readonly load = once(async () => {
    const logReadError = (error: unknown) =>
      this.dependencies.log(`cannot read the backup records: ${messageOf(error)}`);
    await this.records.read().catch(logReadError);
    await this.history.load(this.records.all);
    await this.machine.check();
  });

  /** Call this when an operation is done. If it replaced etcd's data, each schedule takes a full backup. Never fails. */
  async afterOperation(): Promise<void> {
    await this.load();
    await this.history.followOperations();
    this.checks.requestCheck();
  }

  async lastDataReplacement(): Promise<DataReplacement | undefined> {
    const { plan } = (await this.dependencies.operations.store.lastDataReplacement()) ?? {};
    if (plan === undefined) return undefined;
    const [revision] = allSteps(plan).flatMap(({ does }) => (does.kind === 'build' ? does.revision : []));
    return { operation: plan.id, at: plan.createdAt, ...(revision === undefined ? {} : { revision }) };
  }

  /** Returns the identity that distinguishes this cluster's backups from all others. Call `load` first. */
  owner(cluster = this.cluster()): SnapshotOwner {
    const { installation } = this.dependencies;
    return {
      cluster,
      authority: installation.credentials()?.authority,
      revoked: new Set(installation.register().revocations.map(({ serial }) => serial)),
      history: this.history.current,
    };
  }

  /** Fetches the states of the other agents that reply, and learns which backups they have written. */
  async peers(signal: AbortSignal): Promise<readonly PeerBackupState[]> {
    await this.load();
    const peers = await fetchPeerBackupStates(this.dependencies.installation, signal);
    for (const { state } of peers) if (state.history !== undefined) await this.history.merge(state.history);
    await this.attempts.updateFromPeers(peers);
    return peers;
  }

  member(etcd = this.dependencies.etcd): Promise<MemberFacts | undefined> {
    return readMemberFacts(etcd);
  }

  readMachine(): Promise<Machine> {
    return readMachine(this.dependencies.etcd, this.dependencies.operations);
  }

  /** Whether this node's member contains the backup's last writes. False if that can't be checked. */
  async hasDataOf(manifest: SnapshotManifest, signal: AbortSignal): Promise<boolean> {
    try {
      return await continuesBackup(await this.dependencies.etcd.endpoint(), this.node, manifest, signal);
    } catch {
      signal.throwIfAborted();
      return false;
    }
  }

  /** Whether there is reason to think that this node's member is outside the cluster. */
  async isOutsideCluster(signal: AbortSignal): Promise<boolean> {
    return whyOutsideCluster(await fetchClusterView(this.dependencies, signal), this.node) !== undefined;
  }

  /** The cluster's identity, as used in file names and manifests. */
  cluster(fallback?: {
    readonly name?: string | undefined;
    readonly uid?: string | undefined;
  }): TakeBackupOptions['cluster'] {
    const clusterRecord = this.dependencies.installation.register().cluster;
    const name = clusterRecord?.name ?? fallback?.name ?? 'cluster';
    const uid = clusterRecord?.uid ?? fallback?.uid;
    return uid === undefined ? { name } : { name, uid };
  }

  /** Why this node must not start `work` right now. Undefined if it may. */
  async whyBlocked(work: Work): Promise<string | undefined> {
    if (this.awaitsValues && (work === 'backup' || work === 'retention')) {
      return 'the agent was deployed again, and has not read the values yet';
    }
    return whyNotAdmitted(work, await this.dependencies.operations.holds());
  }

  /**
   * The ID of a restore or recovery that is open on this node or a peer. Such an operation may still need any of the
   * backups.
   */
  async findOpenRestore(peers: readonly PeerBackupState[]): Promise<string | undefined> {
    const operationIds = [
      await this.dependencies.operations.openOperation(),
      ...peers.map(({ state }) => state.openOperation),
    ];
    return operationIds.find((id) => id !== undefined && replacesClusterData(id));
  }

  /** Why this cluster may be a clone, which must leave the original's files alone. */
  async whyMayBeClone(peers: readonly PeerBackupState[]): Promise<string | undefined> {
    const changedPeer = peers.find(({ state }) => state.machineChange !== undefined);
    const node = (await this.machine.check()) === undefined ? changedPeer?.node : this.node;
    return node && `${node} may be a clone`;
  }

  /** The files that any agent is reading, or the reason why nothing may be deleted now. */
  async filesInUse(peers: readonly PeerBackupState[]): Promise<ReadonlySet<string> | string> {
    const restoreId = await this.findOpenRestore(peers);
    if (restoreId !== undefined) return `operation ${restoreId} is open`;
    return (await this.whyBlocked('retention')) ?? filesInUseByAgents(this.stores, peers);
  }

  get schedules(): readonly ScheduleRecord[] {
    return readSchedules(this.dependencies.installation.register()).schedules;
  }

  get takesIncrements(): boolean {
    return this.schedules.some(({ incrementMinutes, paused }) => incrementMinutes !== undefined && paused !== true);
  }

  async role(etcd = this.dependencies.etcd) {
    try {
      using client = new MemberClient(await etcd.endpoint());
      const status = await client.status(statusTimeoutMs);
      return memberRoleOf(status, status.header.memberId);
    } catch {
      return undefined;
    }
  }

  /** Whether this node runs only an API server and can connect to the external etcd. */
  async isRemote(): Promise<boolean> {
    return (await localOrRemoteMemberEndpoint(this.dependencies.etcd).catch(() => undefined))?.isRemote === true;
  }

  /** Whether a schedule's recovery bundles must hold Kubernetes' keys. An etcd without Kubernetes has none. */
  needsKeys({ withPki }: ScheduleRecord): boolean {
    return withPki === true && this.cluster().uid !== undefined;
  }

  /** Whether this node's member is known to have every committed write. */
  async isConfirmed(): Promise<boolean> {
    try {
      using client = new MemberClient(await localOrRemoteMemberEndpoint(this.dependencies.etcd));
      return 'revision' in (await client.confirmRead(confirmTimeoutMs));
    } catch {
      return false;
    }
  }
}

/** Whether a schedule's backups are encrypted, according to this node's definition of the store. */
export function isScheduleEncrypted(schedule: ScheduleRecord, stores: BackupStoreManager): boolean {
  const store = stores.definitions().find(({ name }) => name === schedule.store);
  return isEncrypted(schedule, store);
}

/** @throws {Failure} `unknown-schedule`. */
export function getScheduleByName(schedules: readonly ScheduleRecord[], name: string): ScheduleRecord {
  const schedule = schedules.find((schedule) => schedule.name === name);
  if (schedule !== undefined) return schedule;
  throw wrongUsageFailure({
    reason: 'unknown-schedule',
    what: `there is no schedule named "${name}"`,
    why:
      schedules.length === 0
        ? 'no schedule is set'
        : `defined: ${schedules.map((schedule) => schedule.name).join(', ')}`,
    next: advise`$ kubectl etcd schedule list`,
  });
}
