/**
 * Three etcd members in this process. They speak etcd's gRPC protocol, share one set of keys, and record every request
 * that would change something. They have no history and no raft: a test sets the state that it needs.
 */
import { readFileSync } from 'node:fs';
import { createServer, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader';
import { checkout } from '../lab/where.ts';
import { listenLocally } from '../support/local/listen-locally.ts';

const snapshotFixture = `${checkout}/test/core/data/snapshot/fixtures/etcd-3.5.db`;
const definitions = loadSync(`${checkout}/node_modules/etcd3/proto/rpc.proto`, {
  keepCase: true,
  longs: Number,
  enums: String,
  defaults: true,
});

export interface Member {
  readonly ID: number;
  name: string;
  peerURLs: readonly string[];
  clientURLs: readonly string[];
  isLearner: boolean;
  /** `cut-off` reports its status, but has no leader. `down` fails every request. */
  state: 'healthy' | 'cut-off' | 'down';
  /** The ID in its replies, if another member has taken its address. */
  answersAs?: number;
  clusterId: number;
  hash: number;
  sizeBytes: number;
}

/** The fields that we read, of all kinds of request. */
interface Request {
  readonly key: Buffer;
  readonly range_end: Buffer;
  readonly value: Buffer;
  readonly limit: number;
  readonly serializable: boolean;
  readonly count_only: boolean;
  readonly min_mod_revision: number;
  readonly mod_revision: number;
  readonly result: string;
  readonly action: string;
  readonly ID?: number;
  readonly compare: readonly Request[];
  readonly success: readonly { readonly request_put?: Request; readonly request_delete_range: Request }[];
}

export class Etcd {
  readonly urls: string[] = [];
  readonly changes: string[] = [];
  members: Member[] = [];
  keys = new Map<string, { readonly value: Buffer; readonly revision: number }>();
  alarms: { readonly memberID: number; readonly alarm: 'NOSPACE' | 'CORRUPT' }[] = [];
  revision = 0;
  version = '';
  snapshot = Buffer.alloc(0);
  /** Called when a member is defragmented. */
  onDefragment: (() => void) | undefined;

  async start(resources: AsyncDisposableStack): Promise<void> {
    for (const index of [0, 1, 2]) {
      const server = createServer().on('sessionError', () => undefined);
      server.on('session', (session) => resources.defer(() => session.destroy()));
      server.on('stream', (stream, headers) => void this.#serve(stream, headers[':path'] ?? '', index));
      await listenLocally(server);
      resources.defer(() => void server.close());
      this.urls.push(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
    }
    this.reset();
  }

  /** Makes the cluster healthy, with n1 as its leader, and with much to defragment. */
  reset(): void {
    this.members = this.urls.map((url, index) => ({
      ID: index + 1,
      name: `n${index + 1}`,
      peerURLs: [url.replace('127.0.0.1', 'localhost')],
      clientURLs: [url],
      isLearner: false,
      state: 'healthy',
      clusterId: 7,
      hash: 1,
      sizeBytes: 2 ** 28,
    }));
    Object.assign(this, { alarms: [], revision: 10, version: '3.5.21', onDefragment: undefined });
    this.snapshot = readFileSync(snapshotFixture);
    this.keys.clear();
    for (const key of ['/colour', '/shapes/round', '/shapes/square', '/registry/namespaces/kube-system']) this.put(key);
  }

  put(key: string, value: Buffer = Buffer.from('old')): void {
    this.keys.set(key, { value, revision: (this.revision += 1) });
  }

  set(names: string, state: Partial<Member>): void {
    for (const member of this.members) if (names.includes(member.name)) Object.assign(member, state);
  }

  async #serve(stream: ServerHttp2Stream, path: string, index: number): Promise<void> {
    stream.on('error', () => undefined);
    const [, service = '', method = ''] = path.split('/');
    const headers = { ':status': 200, 'content-type': 'application/grpc' };
    try {
      const definition = (definitions[service] as ServiceDefinition | undefined)?.[method];
      if (definition === undefined) throw new Error(`etcd has no method ${path}`);
      const { requestDeserialize, responseSerialize } = definition;
      const body = await buffer(stream.iterator({ destroyOnReturn: false }));
      const request = requestDeserialize(body.subarray(5)) as Request;
      const member = this.members[index];
      if (member === undefined || member.state === 'down') throw new Error('connect ECONNREFUSED');
      const reply = this.#answer(method, request, member);
      const header = { cluster_id: member.clusterId, member_id: member.answersAs ?? member.ID, raft_term: 2 };
      const message = responseSerialize({ ...reply, header: { ...header, revision: this.revision } });
      const envelope = Buffer.alloc(5);
      envelope.writeUInt32BE(message.length, 1);
      stream.respond(headers, { waitForTrailers: true });
      stream.once('wantTrailers', () => stream.sendTrailers({ 'grpc-status': 0 }));
      stream.end(Buffer.concat([envelope, message]));
    } catch (error) {
      if (stream.destroyed) return;
      const { message } = error as Error;
      const status = message.endsWith('not found') ? 5 : 14;
      stream.respond({ ...headers, 'grpc-status': status, 'grpc-message': message }, { endStream: true });
    }
  }

  #answer(method: string, request: Request, member: Member): object {
    const { members, alarms, version } = this;
    const isLocal = ['Status', 'MemberList', 'HashKV', 'Snapshot', 'Defragment'].includes(method);
    const hasLeader = member.state === 'healthy' && members.filter(({ state }) => state === 'healthy').length > 1;
    if (!hasLeader && !isLocal && !request.serializable) throw new Error('etcdserver: no leader');
    if (request.ID && !members.some(({ ID }) => ID === request.ID)) throw new Error('etcdserver: member not found');
    switch (method) {
      case 'Status': {
        const errors = alarms.map(({ memberID, alarm }) => `memberID:${memberID} alarm:${alarm} `);
        const raft = { leader: hasLeader ? 1 : 0, raftTerm: 2, raftIndex: 50, raftAppliedIndex: 50 };
        return {
          ...raft,
          version,
          errors,
          dbSize: member.sizeBytes,
          dbSizeInUse: 2 ** 16,
          isLearner: member.isLearner,
        };
      }
      case 'MemberList':
        return { members };
      case 'HashKV':
        return { hash: member.hash, compact_revision: -1 };
      case 'Snapshot':
        return { blob: this.snapshot };
      case 'Range': {
        const kvs = this.#range(request).filter(({ mod_revision }) => mod_revision >= request.min_mod_revision);
        const page = request.count_only ? [] : kvs.slice(0, request.limit || undefined);
        return { kvs: page, count: kvs.length, more: page.length < kvs.length };
      }
      case 'Txn':
        return this.#transact(request);
      case 'Put':
        this.changes.push(`etcd: Put ${String(request.key)}`);
        this.put(String(request.key), request.value);
        return {};
      case 'DeleteRange': {
        const keys = this.#range(request).map(({ key }) => String(key));
        for (const key of keys) if (this.keys.delete(key)) this.changes.push(`etcd: Delete ${key}`);
        return { deleted: keys.length };
      }
      case 'Alarm':
        // etcd3's definitions spell these values differently from etcd's.
        if (request.action !== 'Get') this.changes.push('etcd: Disarm');
        return { alarms: alarms.map((each) => ({ ...each, alarm: each.alarm === 'NOSPACE' ? 'Nospace' : 'Corrupt' })) };
      default:
        if (method === 'Defragment') this.onDefragment?.();
        this.changes.push(`etcd: ${method} via ${member.name}`);
        return { member, members };
    }
  }

  #transact({ compare, success }: Request): object {
    // Older versions refuse every transaction above their quota.
    if (this.alarms.some(({ alarm }) => alarm === 'NOSPACE')) throw new Error('mvcc: database space exceeded');
    const succeeded = compare.every((condition) => {
      const newest = Math.max(0, ...this.#range(condition).map(({ mod_revision }) => mod_revision));
      return condition.result === 'Less' ? newest < condition.mod_revision : newest === condition.mod_revision;
    });
    const [leader] = this.members as [Member];
    const responses = (succeeded ? success : []).map(({ request_put: put, request_delete_range: range }) =>
      put
        ? { response_put: this.#answer('Put', put, leader) }
        : { response_delete_range: this.#answer('DeleteRange', range, leader) },
    );
    return { succeeded, responses };
  }

  #range({ key: from, range_end: end }: Request) {
    const isInRange = (key: Buffer) =>
      end.length === 0 ? key.equals(from) : key.compare(from) >= 0 && (end[0] === 0 || key.compare(end) < 0);
    return [...this.keys]
      .map(([key, { value, revision }]) => ({
        key: Buffer.from(key),
        value,
        create_revision: 1,
        mod_revision: revision,
      }))
      .filter(({ key }) => isInRange(key))
      .sort((a, b) => a.key.compare(b.key));
  }
}
