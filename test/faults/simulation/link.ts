/**
 * Replaces plugin/connect/agent/agent-session.ts with direct calls instead of HTTP/2. Messages are still encoded as
 * JSON and decoded.
 */
import type * as v from 'valibot';
import type { Reply } from '../../../core/api/server/route.ts';
import type { AgentRequest } from '../../../core/api/routes/endpoint.ts';
import { operationApi } from '../../../core/api/routes/operations.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { failureFromRecord, failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import type { StreamingResponse } from '../../../plugin/connect/agent/agent-session.ts';
import type { Agent } from './agent.ts';
import { bytesOf } from './pieces.ts';
import { current, outsideWithin } from './programs.ts';
import { decodeJson } from './remembered.ts';
import { world } from './stage.ts';

/** Stands in for a stream, and holds the agent that the stream would connect to. */
export interface Way {
  readonly agent: Agent;
}

export class SimulatedSession implements Disposable {
  readonly node: string;
  readonly #agent: Agent;

  constructor({ agent }: Way, node: string) {
    this.#agent = agent;
    this.node = node;
  }

  ask = outsideWithin(
    async <Schema extends v.GenericSchema>(
      request: AgentRequest<Schema>,
      { signal }: { readonly timeoutMs: number; readonly signal?: AbortSignal },
    ): Promise<v.InferOutput<Schema>> => {
      const reply = await this.#send(request, signal);
      if (!('json' in reply)) throw new Error(`${request.target} answers in bytes`);
      return decodeJson(request.reply, JSON.stringify(reply.json), { what: "the agent's reply", node: this.node });
    },
  );

  stream = outsideWithin(async (request: AgentRequest, signal?: AbortSignal): Promise<StreamingResponse> => {
    const reply = await this.#send(request, signal);
    return { headers: 'headers' in reply ? reply.headers : {}, bytes: this.#carried(bytesOf(reply)) };
  });

  async #send({ method, target, json, bytes }: AgentRequest, signal: AbortSignal | undefined): Promise<Reply> {
    signal?.throwIfAborted();
    const { clock, random } = world();
    await clock.sleep(1 + random.below(20));
    const body = json ?? bytes;
    const asked = { method, target, caller: { by: 'socket' }, body } as const;
    this.#assertThere();
    this.#keepAgreement(target, body);
    try {
      return await this.#unlessLost(this.#agent.answer(asked));
    } catch (error) {
      if (error instanceof Lost) throw error.failure;
      throw failureFromRecord(failureToRecord(error, this.node), this.node);
    }
  }

  /** When a plan is sent to an agent, records it as the plan that the user confirmed. */
  #keepAgreement(target: string, body: unknown): void {
    const program = current();
    if (target.split('?')[0] !== operationApi.open.path || body === undefined || program?.isAgreed !== true) return;
    const { id, kind } = body as Plan;
    world().ledger.agree(id, kind, program);
  }

  async *#carried(bytes: AsyncGenerator<Buffer, void, undefined>): AsyncGenerator<Buffer, void, undefined> {
    const next = outsideWithin(async () => this.#unlessLost(bytes.next()));
    for (;;) {
      const { done, value } = await next().catch((error: unknown) => {
        throw error instanceof Lost ? error.failure : error;
      });
      if (done === true) return;
      yield value;
    }
  }

  #assertThere(): void {
    // A request from a plugin that was killed in the meantime never arrives.
    if (current()?.isAlive === false || !this.#agent.program.isAlive || !world().machine(this.node).isReachable) {
      throw new Lost(this.node).failure;
    }
  }

  /** Rejects if the agent dies or the connection is cut before the response arrives. */
  async #unlessLost<Value>(answer: Promise<Value>): Promise<Value> {
    const lost = Promise.race([this.#agent.program.ended, world().machine(this.node).cut]).then(() => {
      throw new Lost(this.node);
    });
    return await Promise.race([answer, lost]);
  }

  /** All simulated programs are of one release. */
  assertSameProtocol(): Promise<void> {
    return Promise.resolve();
  }

  [Symbol.dispose](): void {
    // There is no connection to close.
  }
}

class Lost extends Error {
  readonly failure: Failure;

  constructor(node: string) {
    super('the connection is lost');
    const why = 'no response from the agent for 9 s';
    this.failure = new Failure({ reason: 'link-lost', what: 'the connection to the agent was lost', node, why });
  }
}
