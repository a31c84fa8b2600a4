/** A node's agent: the product's real operations, running on the simulated disk. */
import type { FencedNodeRegistry } from '../../../agent/access/fences.ts';
import type { StreamingPeerRequestFn } from '../../../agent/access/open-access.ts';
import type { AgentConfiguration } from '../../../agent/configuration.ts';
import type { IncomingRequest, Caller } from '../../../core/api/server/request.ts';
import { type Reply, matchRoute, type Route } from '../../../core/api/server/route.ts';
import {
  emptyRegistry,
  mergeRegistries,
  fencesOfNode,
  type FenceRecord,
  type AgentRegistry,
} from '../../../core/cluster/access/register.ts';
import { operationApi } from '../../../core/api/routes/operations.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { openOperation } from './kept-operations.ts';
import { bytesOf } from './pieces.ts';
import {
  agentRoutes,
  createOperationCoordinator,
  factsRoute,
  NodeOperationService,
  memberRoutes,
  createLocalEtcdAccessor,
  operationRoutes,
} from './product.ts';
import { outsideWithin, Program } from './programs.ts';
import { decodeJson } from './remembered.ts';
import { runOnHost } from './runtime.ts';
import type { World } from './world.ts';

export const stateDirectory = '/var/lib/kubectl-etcd';
const tellsEveryMs = 10_000;

export interface Request {
  readonly method: string;
  readonly target: string;
  readonly caller: Caller;
  /** A JSON value or a byte stream. */
  readonly body: unknown;
}

export class Agent {
  readonly node: string;
  readonly program: Program;
  readonly operations: InstanceType<typeof NodeOperationService>;
  readonly etcd: ReturnType<typeof createLocalEtcdAccessor>;
  readonly routes: Route[];
  readonly #world: World;
  readonly #ended = new AbortController();
  #listeners: (() => void)[] = [];

