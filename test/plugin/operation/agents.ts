/**
 * Runs the agent's real operation store, runner and routes in this process, over HTTP/2 on unix sockets, without etcd.
 * `stopOne` and `startOne` simulate a crash and a restart; the agent's files survive.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import type { Http2Server, ServerHttp2Session } from 'node:http2';
import { join } from 'node:path';
import type { FencedNodeRegistry } from '../../../agent/access/fences.ts';
import type { StreamingPeerRequestFn } from '../../../agent/access/open-access.ts';
import { readConfiguration } from '../../../agent/configuration.ts';
import type { Routes } from '../../../core/api/server/route.ts';
import { NodeOperationService } from '../../../agent/operation/operations.ts';
import { createOperationCoordinator, operationRoutes } from '../../../agent/operation/routes.ts';
import { OperationStore } from '../../../agent/operation/store.ts';
import type { IncomingRequest } from '../../../core/api/server/request.ts';
import { createAgentServer, listenOnSocket } from '../../../agent/http/server.ts';
import type { LocalEtcdAccessor } from '../../../agent/setups/local-etcd.ts';
import type { AgentRequest } from '../../../core/api/routes/endpoint.ts';
import { operationApi } from '../../../core/api/routes/operations.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { connectByAccessFile } from '../../../plugin/connect/agent/access-file.ts';
import { getNodeByName, openSession, type ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import type { CommandContext } from '../../../plugin/connect/context.ts';
import { pluginCoordinates } from '../../support/local/plugin-coordinates.ts';
import { handlerOf, stubRoute } from '../../support/local/raw-endpoints.ts';
import { until } from '../../support/local/until.ts';
import { openScreen } from '../report/screen.ts';
import { factsRoute } from '../../support/local/facts-route.ts';

const noEtcd = () => Promise.reject(new Failure({ reason: 'etcd-not-found', what: 'there is no etcd on this node' }));
const etcd: LocalEtcdAccessor = {
  find: noEtcd,
  endpoint: noEtcd,
  process: noEtcd,
  logs: () => {
    throw new Error('no etcd');
  },
};

const noFences: FencedNodeRegistry = {
  isEnrolled: () => false,
  all: () => [],
  ownFences: () => [],
  put: () => Promise.reject(new Error('nobody is fenced here')),
  disown: () => Promise.reject(new Error('nobody is fenced here')),
  onEnrollment: () => undefined,
  onChange: () => undefined,
};

const recordCluster = () => Promise.reject(new Error('there is no register here'));

export class Agents implements AsyncDisposable {
  readonly folder = mkdtempSync('/tmp/keo-');
  readonly nodes: readonly string[];
  readonly #running = new Map<
    string,
    { server: Http2Server; sessions: Set<ServerHttp2Session>; ended: AbortController }
  >();
  /** The gates: promises that `receive` steps wait for. A step without a gate runs immediately. */
  readonly gates = new Map<string, Promise<Buffer>>();
  /** Hooks that delay a node's opening of an operation, or its response, or make the response an error. */
  readonly opening = new Map<string, { before?: () => Promise<void>; after?: () => Promise<void> | void }>();
  /** The files requested from peers, such as `n2 one.db`. */
  readonly fetched: string[] = [];
  /** The nodes whose port the other agents can't reach. */
  readonly closedToPeers = new Set<string>();
  /** More routes, for the agents that start from now on. */
  moreRoutes: Routes = [];
  environment: NodeJS.ProcessEnv = pluginCoordinates;
  readonly screen = openScreen();

  private constructor(nodes: readonly string[]) {
    this.nodes = nodes;
  }

  static async start(...nodes: string[]): Promise<Agents> {
    const agents = new Agents(nodes);
    for (const node of nodes) await agents.startOne(node);
    const described = {
      formatVersion: 1,
      cluster: { name: 'demo' },
      nodes: nodes.map((name) => ({ name, socket: `${name}.sock` })),
    };
    writeFileSync(join(agents.folder, 'access.json'), JSON.stringify(described), { mode: 0o600 });
    return agents;
  }

  async startOne(node: string): Promise<void> {
    mkdirSync(join(this.folder, node), { recursive: true });
    const configuration = readConfiguration({
      NODE_NAME: node,
      KUBECTL_ETCD_HOST_ROOT: this.folder,
      KUBECTL_ETCD_STATE: join(this.folder, node),
      KUBECTL_ETCD_SOCKET: join(this.folder, `${node}.sock`),
    });
    const requestPeer: StreamingPeerRequestFn = (from, request, signal) =>
      request.target.includes('/file/')
        ? this.#fetch(node, from, request.target)
        : this.#askPeer(from, request, signal);
    const operations = new NodeOperationService({
      configuration,
      etcd,
      requestPeer,
      fences: noFences,
      recordCluster,
      log: () => undefined,
    });
    const coordinator = createOperationCoordinator(operations);
    const ended = new AbortController();
    const routes = operationRoutes(operations, coordinator);
    const taken = handlerOf(routes, operationApi.open);
    const late: typeof taken = async (request) => {
      const { before, after } = this.opening.get(node) ?? {};
      const json: IncomingRequest['json'] = async (schema) => {
        const plan = await request.json(schema);
        await before?.();
        return plan;
      };
      const reply = await taken({ ...request, json });
      await after?.();
      return reply;
    };
    const server = createAgentServer(
      [
        stubRoute(operationApi.open, late),
        factsRoute(() => [...this.moreRoutes, ...routes], node),
        ...this.moreRoutes,
        ...routes,
      ],
      node,
    );
    const sessions = new Set<ServerHttp2Session>();
    server.on('session', (session) => sessions.add(session));
    await listenOnSocket(server, join(this.folder, `${node}.sock`), node);
    this.#running.set(node, { server, sessions, ended });
    await coordinator.run(ended.signal);
  }

  /** Cuts every connection. A running step is abandoned, since its gate may never open. */
  async stopOne(node: string): Promise<void> {
    const running = this.#running.get(node);
    if (running === undefined) return;
    this.#running.delete(node);
    running.ended.abort();
    const closed = new Promise((resolve) => running.server.close(resolve));
    for (const session of running.sessions) session.destroy();
    await closed;
    rmSync(join(this.folder, `${node}.sock`), { force: true });
  }

  async connection(): Promise<ClusterConnection> {
    return connectByAccessFile(join(this.folder, 'access.json'), AbortSignal.timeout(10_000));
  }

  context(signal = new AbortController().signal): CommandContext {
    const { terminal } = this.screen;
    return {
      terminal,
      environment: this.environment,
      signal,
      run: () => Promise.reject(new Error('commands are not run here')),
    };
  }

  store(node: string): OperationStore {
    return new OperationStore({ stateDirectory: join(this.folder, node), node });
  }

  /** The journal as text, such as `begun one, done one, closed done`; undefined for an unknown operation. */
  async journal(node: string, { id }: Plan): Promise<string | undefined> {
    const kept = await this.store(node)
      .read(id)
      .catch(() => undefined);
    return kept?.journal
      .map((record) => {
        if (record.event === 'closed') return `closed ${record.outcome}`;
        return record.event === 'turned' ? `turned ${record.way}` : `${record.event} ${record.step}`;
      })
      .join(', ');
  }

  async until(condition: () => boolean | Promise<boolean>): Promise<void> {
    await until(condition, { why: () => `it does not happen: ${this.fetched.join(', ')}` });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const node of this.nodes) await this.stopOne(node);
    rmSync(this.folder, { recursive: true, force: true });
  }

  async *#askPeer(node: string, request: AgentRequest, signal: AbortSignal): AsyncGenerator<Buffer, void, undefined> {
    if (this.closedToPeers.has(node)) {
      throw new Failure({ reason: 'agent-unreachable', what: 'the port is closed', node });
    }
    const connection = await this.connection();
    using session = await openSession(connection, getNodeByName(connection, node), signal);
    yield* (await session.stream(request, signal)).bytes;
  }

  async *#fetch(node: string, _from: string, path: string): AsyncGenerator<Buffer, void, undefined> {
    const file = path.split('/').at(-1) ?? '';
    this.fetched.push(`${node} ${file}`);
    yield (await this.gates.get(`${node} ${file}`)) ?? Buffer.alloc(0);
  }
}
