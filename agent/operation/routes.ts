import { join } from 'node:path';
import { agentApi } from '../../core/api/routes/agent.ts';
import type { EndpointAddress } from '../../core/api/routes/endpoint.ts';
import { memberApi } from '../../core/api/routes/members.ts';
import { nodeStateApi } from '../../core/api/routes/node-state.ts';
import { coordinatorApi, operationApi, retainedDataApi, claimParam } from '../../core/api/routes/operations.ts';
import { Failure, advise, refusalFailure, catchFailure } from '../../core/base/errors/failure.ts';
import type { RunDirection } from '../../core/cluster/operation/coordinator-messages.ts';
import type { CaKeyPairsReply, KeyPairReply } from '../../core/cluster/operation/member-host.ts';
import type {
  OperationsReply,
  SetRunDirectionRequest,
  StoredOperation,
  NodeStateReply,
} from '../../core/cluster/operation/messages.ts';
import { allSteps, type NodeStep, type Plan } from '../../core/cluster/operation/plan.ts';
import { operationStateOf } from '../../core/cluster/operation/state.ts';
import { readFileWithReusedBuffer } from '../../core/base/protocol/block-buffers.ts';
import { readBlocks } from '../../core/base/protocol/block-reader.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import { findApiServer } from '../api-server/api-server.ts';
import type { HostNode } from '../host/fs/root.ts';
import { type EndpointRequest, type Reply, type Route, type Routes, route } from '../../core/api/server/route.ts';
import { findFilesWithAddresses } from '../inspect/addresses.ts';
import { findRunningKubeadm } from '../inspect/running-kubeadm.ts';
import { inspectSharedKeys } from '../inspect/shared-keys.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { IncomingRequest } from '../../core/api/server/request.ts';
import { jsonLinesReply, snapshotReply } from '../../core/api/server/stream-replies.ts';
import type { DetectedEtcdConfig } from '../setups/driver.ts';
import { closeOperation } from './close.ts';
import { OperationCoordinator } from './coordinator/coordinator.ts';
import { readJoinFiles } from './join-template.ts';
import { deleteRetainedData, listRetainedData } from './retained-data.ts';
import type { NodeOperationService } from './operations.ts';
import { streamDatabasePatchWhenReady, databasePatchPath } from './sharing.ts';
import { issueKeyPairLocally } from './steps/issue-certificates.ts';
import { alreadyClosedRefusal } from './store.ts';

export function createOperationCoordinator(operations: NodeOperationService): OperationCoordinator {
  const coordinator: OperationCoordinator = new OperationCoordinator(operations, (request) =>
    handleOperationRequest(operations, coordinator, request),
  );
  return coordinator;
}

export function operationRoutes(
  operations: NodeOperationService,
  coordinator = createOperationCoordinator(operations),
): Routes {
  const { node, store, nodeState, offlineSnapshotter } = operations;
  return [
    route(nodeStateApi.current, (): Promise<NodeStateReply> => nodeState()),

    route(operationApi.preflight, async (request) => await operations.checkNeeds(await request.json(), request.signal)),

    route(memberApi.relay, async (request) => await operations.relay(await request.json())),

    route(memberApi.findAddresses, async (request) => {
      const { addresses } = await request.json();
      return await findFilesWithAddresses(addresses, await nodeState(), operations);
    }),

    route(agentApi.snapshotOfStopped, async ({ query, signal }) =>
      snapshotReply(await offlineSnapshotter.open(signal), query.compression, node),
    ),

    route(operationApi.list, async ({ query: { after } }) => {
      const page: OperationsReply =
        after === undefined ? { node, operations: await store.all() } : { node, ...(await store.page(after)) };
      return { ...page, operations: page.operations.map(coordinator.describe) };
    }),

    route(operationApi.open, async (request) => {
      const newPlan = await request.json();
      if (!newPlan.nodes.includes(node)) {
        throw new Failure({ reason: 'wrong-node', what: `operation ${newPlan.id} does not involve this node`, node });
      }
      const liftsFence = allSteps(newPlan).some((step) => step.node === node && step.does.kind === 'lift-fence');
      if (!liftsFence) operations.fenceEnforcer.assertNotFenced();
      const wasNewlyOpened = await operations.changeQueue.run(() => store.begin(newPlan));
      return { taken: wasNewlyOpened };
    }),

    { endpoint: operationApi.byId, handle: (request) => handleOperationRequest(operations, coordinator, request) },

    route(coordinatorApi.candidate, (request) => coordinator.candidate(request)),

    route(retainedDataApi.list, async () => ({ node, kept: await listRetainedData(operations) })),

    route(retainedDataApi.delete, async ({ query: { operationIds, revision, members = 0, clusters } }) => {
      const liveCluster = revision === undefined ? undefined : { revision, members, clusters };
      const { deleted, needed: stillNeededFailures } = await deleteRetainedData(operations, operationIds, liveCluster);
      return { node, kept: deleted, needed: stillNeededFailures.map((failure) => failureToRecord(failure, node)) };
    }),
  ];
}