  constructor(world: World, node: string) {
    this.#world = world;
    this.node = node;
    this.program = new Program(`the agent of ${node}`, node);
    void this.program.ended.then(() => this.#ended.abort(new Error('the agent was killed')));
    const machine = world.machine(node);
    const state = machine.here(stateDirectory);
    world.files.write(`${state}/etcd-version`, '3.5.16\n');
    const configuration: AgentConfiguration = {
      node,
      hostRoot: machine.here(''),
      stateDirectory: state,
      processDirectory: undefined,
      socketPath: '',
      port: 4001,
      listenHost: '::',
      metricsAddress: undefined,
      residence: undefined,
      image: undefined,
      etcd: undefined,
      installedAt: undefined,
      variables: {},
      certificateLifeMs: undefined,
    };
    const etcd = (this.etcd = createLocalEtcdAccessor(configuration));
    this.operations = new NodeOperationService({
      configuration,
      etcd,
      requestPeer: this.#fromPeer,
      fences: this.#fences,
      recordCluster: () => Promise.resolve(),
      log: () => undefined,
    });
    const { operations } = this;
    const coordinator = createOperationCoordinator(operations);
    this.routes = [
      factsRoute(() => this.routes, node),
      ...agentRoutes(etcd, node),
      ...operationRoutes(operations, coordinator),
      ...memberRoutes({
        node,
        root: operations.root,
        host: operations.host,
        run: runOnHost,
        find: () => etcd.find(),
        etcd: () => etcd.endpoint(),
      }),
    ];
    this.program.run(() => {
      void operations.fenceEnforcer.run(this.#ended.signal);
      void this.#tellOthers();
    });
    // A killed agent gets no chance to shut down, so this signal is never aborted.
    void this.program.run(() => coordinator.run(new AbortController().signal), openOperation(world));
  }

  /** Routes a request as agent/http/server.ts does. Errors propagate to the caller. */
  async answer({ method, target, caller, body }: Request): Promise<Reply> {
    const url = new URL(target, 'http://agent');
    const { pathname, searchParams: query } = url;
    const route = matchRoute(this.routes, method, url);
    if (route === undefined) throw new Failure({ reason: 'unknown-request', what: `${method} ${pathname}` });
    const request: IncomingRequest = {
      method,
      query,
      caller,
      signal: this.#ended.signal,
      header: () => undefined,
      rest: route.rest,
      json: (schema) => Promise.resolve(decodeJson(schema, JSON.stringify(body), { what: 'the request' })),
      bytes: () => body as AsyncIterable<Buffer>,
    };
    return await this.program.run(() => route.handle(request), operationIn(pathname));
  }

  /** Stored on the node's disk, so that it survives an agent restart. */
  get register(): AgentRegistry {
    const text = this.#world.files.text(this.#registerFile);
    return text === undefined ? emptyRegistry : (JSON.parse(text) as AgentRegistry);
  }

  get #registerFile(): string {
    return this.#world.machine(this.node).here(`${stateDirectory}/register.json`);
  }

  merge(other: AgentRegistry): void {
    const before = JSON.stringify(this.register);
    const after = JSON.stringify(mergeRegistries(this.register, other));
    if (before === after) return;
    this.#world.files.write(this.#registerFile, after);
    for (const listener of this.#listeners) listener();
  }

  readonly #fences: FencedNodeRegistry = {
    isEnrolled: () => true,
    all: () => this.register.fences ?? [],
    ownFences: () => fencesOfNode(this.register, this.node),
    put: async (records: readonly FenceRecord[]) => {
      this.merge({ ...emptyRegistry, fences: [...records] });
      await this.#world.clock.sleep(5);
      return this.#spread();
    },
    disown: () => Promise.reject(new Error('no simulated machine is reinstalled')),
    onEnrollment: () => undefined,
    onChange: (listener) => this.#listeners.push(listener),
  };

  /** Synchronizes the register with every reachable agent. */
  #spread() {
    const others = [...this.#world.agents.values()].filter((other) => other !== this);
    const reached = others.filter((other) => this.#reaches(other));
    for (const other of reached) this.merge(other.register);
    for (const other of reached) other.merge(this.register);
    const unreached = others
      .filter((other) => !reached.includes(other))
      .map(({ node }) => ({
        node,
        failure: { reason: 'agent-silent' as const, what: 'the agent does not answer', node },
      }));
    return { told: reached.map(({ node }) => node), unreached };
  }

  /** Periodically sends fences to the other agents, so that a node that was off learns of them when it returns. */
  async #tellOthers(): Promise<void> {
    while (this.program.isAlive) {
      if ((this.register.fences ?? []).length > 0) this.#spread();
      await this.#world.clock.sleep(tellsEveryMs);
    }
  }

  #reaches(other: Agent): boolean {
    return other.program.isAlive && this.#world.isConnected(this.node, other.node);
  }

  readonly #fromPeer: StreamingPeerRequestFn = (node, { target, method, json: body }) =>
    this.#askPeer(node, { target, method, body });

  async *#askPeer(node: string, request: Omit<Request, 'caller'>): AsyncGenerator<Buffer, void, undefined> {
    const world = this.#world;
    await outsideWithin(() => world.sleep(1 + world.random.below(5)))();
    const other = world.agents.get(node);
    const lost = () => new Failure({ reason: 'agent-unreachable', what: 'the agent does not answer', node });
    if (other === undefined || !this.#reaches(other)) throw lost();
    const unlessLost = outsideWithin(async <Value>(answer: Promise<Value>) => {
      const broken = Promise.race([other.program.ended, world.machine(node).cut, world.machine(this.node).cut]);
      return await Promise.race([answer, broken.then(() => Promise.reject(lost()))]);
    });
    const caller = { by: 'network', role: 'agent', name: this.node, serial: '0', expiresAtMs: Infinity } as const;
    const bytes = bytesOf(await unlessLost(other.answer({ ...request, caller })));
    for (let next = await unlessLost(bytes.next()); next.done !== true; next = await unlessLost(bytes.next())) {
      yield next.value;
    }
  }
}

/** Extracts the operation ID from a path such as `/v1/operations/r-7kq2m/do/…`. */
function operationIn(pathname: string): string | undefined {
  return pathname.startsWith(operationApi.byId.path)
    ? pathname.slice(operationApi.byId.path.length).split('/')[0]
    : undefined;
}
