import { join } from 'node:path';
import { Readable } from 'node:stream';
import type { AgentConnections } from '../../../core/api/coordination/agents.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { ignoringReply } from '../../../core/api/routes/endpoint.ts';
import { coordinatorApi, operationApi } from '../../../core/api/routes/operations.ts';
import { readReply } from '../../../core/api/routes/read-reply.ts';
import { Failure, catchFailure } from '../../../core/base/errors/failure.ts';
import {
  type CoordinatorCandidate,
  type CoordinatorClaim,
  type CoordinatorJob,
  isNewerClaim,
  maxCoordinatorAbsenceMs,
} from '../../../core/cluster/operation/coordinator-messages.ts';
import type { StoredOperation } from '../../../core/cluster/operation/messages.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { operationStateOf } from '../../../core/cluster/operation/state.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import { failureFromRecord, failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import type { StreamingPeerRequestFn } from '../../access/open-access.ts';
import { type EndpointRequest, route, type Route, type Routes } from '../../../core/api/server/route.ts';
import { jsonLinesReply } from '../../../core/api/server/stream-replies.ts';
import type { NodeOperationContext } from '../node-operations.ts';
import { rollbackInProgressFailure } from '../runner.ts';
import { CurrentCoordinatorStore, readStateFile, coordinatorReplacedFailure } from './claims.ts';
import { runningJobFileName, savedJobSchema, RunningCoordinatorJob } from './running-job.ts';

const peerTimeoutMs = 2_500;

/**
 * Coordinates operations on behalf of the plugin, and prevents a replaced coordinator from running steps on this node.
 */
export class OperationCoordinator {
  readonly #operations: NodeOperationContext;
  readonly #agents: AgentConnections;
  readonly #claims: CurrentCoordinatorStore;
  readonly #startQueue = new SerialQueue();
  /** Kept after the job ends, for a plugin that reconnects late. */
  #lastJob: RunningCoordinatorJob | undefined;

  /** @param localHandler this agent's handler for `/v1/operations/ID/`. */
  constructor(operations: NodeOperationContext, localHandler: Route['handle']) {
    this.#operations = operations;
    this.#agents = createPeerAgentConnections(operations.node, operations.dependencies.requestPeer, localHandler);
    this.#claims = new CurrentCoordinatorStore(operations.store);
  }

  /**
   * Resumes the job that this node was coordinating just before the agent restarted, if any. Coordination stops when
   * `signal` aborts. Never throws.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { store } = this.#operations;
    signal.addEventListener('abort', () => this.#lastJob?.leave());
    await this.#startQueue
      .run(async () => {
        const openOperation = await store.open();
        const savedJob =
          openOperation &&
          (await readStateFile(join(store.folderOf(openOperation.plan.id), runningJobFileName), savedJobSchema));
        if (
          openOperation === undefined ||
          savedJob === undefined ||
          Math.abs(Date.now() - savedJob.aliveAtMs) > maxCoordinatorAbsenceMs
        ) {
          return;
        }
        await this.#start(openOperation.plan, savedJob.job);
      })
      // The operation is unreadable or has another coordinator. Ignore that here, since later requests for the
      // operation report it.
      .catch(() => undefined);
  }

  /** Adds `coordinates: true` to the operation if this node is coordinating it. */
  readonly describe = (operation: StoredOperation): StoredOperation =>
    this.#jobOf(operation.plan.id)?.isCoordinating === true ? { ...operation, coordinates: true } : operation;

  async candidate({ query, signal }: EndpointRequest<typeof coordinatorApi.candidate>): Promise<CoordinatorCandidate> {
    const { node, dependencies } = this.#operations;
    const peers = [...new Set(query.peers)].filter((peer) => peer !== node);
    const request = { ...ignoringReply(coordinatorApi.candidate.request()), timeoutMs: peerTimeoutMs };
    const replies = await Promise.all(peers.map((peer) => catchFailure(this.#agents.ask(peer, request, signal))));
    const id = query.operationId;
    const runningJob = this.#jobOf(id);
    return {
      unreached: peers.filter((_, index) => replies[index] instanceof Failure),
      isInPod: dependencies.inPod !== undefined,
      term: id === undefined ? 0 : ((await this.#claims.latest(id))?.term ?? 0),
      coordinates:
        runningJob?.isCoordinating === true
          ? { goal: runningJob.job.goal, version: runningJob.plan.version ?? 0 }
          : undefined,
    };
  }

  /** Checks the claim in a request. An agent that closes its own operation sends none. @throws {Failure} `taken-over`. */
  async assertClaim(id: string, claim: CoordinatorClaim | undefined): Promise<void> {
    if (claim !== undefined) await this.#acceptClaim(id, claim);
  }

  /** The routes of this operation's coordinator. */
  routesFor({ plan, journal, closed }: StoredOperation): Routes {
    const { node, store } = this.#operations;
    // Reject a resume that arrives after a rollback has begun, so that it can't take over the operation.
    const assertNotRollingBack = ({ goal }: Pick<CoordinatorJob, 'goal'>) => {
      if (goal === 'done' && operationStateOf(plan, new Map([[node, journal]])).undoing) {
        throw rollbackInProgressFailure(plan.id, node);
      }
    };
    return [
      route(coordinatorApi.claim, async (request) => {
        const body = await request.json();
        assertNotRollingBack(body);
        if (!closed) await this.#acceptClaim(plan.id, body.claim);
        return await store.read(plan.id);
      }),

      route(coordinatorApi.startJob, async (request) => {
        const job = await request.json();
        assertNotRollingBack(job);
        if (!closed) await this.#startQueue.run(() => this.#start(plan, job));
        return {};
      }),

      route(coordinatorApi.events, async (request) =>
        jsonLinesReply((await this.#requireJob(plan, request)).subscribers.events()),
      ),

      route(coordinatorApi.answer, async (request) => {
        const job = await this.#requireJob(plan, request);
        job.subscribers.answer(await request.json());
        return {};
      }),

      route(coordinatorApi.stop, async (request) => {
        const job = await this.#requireJob(plan, request);
        return { stops: await job.interrupt() };
      }),
    ];
  }

  async #start(plan: Plan, job: CoordinatorJob): Promise<void> {
    const { node } = this.#operations;
    const currentJob = this.#jobOf(plan.id)?.job;
    if (currentJob?.term === job.term) {
      if (currentJob.goal !== job.goal) throw coordinatorReplacedFailure(plan.id, node);
      return;
    }
    await this.#acceptClaim(plan.id, { term: job.term, by: node });
    this.#lastJob = new RunningCoordinatorJob(this.#operations, plan, job);
    void this.#lastJob.run(this.#agents);
  }

  async #acceptClaim(id: string, claim: CoordinatorClaim): Promise<void> {
    await this.#claims.admit(id, claim);
    const runningJob = this.#jobOf(id);
    if (runningJob !== undefined && isNewerClaim(claim, { term: runningJob.job.term, by: this.#operations.node })) {
      await runningJob.stop(coordinatorReplacedFailure(id, claim.by));
    }
  }

  #jobOf(id: string | undefined): RunningCoordinatorJob | undefined {
    return this.#lastJob?.plan.id === id ? this.#lastJob : undefined;
  }

  /**
   * Finds the job that the request refers to. Checks its goal, so that a finished rollback is never mistaken for a
   * finished operation.
   */
  async #requireJob(
    { id }: Plan,
    { query }: Pick<EndpointRequest<typeof coordinatorApi.events>, 'query'>,
  ): Promise<RunningCoordinatorJob> {
    // Wait for the start queue, because a restarted agent may still be resuming the job.
    const runningJob = await this.#startQueue.run(() => Promise.resolve(this.#jobOf(id)));
    const { node } = this.#operations;
    if (runningJob !== undefined && runningJob.job.term >= query.minTerm) {
      if (runningJob.job.goal !== query.goal) throw coordinatorReplacedFailure(id, node);
      if (runningJob.state !== 'left') return runningJob;
    }
    throw new Failure({ reason: 'coordinator-lost', what: `this node no longer coordinates operation ${id}`, node });
  }
}

const requestTimeoutMs = 8_000;

/**
 * Connects the coordinator to the agents: to other agents over the network, and to the local agent by a direct call.
 * @param localHandler this agent's handler for `/v1/operations/ID/`.
 */
function createPeerAgentConnections(
  localNode: string,
  requestPeer: StreamingPeerRequestFn,
  localHandler: Route['handle'],
): AgentConnections {
  const send: StreamingPeerRequestFn = async function* (node, request, signal) {
    if (node !== localNode) {
      yield* requestPeer(node, request, signal);
      return;
    }
    const { method, target, json } = request;
    const reply = await localHandler({
      method,
      signal,
      rest: target.slice(operationApi.byId.path.length),
      query: new URL(target, 'http://agent').searchParams,
      caller: { by: 'socket' },
      header: () => undefined,
      json: (schema) => Promise.resolve(decodeJson(schema, JSON.stringify(json), { what: 'the request' })),
      bytes: () => Readable.from([]),
    }).catch((error: unknown) => {
      throw failureFromRecord(failureToRecord(error, localNode), localNode);
    });
    if ('json' in reply) yield Buffer.from(JSON.stringify(reply.json));
    else for await (const chunk of reply.bytes) yield Buffer.from(chunk);
  };
  return {
    stream: (node, request) => send(node, request, new AbortController().signal),
    ask: async (node, request, signal) => {
      const { timeoutMs = requestTimeoutMs } = request;
      using deadline = new Deadline(timeoutMs, signal);
      try {
        return await readReply(request, send(node, request, deadline.signal), { node });
      } catch (cause) {
        signal.throwIfAborted();
        if (!deadline.hasPassed || node === localNode) throw cause;
        const what = `the agent does not answer ${localNode} within ${timeoutMs / 1000} s`;
        throw new Failure({ reason: 'agent-silent', what, node, cause });
      }
    },
  };
}
