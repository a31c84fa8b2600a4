import { join } from 'node:path';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import * as v from 'valibot';
import type { AgentConnections } from '../../../core/coordination/agents.ts';
import {
  promptAnswerRequest,
  coordinatorCandidatePath,
  coordinatorClaim,
  coordinatorClaimRequest,
  isNewerClaim,
  coordinatorJob,
  maxCoordinatorAbsenceMs,
  type CoordinatorCandidate,
  type CoordinatorClaim,
  type CoordinatorJob,
} from '../../../core/coordination/messages.ts';
import { Failure, catchFailure } from '../../../core/failure.ts';
import type { StoredOperation } from '../../../core/operation/messages.ts';
import { operationsPrefix } from '../../../core/operation/paths.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { operationStateOf } from '../../../core/operation/state.ts';
import { decodeInstructions } from '../../../core/operation/understood.ts';
import { decodeJson } from '../../../core/protocol/decode.ts';
import { failureFromRecord, failureToRecord } from '../../../core/protocol/failure-record.ts';
import { SerialQueue } from '../../../core/serial-queue.ts';
import type { StreamingPeerRequestFn } from '../../access/open-access.ts';
import type { IncomingRequest } from '../../serve/asked.ts';
import { jsonLinesReply, type Reply, type Routes } from '../../serve/server.ts';
import type { NodeOperationContext } from '../node-operations.ts';
import { rollbackInProgressFailure } from '../runner.ts';
import { CurrentCoordinatorStore, readStateFile, coordinatorReplacedFailure } from './claims.ts';
import { runningJobFileName, savedJobSchema, RunningCoordinatorJob } from './running-job.ts';

const peerWithinMs = 2_500;

/** Coordinates operations for the plugin, and keeps coordinators that were replaced away from this node's steps. */
export class OperationCoordinator {
  readonly #operations: NodeOperationContext;
  readonly #agents: AgentConnections;
  readonly #claims: CurrentCoordinatorStore;
  readonly #starts = new SerialQueue();
  /** Kept after its end, for a plugin that reconnects late. */
  #last: RunningCoordinatorJob | undefined;

  /** @param ownRoute this agent's handler of `/v1/operations/ID/`. */
  constructor(operations: NodeOperationContext, ownRoute: Routes[string]) {
    this.#operations = operations;
    this.#agents = createPeerAgentConnections(operations.node, operations.parts.fromPeer, ownRoute);
    this.#claims = new CurrentCoordinatorStore(operations.store);
  }