/** Handles the requests under `/v1/operations/ID/`. */
async function handleOperationRequest(
  operations: NodeOperationService,
  coordinator: OperationCoordinator,
  request: IncomingRequest,
): Promise<Reply> {
  const [id = '', action = '', name = '', ...extraSegments] = request.rest
    .replace(/\?.*$/, '')
    .split('/')
    .map(decodeURIComponent);
  const { method } = request;
  if (extraSegments.length > 0) throw unknownRequestFailure(`${method} ${action}`);
  const operation = await operations.store.read(id);
  const subpath = action === 'coordinator' ? `${action}/${name}` : action;
  const matchesRequest = ({ endpoint }: Route) => endpoint.method === method && subpathOf(endpoint) === subpath;

  const anyStateRoute = anyStateRoutes(operations, coordinator, operation, name).find(matchesRequest);
  if (anyStateRoute !== undefined) return await anyStateRoute.handle(request);

  if (operation.closed) throw alreadyClosedRefusal(id, operations.node);
  await coordinator.assertClaim(id, claimParam.read(request.query));
  const openRoute = openOperationRoutes(operations, operation, name).find(matchesRequest);
  if (openRoute === undefined) throw unknownRequestFailure(`${method} ${action}`);
  return await openRoute.handle(request);
}

/** The fixed segments after the operation's ID, such as `do` or `coordinator/stop`. */
function subpathOf({ path }: EndpointAddress): string {
  const segments = path.slice(operationApi.byId.path.length).split('/');
  return segments.filter((segment) => !segment.startsWith(':')).join('/');
}

/** The routes that don't require a coordinator's claim, and that work even after the operation is closed. */
function anyStateRoutes(
  { store, node }: NodeOperationService,
  coordinator: OperationCoordinator,
  operation: StoredOperation,
  fileName: string,
): Routes {
  const { plan } = operation;
  return [
    ...coordinator.routesFor(operation),
    route(operationApi.get, () => coordinator.describe(operation)),
    route(operationApi.downloadFile, () => {
      // Offer only what another node is to copy. A node's new configuration has its private keys.
      const isCopied = allSteps(plan).some(
        ({ does }) => does.kind === 'receive' && does.file === fileName && 'from' in does,
      );
      const steps = isCopied ? allSteps(plan) : [];
      const { file } = findReceiveStep(steps, fileName, node);
      return { headers: {}, bytes: readFileWithReusedBuffer(join(store.folderOf(plan.id), file)) };
    }),
  ];
}

/**
 * The routes that work only while the operation is open.
 * @param name the step, file or phase at the end of the request path.
 */
