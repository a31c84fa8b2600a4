import { EventEmitter } from 'node:events';
import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { memberApi } from '../../core/api/routes/members.ts';
import { operationApi } from '../../core/api/routes/operations.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import { readReply } from '../../core/api/routes/read-reply.ts';
import { messageOf } from '../../core/base/errors/failure.ts';
import { isScheduledDefrag } from '../../core/cluster/operation/defrag.ts';
import { replacesClusterData } from '../../core/cluster/operation/kinds.ts';
import type { ConfigurationDraft, MemberHostState } from '../../core/cluster/operation/member-host.ts';
import { type StoredOperation, type NodeState } from '../../core/cluster/operation/messages.ts';
import type { RelayReply, RelayRequest } from '../../core/cluster/operation/member-requests.ts';
import type { PreflightReply, PreflightRequest } from '../../core/cluster/operation/needs.ts';
import { stagedManifestsFolder } from '../../core/cluster/operation/paths.ts';
import { type Phase, type Plan, allSteps } from '../../core/cluster/operation/plan.ts';
import { operationStateOf } from '../../core/cluster/operation/state.ts';
import type { Workload } from '../../core/cluster/operation/workload.ts';
import { freeChunksAfterUse, joinChunks } from '../../core/base/protocol/block-buffers.ts';
import { readBlocks } from '../../core/base/protocol/block-reader.ts';
import { decodeJson } from '../../core/base/protocol/decode.ts';
import { SerialQueue } from '../../core/base/async/serial-queue.ts';
import { createWorkloadControl } from '../control/control.ts';
import { relayToOwnMember } from '../etcd/own-connection.ts';
import { createMemberReach, type MemberNetwork } from '../etcd/reach-member.ts';
import { databasePatch } from '../etcd-tools/patch.ts';
import type { Hold } from '../../core/cluster/etcd/admission.ts';
import { HostFilesystem } from '../host/fs/root.ts';
import { createHostCommandRunner } from '../host/host-commands.ts';
import { needsKubeletClientGrant } from '../api-server/permissions.ts';
import {
  isEtcdOfOtherCluster,
  readEtcdCaIdentities,
  readKubernetesCaIdentities,
} from '../inspect/cluster-identifiers.ts';
import { findDetachedData } from '../inspect/detached-data.ts';
import { etcdEvenIfHeld } from '../inspect/held-etcd.ts';
import { inspectFencedCopy } from '../inspect/inspect-data.ts';
import {
  findEtcdIncludingStopped,
  findEtcdSetup,
  inspectNodeState,
  readManifestsIncludingStopped,
  type NodeStateDependencies,
} from '../inspect/inspect-for-operation.ts';
import { inspectMemberHost } from '../inspect/inspect-member-host.ts';
import { checkNodeRequirements } from '../inspect/needs/check-needs.ts';
import { OfflineSnapshotter } from '../inspect/stopped-snapshot.ts';
import { discoverNodeWorkloads } from '../inspect/workloads.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { DetectedEtcdConfig } from '../setups/driver.ts';
import { type LocalEtcdAccessor, withCachedEtcd } from '../setups/local-etcd.ts';
import { findDetachedEtcd } from '../setups/open-files.ts';
import { openEtcdInstanceCache } from '../setups/other-etcds.ts';
import { ReceivedFileHashes } from './received-file-hashes.ts';
import { closeOperationOnFencedNode } from './close.ts';
import { DeadMemberMonitor, StrangerDetector } from './dead-member-monitor.ts';
import { FenceEnforcer } from './fence-enforcer.ts';
import { lastSeenEtcdVersion, EtcdToolCache } from './tool-cache.ts';
import { listSafetySnapshots } from './retained-data.ts';
import { checkDatabaseCopyRequirements, assertStepRequirements } from './needs.ts';
import type { NodeOperationContext, OperationDependencies } from './node-operations.ts';
import { isFreeOfOldData } from './old-data.ts';
import { StepRunner } from './runner.ts';
import { UploadForwarder } from './sharing.ts';
import { restartFailedEtcdUnit } from './restart-failed-unit.ts';
import type { ConnectedStepContext } from './steps/step.ts';
import { OperationStore } from './store.ts';
import { assertPlanAssumptionsHold, PhaseVerificationCache } from './verify.ts';
import { listDisabledStaticPods, listHeldPods, explainMissingEtcd } from './workloads-set-aside.ts';