  /** Continues the job that this node was coordinating a moment ago, and coordinates until `signal`. Never fails. */
  async keep(signal: AbortSignal): Promise<void> {
    const { store } = this.#operations;
    signal.addEventListener('abort', () => this.#last?.leave());
    await this.#starts
      .run(async () => {
        const open = await store.open();
        const note =
          open && (await readStateFile(join(store.folderOf(open.plan.id), runningJobFileName), savedJobSchema));
        if (open === undefined || note === undefined || Math.abs(Date.now() - note.aliveAtMs) > maxCoordinatorAbsenceMs)
          return;
        await this.#start(open.plan, note.job);
      })
      // The operation is unreadable or has another coordinator. Requests about it report that.
      .catch(() => undefined);
  }

  /** Marks an operation that this node is coordinating. */
  readonly describe = (kept: StoredOperation): StoredOperation =>
    this.#jobOf(kept.plan.id)?.isCoordinating === true ? { ...kept, coordinates: true } : kept;

  async candidate({ query, signal }: IncomingRequest): Promise<CoordinatorCandidate> {
    const { node, parts } = this.#operations;
    const peers = [...new Set(query.getAll('peer'))].filter((peer) => peer !== node);
    const request = { target: coordinatorCandidatePath, schema: v.unknown(), withinMs: peerWithinMs };
    const answers = await Promise.all(peers.map((peer) => catchFailure(this.#agents.ask(peer, request, signal))));
    const id = query.get('operation');
    const running = this.#jobOf(id);
    return {
      unreached: peers.filter((_, at) => answers[at] instanceof Failure),
      isInPod: parts.inPod !== undefined,
      term: id === null ? 0 : ((await this.#claims.latest(id))?.term ?? 0),
      coordinates:
        running?.isCoordinating === true ? { goal: running.job.goal, version: running.plan.version ?? 0 } : undefined,
    };
  }

  /** Checks the claim in a request. Older plugins send none. @throws {Failure} `taken-over`. */
  async assertClaim(id: string, query: URLSearchParams): Promise<void> {
    if (query.has('term'))
      await this.#admit(id, v.parse(coordinatorClaim, { term: Number(query.get('term')), by: query.get('by') }));
  }

  /** Handles `/v1/operations/ID/coordinator/WHAT`. @returns undefined for an unknown request. */
  async answer(
    { plan, journal, closed }: StoredOperation,
    what: string,
    asked: IncomingRequest,
  ): Promise<Reply | undefined> {
    const { node, store } = this.#operations;
    // A late resume must not take the operation away from a rollback.
    const assertWay = ({ goal }: Pick<CoordinatorJob, 'goal'>) => {
      if (goal === 'done' && operationStateOf(plan, new Map([[node, journal]])).undoing)
        throw rollbackInProgressFailure(plan.id, node);
    };
    switch (`${asked.method} ${what}`) {
      case 'POST claim': {
        const request = await asked.json(coordinatorClaimRequest);
        assertWay(request);
        if (!closed) await this.#admit(plan.id, request.claim);
        return { json: await store.read(plan.id) };
      }
      case 'POST job': {
        const sent = await asked.json(v.unknown());
        const wanted = decodeInstructions(coordinatorJob, sent, { what: 'job', node, query: asked.query });
        assertWay(wanted);
        if (!closed) await this.#starts.run(() => this.#start(plan, wanted));
        return { json: {} };
      }
      case 'GET events':
        return jsonLinesReply((await this.#required(plan, asked)).followers.events());
      case 'POST answer':
        (await this.#required(plan, asked)).followers.answer(await asked.json(promptAnswerRequest));
        return { json: {} };
      case 'POST stop':
        return { json: { stops: await (await this.#required(plan, asked)).interrupt() } };
      default:
        return undefined;
    }
  }

  async #start(plan: Plan, wanted: CoordinatorJob): Promise<void> {
    const { node } = this.#operations;
    const known = this.#jobOf(plan.id)?.job;
    if (known?.term === wanted.term) {
      if (known.goal !== wanted.goal) throw coordinatorReplacedFailure(plan.id, node);
      return;
    }
    await this.#admit(plan.id, { term: wanted.term, by: node });
    this.#last = new RunningCoordinatorJob(this.#operations, plan, wanted);
    void this.#last.run(this.#agents);
  }

  async #admit(id: string, wanted: CoordinatorClaim): Promise<void> {
    await this.#claims.admit(id, wanted);
    const running = this.#jobOf(id);
    if (running !== undefined && isNewerClaim(wanted, { term: running.job.term, by: this.#operations.node }))
      await running.stop(coordinatorReplacedFailure(id, wanted.by));
  }

  #jobOf(id: string | null): RunningCoordinatorJob | undefined {
    return this.#last?.plan.id === id ? this.#last : undefined;
  }

  /** The job that a follower means. The end of a rollback must never pass for the end of the operation that it undid. */
  async #required({ id }: Plan, { query }: IncomingRequest): Promise<RunningCoordinatorJob> {
    // After a restart, the job may be just about to continue.
    const running = await this.#starts.run(() => Promise.resolve(this.#jobOf(id)));
    const { node } = this.#operations;
    if (running !== undefined && running.job.term >= Number(query.get('since'))) {
      if (running.job.goal !== query.get('goal')) throw coordinatorReplacedFailure(id, node);
      if (running.state !== 'left') return running;
    }
    throw new Failure({ reason: 'coordinator-lost', what: `this node no longer coordinates operation ${id}`, node });
  }
}

const answerWithinMs = 8_000;

/**
 * The agents as a coordinating node reaches them: the others on their ports, and itself by a call.
 * @param ownRoute this agent's handler of `/v1/operations/ID/`.
 */
function createPeerAgentConnections(
  self: string,
  fromPeer: StreamingPeerRequestFn,
  ownRoute: Routes[string],
): AgentConnections {
  const request: StreamingPeerRequestFn = async function* (node, target, signal, method = 'GET', json?) {
    if (node !== self) {
      yield* fromPeer(node, target, signal, method, json);
      return;
    }
    const reply = await ownRoute({
      method,
      signal,
      rest: target.slice(operationsPrefix.length),
      query: new URL(target, 'http://agent').searchParams,
      caller: { by: 'socket' },
      header: () => undefined,
      json: (schema) => Promise.resolve(decodeJson(schema, JSON.stringify(json), { what: 'the request' })),
      bytes: () => Readable.from([]),
    }).catch((thrown: unknown) => {
      throw failureFromRecord(failureToRecord(thrown, self), self);
    });
    if ('json' in reply) yield Buffer.from(JSON.stringify(reply.json));
    else for await (const piece of reply.bytes) yield Buffer.from(piece);
  };
  return {
    post: (node, target) => request(node, target, new AbortController().signal, 'POST', {}),
    ask: async (node, { target, schema, send, withinMs = answerWithinMs }, signal) => {
      const late = AbortSignal.timeout(withinMs);
      try {
        const reply = await text(request(node, target, AbortSignal.any([signal, late]), send?.method, send?.json));
        return decodeJson(schema, reply, { what: "the agent's reply", node });
      } catch (cause) {
        signal.throwIfAborted();
        if (!late.aborted || node === self) throw cause;
        const what = `the agent does not answer ${self} within ${withinMs / 1000} s`;
        throw new Failure({ reason: 'agent-silent', what, node, cause });
      }
    },
  };
}