function openOperationRoutes(operations: NodeOperationService, operation: StoredOperation, name: string): Routes {
  const { store, runner, node } = operations;
  const { plan } = operation;
  const { id } = plan;
  const runStep = (direction: RunDirection) => {
    const step = allSteps(plan).find((candidate) => candidate.id === name && candidate.node === node);
    if (step === undefined) throw new Failure({ reason: 'unknown-step', what: `${id} has no step ${name} here`, node });
    return jsonLinesReply(runner.run(id, step, direction));
  };
  return [
    route(operationApi.applyStep, () => runStep('do')),
    route(operationApi.undoStep, () => runStep('undo')),

    route(operationApi.uploadFile, async ({ bytes }) => {
      const receiveStep = findReceiveStep(allSteps(plan), name, node);
      const folder = store.folderOf(id);
      const upload = { plan, folder, sizeBytes: receiveStep.sizeBytes, blocks: bytes({ isBulk: true }) };
      await operations.uploadForwarder.forward(upload, (blocks) =>
        operations.receivedFiles.receive(
          receiveStep,
          readBlocks(blocks, { what: 'the snapshot', node }),
          { folder, node },
          () => undefined,
        ),
      );
      return {};
    }),

    route(operationApi.followUpload, () => ({ headers: {}, bytes: operations.uploadForwarder.follow(id) })),

    route(operationApi.snapshotPatch, ({ signal }) => {
      const file = join(store.folderOf(id), databasePatchPath(findReceiveStep(allSteps(plan), name, node).file));
      return { headers: {}, bytes: streamDatabasePatchWhenReady(file, () => runner.isBusy, signal) };
    }),

    route(operationApi.replacePlan, async (request) => {
      const newPlan = await request.json();
      if (newPlan.id !== id || !newPlan.nodes.includes(node)) throw unknownRequestFailure(`PUT plan of ${newPlan.id}`);
      await operations.changeQueue.run(() => runner.queue.run(() => store.replacePlan(newPlan)));
      return await store.read(id);
    }),

    route(operationApi.verifyPhase, async () => {
      await operations.verifications.verify(operation, name);
      return {};
    }),

    route(operationApi.setDirection, async (request) => {
      await switchRollbackOrForward(operations, id, await request.json());
      return await store.read(id);
    }),

    route(operationApi.copyAuthorities, (request) => readCaKeyPairsForPeer(plan, request, operations)),
    route(operationApi.copyJoinFiles, ({ caller, signal }) =>
      readJoinFiles(joinFilesPlannedFor(caller, plan, node), operations, signal),
    ),
    route(operationApi.issueKeyPair, (request) => issueKeyPairForPeer(plan, request, operations)),

    route(operationApi.close, async (request) => {
      const body = await request.json();
      await operations.changeQueue.run(() => closeOperation(operations, plan, body));
      await operations.uploadForwarder.release();
      return await store.read(id);
    }),
  ];
}

/** The step that receives this file on this node. */
function findReceiveStep(steps: readonly NodeStep[], file: string, node: string) {
  for (const step of steps) {
    if (step.node === node && step.does.kind === 'receive' && step.does.file === file) return step.does;
  }
  throw new Failure({ reason: 'unknown-file', what: `no step of this operation needs a file ${file}`, node });
}

function unknownRequestFailure(description: string): Failure {
  return new Failure({ reason: 'unknown-request', what: `this agent does not know the request ${description}` });
}

/**
 * Switches an operation to rolling back, or forward again, once the running step has ended.
 * @throws {Failure} `operation-closed`; `already-served`; `kubeadm-running`; `being-rolled-back`.
 */
async function switchRollbackOrForward(
  { node, root, store, runner }: NodeOperationService,
  id: string,
  { way: direction, by: requestedBy, force }: SetRunDirectionRequest,
): Promise<void> {
  await runner.queue.run(async () => {
    const { plan, closed, journal } = await store.read(id);
    if (closed) throw alreadyClosedRefusal(id, node);
    const { served, touched } = operationStateOf(plan, new Map([[node, journal]]));
    if (direction === 'back' && served && force !== true) {
      throw refusalFailure({
        reason: 'already-served',
        what: `cannot roll back operation ${id}: it has continued on this node in the meantime, and clients may already have used the new data`,
        node,
        next: advise`$ kubectl etcd operation show ${id}`,
      });
    }
    // The plugin checks this before it asks, but a node that rolls back by itself has no safety review.
    const kubeadm = direction === 'back' && touched && force !== true ? await findRunningKubeadm(root) : undefined;
    if (kubeadm !== undefined) {
      throw refusalFailure({
        reason: 'kubeadm-running',
        what: `cannot roll back operation ${id} while kubeadm ${kubeadm.command} is running`,
        node,
        next: 'try again when kubeadm has finished',
      });
    }
    const hasBegunUndo = journal.some(({ event }) => ['undoing', 'undone', 'undo-failed'].includes(event));
    if (direction === 'on' && hasBegunUndo) {
      throw refusalFailure({
        reason: 'being-rolled-back',
        what: `operation ${id} is being rolled back on this node`,
        node,
        next: advise`continue the rollback: $ kubectl etcd operation rollback ${id}`,
      });
    }
    await store.append(id, { event: 'turned', way: direction, at: new Date().toISOString(), by: requestedBy });
  });
}