/** Wires together this agent's operation store, step runner and fence enforcer. */
export class NodeOperationService implements NodeOperationContext {
  readonly node: string;
  readonly root: HostFilesystem;
  readonly store: OperationStore;
  readonly runner: StepRunner;
  readonly fenceEnforcer: FenceEnforcer;
  readonly offlineSnapshotter: OfflineSnapshotter;
  readonly verifications: PhaseVerificationCache;
  readonly dependencies: OperationDependencies;
  readonly outcomes = new EventEmitter();
  readonly receivedFiles = new ReceivedFileHashes();
  readonly uploadForwarder = new UploadForwarder();
  /** Serializes changes, so that two requests can't both find that no operation is open. */
  readonly changeQueue = new SerialQueue();
  readonly #deadMembers = new DeadMemberMonitor();
  readonly #strangers = new StrangerDetector();
  readonly #toolCache: EtcdToolCache;

  constructor(dependencies: OperationDependencies) {
    const { node, hostRoot, stateDirectory } = dependencies.configuration;
    this.dependencies = dependencies;
    this.node = node;
    this.root = new HostFilesystem(hostRoot);
    this.store = new OperationStore({ stateDirectory, node });
    this.#toolCache = new EtcdToolCache({
      etcd: dependencies.etcd,
      stateDirectory,
      root: this.root,
      log: dependencies.log,
    });
    this.verifications = new PhaseVerificationCache(node, async (operation, phase) =>
      this.#assertAssumptionsHold(operation, phase),
    );
    this.runner = new StepRunner({
      node,
      store: this.store,
      contextFor: (plan, progress) => this.#createStepContext(plan, progress),
      beforeStep: async (operation, step) => {
        // Wait until etcd's programs are cached. The step may need them, or may remove the container that they are
        // being copied from.
        await this.#toolCache.waitForFirstCopy();
        await this.verifications.beforeStep(operation, step);
        // Delete the upload's spool file before a build, which may need the disk space. By now, the other nodes have
        // had their chance to read it.
        if (step.does.kind === 'build') await this.uploadForwarder.release();
        await checkDatabaseCopyRequirements(this, operation, step);
        if (operation.journal.some((record) => record.event === 'failed' && record.step === step.id)) {
          await restartFailedEtcdUnit(operation.plan, step, createHostCommandRunner(hostRoot));
        }
        if (step.does.kind === 'stop' && step.does.workloads.some(({ component }) => component === 'etcd')) {
          await dependencies.etcd.admission?.evictReaders();
        }
      },
    });
    this.fenceEnforcer = new FenceEnforcer({
      node,
      stateDirectory,
      root: this.root,
      fences: dependencies.fences,
      isOtherCluster: (ourMarks) => isEtcdOfOtherCluster(ourMarks, dependencies.etcd, this),
      isEmptyMachine: (stopped) => isFreeOfOldData(this, stopped),
      log: dependencies.log,
      workloads: () => this.#discoverWorkloads(),
      control: (workload) => this.#createControl(workload),
      closeOperation: (operation) => closeOperationOnFencedNode(this, operation),
    });
    this.offlineSnapshotter = new OfflineSnapshotter({
      node,
      root: this.root,
      stateDirectory,
      nodeState: () => this.nodeState(),
    });
  }

  readonly nodeState = async (): Promise<NodeState> => {
    const dependencies = this.#nodeStateDependencies();
    const nodeState = await explainMissingEtcd(await inspectNodeState(dependencies), this);
    return await this.#withAgentState(nodeState, dependencies);
  };

  /** Like `nodeState`, but falls back to `draftManifest` if the node has no usable etcd manifest. */
  readonly nodeStateWith = async (draftManifest?: NodeStateDependencies['draftManifest']): Promise<NodeState> =>
    await this.#withAgentState(await inspectNodeState({ ...this.#nodeStateDependencies(), draftManifest }));

  /** Inspects this node for a member that is about to run here. See agent/inspect/inspect-member-host.ts. */
  readonly host = async (draft: ConfigurationDraft | undefined): Promise<MemberHostState> => {
    const { node, root, store } = this;
    const { processDirectory } = this.dependencies.configuration;
    const listDisabledPods = () => listDisabledStaticPods({ node, root, store });
    const hostState = await inspectMemberHost(
      { ...this.#nodeStateDependencies(), parked: listDisabledPods, processDirectory },
      draft,
    );
    return { ...hostState, survey: await this.#withAgentState(hostState.survey) };
  };

  /** The ID of the open operation. If a repair and a stalled restore are both open, returns the restore's ID. */
  async openOperation(): Promise<string | undefined> {
    // Ignore an unreadable journal here, because the operation routes report it.
    const openOperations = await this.store.all(() => false).catch(() => []);
    const ids = openOperations.flatMap(({ plan, closed }) => (closed ? [] : plan.id));
    return ids.find(replacesClusterData) ?? ids[0];
  }

  /**
   * Lists the reasons why operations currently block background work on this node. An interrupted operation blocks
   * nothing, unless it replaces the cluster's data.
   */
  async holds(): Promise<Hold[]> {
    if (this.fenceEnforcer.fence !== undefined) return [{ on: 'data', why: 'this node is fenced' }];
    const stagedNames = (await this.root.namesIn(stagedManifestsFolder)) ?? [];
    if (stagedNames.some((name) => name.startsWith('kube-apiserver.'))) {
      return [{ on: 'data', why: 'this node is being rebuilt' }];
    }
    const id = await this.openOperation();
    if (id === undefined) return [];
    if (replacesClusterData(id)) return [{ on: 'data', why: `operation ${id} is open` }];
    return this.runner.isBusy ? [{ on: 'member', why: `operation ${id} is running here` }] : [];
  }

  /**
   * The static pods that operations are keeping stopped. Empty on a fenced node, where the fence enforcer tracks the
   * stopped pods instead.
   */
  readonly heldPods = async (): Promise<Workload[]> =>
    this.fenceEnforcer.fence === undefined ? await listHeldPods(this) : [];

  #nodeStateDependencies(): NodeStateDependencies & Pick<LocalEtcdAccessor, 'find' | 'process'> {
    const { configuration, etcd } = withCachedEtcd(this.dependencies);
    const { stateDirectory } = configuration;
    return {
      node: this.node,
      root: this.root.cached(),
      stateDirectory,
      find: () => etcd.find(),
      process: () => etcd.process(),
      endpoint: () => etcd.endpoint(),
      run: createHostCommandRunner(configuration.hostRoot),
      openOperation: async () => (await this.store.open())?.plan.id,
      cacheTools: (setup, reportedVersion) => this.#toolCache.cacheNow(setup, reportedVersion),
      log: (tailLines, signal) => etcd.logs({ tailLines, previous: false, follow: false }, signal),
      lastVersion: () => lastSeenEtcdVersion(stateDirectory),
      stoppedWorkloads: async () => [...(await this.fenceEnforcer.stoppedWorkloads()), ...(await this.heldPods())],
    };
  }

  /** Adds the agent's own state to an inspection. */
  async #withAgentState(nodeState: NodeState, cachedNode = this.#nodeStateDependencies()): Promise<NodeState> {
    const { fences, inPod, configuration } = this.dependencies;
    const { installedAt, isDeclared } = configuration;
    const [fence] = fences.ownFences();
    const { detached } = (await findDetachedData(cachedNode, this.root)) ?? {};
    return {
      ...nodeState,
      kubernetesCas: await readKubernetesCaIdentities(cachedNode),
      needsKubeletClientGrant: await needsKubeletClientGrant(nodeState.apiServer, cachedNode.root),
      enrolled: fences.isEnrolled(),
      snapshots: await listSafetySnapshots(this),
      succeeded: await listClusterReplacements(this),
      ...(fence && { fencedBy: fence.operation, fencedCopy: await inspectFencedCopy(nodeState, this.root) }),
      ...omitUndefined({
        inPod,
        installedAt,
        isDeclared,
        detached,
        damage: await this.dependencies.etcd.damage?.current(),
      }),
    };
  }

  readonly find = async (): Promise<DetectedEtcdConfig> => this.dependencies.etcd.find();

  /** Checks whether this node meets the requirements in the request, without changing anything. */
  async checkNeeds(request: PreflightRequest, signal: AbortSignal): Promise<PreflightReply> {
    const { node, root } = this;
    const { stateDirectory, processDirectory, hostRoot } = this.dependencies.configuration;
    const run = createHostCommandRunner(hostRoot);
    const etcd = this.#etcdOf(request);
    const networkOf = (nodes: readonly string[]) => this.#networkOf({ ...request, nodes });
    return await checkNodeRequirements(request, {
      node,
      root,
      stateDirectory,
      processDirectory,
      run,
      etcd,
      networkOf,
      signal,
    });
  }

  async relay(request: RelayRequest): Promise<RelayReply> {
    return await relayToOwnMember(request, this.#networkOf({ ...request, nodes: [] }));
  }

  /** Runs the background tasks until `signal` aborts. Never throws. */
  async run(signal: AbortSignal): Promise<void> {
    const { log, configuration } = this.dependencies;
    const etcdSetup = findEtcdSetup(this.#nodeStateDependencies());
    await Promise.all([
      // Warm the cache of closed operations now. After an upgrade from an agent without that cache, thousands of
      // journals may need to be read.
      listClusterReplacements(this).catch(() => undefined),
      etcdSetup
        .then((etcd) => etcd && this.offlineSnapshotter.removeLeftoverCopy(etcd.dataDir))
        .catch((error: unknown) => log(`a copy of the data may remain: ${messageOf(error)}`)),
      this.fenceEnforcer.run(signal),
      // A temporary agent doesn't cache etcd's programs in the background, since its state is deleted when it exits. An
      // inspection that needs the programs copies them on demand.
      configuration.isTemporary === true ? undefined : this.#toolCache.run(etcdSetup, signal),
    ]);
  }

  async #assertAssumptionsHold({ plan, journal }: StoredOperation, phase: Phase): Promise<void> {
    const { root, node } = this;
    const { requestPeer } = this.dependencies;
    const assumptions = (phase.assumes ?? []).filter((assume) => assume.node === node).map(({ assumes }) => assumes);
    await assertPlanAssumptionsHold(assumptions, {
      node,
      root,
      signal: new AbortController().signal,
      fencedBy: this.fenceEnforcer.fence?.operation,
      etcd: () => this.#etcdOf(plan).endpoint(),
      reach: createMemberReach(this.#networkOf(plan)),
      hasTouched: operationStateOf(plan, new Map([[node, journal]])).touched,
      deadMembers: this.#deadMembers,
      isStrangerAt: (url) => this.#strangers.isAt(url, this.#etcdOf(plan), this),
      askAgent: async (peer, signal) => text(requestPeer(peer, agentApi.report.request(), signal)),
    });
  }

  #etcdOf({ etcd: address }: Pick<Plan, 'etcd'>): LocalEtcdAccessor {
    const { etcd } = this.dependencies;
    return address === undefined ? etcd : (etcd.select?.(address) ?? etcd);
  }

  #networkOf(plan: Pick<Plan, 'etcd'> & Pick<MemberNetwork, 'nodes'>): MemberNetwork {
    const { node, root } = this;
    const findStopped = async (error: unknown) => {
      if (plan.etcd !== undefined) throw error;
      const dependencies = this.#nodeStateDependencies();
      const manifests = await readManifestsIncludingStopped(dependencies, await dependencies.stoppedWorkloads());
      return await findEtcdIncludingStopped(manifests, dependencies);
    };
    return {
      node,
      root,
      nodes: plan.nodes,
      find: () => this.#etcdOf(plan).find().catch(findStopped),
      askAgent: (peer, body, signal) => {
        const request = memberApi.relay.request({ body: { ...body, etcd: plan.etcd } });
        return readReply(request, this.dependencies.requestPeer(peer, request, signal), { node: peer });
      },
    };
  }

  #createStepContext(plan: Plan, progress: ConnectedStepContext['progress']): ConnectedStepContext {
    const { configuration, requestPeer, fences, recordCluster } = this.dependencies;
    const { id: operation } = plan;
    const etcd = this.#etcdOf(plan);
    const { node, hostRoot, stateDirectory } = configuration;
    const run = createHostCommandRunner(hostRoot);
    const signal = new AbortController().signal;
    const params = { id: operation };
    const ask = <Reply extends v.GenericSchema>(from: string, request: AgentRequest<Reply>, what: string) =>
      readReply(request, requestPeer(from, request, signal), { what, node: from });
    return {
      node,
      operation,
      stateDirectory,
      run,
      progress,
      signal,
      fences,
      etcdAuthorities: () => readEtcdCaIdentities(etcdEvenIfHeld({ etcd: this.#etcdOf(plan), operations: this }), this),
      recordCluster,
      isRoutine: isScheduledDefrag(plan),
      root: this.root,
      receivedFiles: this.receivedFiles,
      folder: this.store.folderOf(operation),
      etcd: () => etcd.endpoint(),
      reach: createMemberReach(this.#networkOf(plan)),
      etcdProcess: () => etcd.process(),
      isEtcdDetached: async () => (await findDetachedEtcd(etcd, this.root)) !== undefined,
      etcdOptions: async () => (await etcd.find()).activeOptions,
      findEtcd: async () => (await etcd.find()).etcd,
      requireNeeds: (step, scope) =>
        assertStepRequirements(this, plan, {
          steps: [{ id: step.kind, node, does: step }],
          nodes: scope === 'here' ? [node] : plan.nodes,
        }),
      verifyAgain: async () => {
        const storedOperation = await this.store.read(operation);
        const runningStepId = storedOperation.journal.findLast((record) => record.event === 'begun')?.step;
        const phase = plan.phases.find(({ steps }) => steps.some(({ id }) => id === runningStepId));
        if (phase !== undefined) await this.#assertAssumptionsHold(storedOperation, phase);
      },
      control: (workload) => this.#createControl(workload),
      fetch: (from, file) => {
        const request = operationApi.downloadFile.request({ params: { id: operation, file } });
        return joinChunks(freeChunksAfterUse(requestPeer(from, request, signal)));
      },
      fetchDuringUpload: (from, file) => {
        const request = operationApi.followUpload.request({ params: { id: operation, file } });
        return readBlocks(freeChunksAfterUse(requestPeer(from, request, signal)), { what: 'the snapshot', node: from });
      },
      fetchPatch: async (from, file) => {
        const request = operationApi.snapshotPatch.request({ params: { id: operation, file } });
        const reply = await text(requestPeer(from, request, signal));
        return decodeJson(v.nullable(databasePatch), reply, { what: 'the changed pages', node: from }) ?? undefined;
      },
      fetchAuthorities: async (from) =>
        (await ask(from, operationApi.copyAuthorities.request({ params }), 'the CA certificates')).authorities,
      fetchJoinFiles: async (from) =>
        (await ask(from, operationApi.copyJoinFiles.request({ params }), 'the keys')).files,
      fetchPair: (from, body) => ask(from, operationApi.issueKeyPair.request({ params, body }), 'the new certificate'),
    };
  }

  #createControl(workload: Workload) {
    const { node, hostRoot, processDirectory } = this.dependencies.configuration;
    return createWorkloadControl(workload, {
      node,
      root: this.root,
      run: createHostCommandRunner(hostRoot),
      processDirectory,
    });
  }

  /** Lists this node's workloads. In local mode, the only workload is the etcd process. */
  async #discoverWorkloads(): Promise<Workload[]> {
    const { node, processDirectory, stateDirectory } = this.dependencies.configuration;
    if (processDirectory !== undefined) return [{ by: 'process', component: 'etcd' }];
    const otherEtcdInstances = await openEtcdInstanceCache(stateDirectory).all();
    return discoverNodeWorkloads(await readManifests(this.root), { root: this.root, node, others: otherEtcdInstances });
  }
}

/**
 * Lists the clusters that this node's operations have replaced, with their replacements. This shows which old data is
 * safe to move aside, because its cluster was replaced on purpose.
 */
async function listClusterReplacements({
  store,
}: Pick<NodeOperationContext, 'store'>): Promise<NonNullable<NodeState['succeeded']>> {
  const replacements = await store.clusterReplacements(clusterReplacementsOf);
  return [
    ...new Map(replacements.map((replacement) => [`${replacement.from} ${replacement.to}`, replacement])).values(),
  ];
}

function clusterReplacementsOf({ plan, journal }: StoredOperation): NonNullable<NodeState['succeeded']> {
  const exchangeStepIds = allSteps(plan)
    .filter(({ does: step }) => step.kind === 'exchange')
    .map(({ id }) => id);
  const exchangeRecords = journal.filter((record) => 'step' in record && exchangeStepIds.includes(record.step));
  if (!exchangeRecords.some(({ event }) => event === 'done')) return [];
  const steps = allSteps(plan).map(({ does: step }) => step);
  const checkStep = steps.find((step) => step.kind === 'check');
  if (checkStep === undefined) return [];
  const { identity, revisionAtLeast: revision } = checkStep;
  const newClusterId = identity.clusterId;
  const previousClusterIds = [
    ...steps.flatMap((step) => (step.kind === 'force-new-cluster' ? [step.clusterId] : [])),
    ...plan.phases.flatMap(({ assumes = [] }) =>
      assumes.flatMap(({ assumes: assumption }) => (assumption.that === 'data' ? [assumption.clusterId] : [])),
    ),
  ];
  const isInPlace = exchangeRecords.at(-1)?.event === 'done';
  const replacedIds = isInPlace ? [...new Set(previousClusterIds)].filter((from) => from !== newClusterId) : [];
  // If there was no old data, or the exchange was rolled back, the new cluster replaced nothing. Record it anyway, as
  // replacing itself, because clients may have seen its revisions.
  return (replacedIds.length === 0 ? [newClusterId] : replacedIds).map((from) => ({
    from,
    to: newClusterId,
    revision,
  }));
}