/**
 * Returns the CAs and private keys that the plan copies to the calling node. Only that node's agent may request them,
 * and only keys that all control-plane nodes share are ever returned.
 * @throws {Failure} `authority-withheld`.
 */
export async function readCaKeyPairsForPeer(
  plan: Plan,
  { caller }: Pick<IncomingRequest, 'caller'>,
  { node, root, find }: HostNode & { readonly find: () => Promise<DetectedEtcdConfig> },
): Promise<CaKeyPairsReply> {
  if (caller.by !== 'network' || caller.role !== 'agent') {
    throw authorityWithheldRefusal(node, 'only agents can get it');
  }
  const plannedAuthorities = allSteps(plan).flatMap((step) =>
    step.node === caller.name && step.does.kind === 'fetch-authority' && step.does.from === node
      ? step.does.authorities
      : [],
  );
  if (plannedAuthorities.length === 0) {
    throw authorityWithheldRefusal(node, `${plan.id} does not copy one from here to ${caller.name}`);
  }
  const etcdConfig = await catchFailure(find());
  const apiServer = await findApiServer(await readManifests(root), { root, node });
  const ownKeys = await inspectSharedKeys(etcdConfig instanceof Failure ? {} : etcdConfig, apiServer, root);
  return {
    authorities: await Promise.all(
      plannedAuthorities.map(async ({ source }) => {
        if (!ownKeys.some(({ certFile, keyFile }) => certFile === source.certFile && keyFile === source.keyFile)) {
          throw authorityWithheldRefusal(node, `this node does not use ${source.certFile}`);
        }
        const [certificate, key] = await Promise.all([root.readText(source.certFile), root.readText(source.keyFile)]);
        return { certificate, key };
      }),
    ),
  };
}

/**
 * The files that the plan copies from this node to the calling agent's node.
 * @throws {Failure} `authority-withheld`.
 */
export function joinFilesPlannedFor(caller: IncomingRequest['caller'], plan: Plan, node: string): readonly string[] {
  if (caller.by !== 'network' || caller.role !== 'agent') {
    throw authorityWithheldRefusal(node, 'only agents can get it');
  }
  for (const { node: stepNode, does } of allSteps(plan)) {
    if (stepNode === caller.name && does.kind === 'kubeadm-join' && does.from === node) return does.template.files;
  }
  throw authorityWithheldRefusal(node, `${plan.id} does not join ${caller.name} through this node`);
}

/**
 * Issues a certificate and key for the calling node, as the plan says, so that the CA's key can stay here.
 * @throws {Failure} `authority-withheld`.
 */
export async function issueKeyPairForPeer(
  plan: Plan,
  request: Pick<EndpointRequest<typeof operationApi.issueKeyPair>, 'caller' | 'json'>,
  { node, root }: HostNode,
): Promise<KeyPairReply> {
  const { caller } = request;
  if (caller.by !== 'network' || caller.role !== 'agent') {
    throw authorityWithheldRefusal(node, 'only agents can use it');
  }
  const { certFile, old: oldCertificate } = await request.json();
  const pair = allSteps(plan)
    .flatMap((step) => (step.node === caller.name && step.does.kind === 'issue-certificates' ? step.does.pairs : []))
    .find((candidate) => candidate.issuedOn === node && candidate.certFile === certFile);
  if (pair === undefined) {
    throw authorityWithheldRefusal(node, `${plan.id} does not issue ${certFile} here for ${caller.name}`);
  }
  return await issueKeyPairLocally(pair, oldCertificate, { node, root, operation: plan.id });
}

function authorityWithheldRefusal(node: string, why: string): Failure {
  return refusalFailure({
    reason: 'authority-withheld',
    what: 'the agent refuses to hand out a private key',
    node,
    why,
  });
}
