/**
 * Passes a user's call to etcd as it is, and returns the whole reply. Fields have the names and numbers of rpc.proto
 * (3.4 to 3.7), because etcdctl's JSON shows those names.
 */
import * as v from 'valibot';
import {
  boolField,
  bytesField,
  defineService,
  int64Field,
  defineProtoPackage,
  messageField,
  repeatedField,
  stringField,
  uint64Field,
} from '../grpc/definitions.ts';
import { streamReplies } from '../grpc/stream.ts';
import { UnaryGrpcClient } from '../grpc/unary.ts';
import { decode } from '../../base/protocol/decode.ts';
import type { MemberEndpoint } from './member-client.ts';

const enumField = (id: number) => messageField('int32', id);
const headerField = messageField('Header', 1);
const rangeFields = { key: bytesField(1), range_end: bytesField(2) };

const messages = {
  Header: { cluster_id: uint64Field(1), member_id: uint64Field(2), revision: int64Field(3), raft_term: uint64Field(4) },
  KeyValue: {
    key: bytesField(1),
    create_revision: int64Field(2),
    mod_revision: int64Field(3),
    version: int64Field(4),
    value: bytesField(5),
    lease: int64Field(6),
  },
  RangeRequest: {
    ...rangeFields,
    limit: int64Field(3),
    revision: int64Field(4),
    sort_order: enumField(5),
    sort_target: enumField(6),
    serializable: boolField(7),
    keys_only: boolField(8),
    count_only: boolField(9),
  },
  RangeResponse: { header: headerField, kvs: repeatedField('KeyValue', 2), more: boolField(3), count: int64Field(4) },
  PutRequest: {
    key: bytesField(1),
    value: bytesField(2),
    lease: int64Field(3),
    prev_kv: boolField(4),
    ignore_value: boolField(5),
    ignore_lease: boolField(6),
  },
  PutResponse: { header: headerField, prev_kv: messageField('KeyValue', 2) },
  DeleteRangeRequest: { ...rangeFields, prev_kv: boolField(3) },
  DeleteRangeResponse: { header: headerField, deleted: int64Field(2), prev_kvs: repeatedField('KeyValue', 3) },
  CompactRequest: { revision: int64Field(1), physical: boolField(2) },
  CompactResponse: { header: headerField },
  Raised: { memberID: uint64Field(1), alarm: enumField(2) },
  AlarmRequest: { action: enumField(1), memberID: uint64Field(2), alarm: enumField(3) },
  AlarmResponse: { header: headerField, alarms: repeatedField('Raised', 2) },
  HashKVRequest: { revision: int64Field(1) },
  HashKVResponse: {
    header: headerField,
    hash: messageField('uint32', 2),
    compact_revision: int64Field(3),
    hash_revision: int64Field(4),
  },
  WatchCreation: { ...rangeFields, start_revision: int64Field(3), prev_kv: boolField(6) },
  WatchRequest: { create_request: messageField('WatchCreation', 1) },
  Event: { type: enumField(1), kv: messageField('KeyValue', 2), prev_kv: messageField('KeyValue', 3) },
  WatchResponse: {
    header: headerField,
    created: boolField(3),
    canceled: boolField(4),
    compact_revision: int64Field(5),
    cancel_reason: stringField(6),
    events: repeatedField('Event', 11),
  },
};

const definitions = defineProtoPackage({
  ...Object.fromEntries(Object.entries(messages).map(([name, fields]) => [name, { fields }])),
  KV: defineService(['Range', 'Put', 'DeleteRange', 'Compact']),
  Maintenance: defineService(['Alarm', 'HashKV']),
  Watch: defineService(['Watch']),
});

const integer = v.pipe(v.string(), v.regex(/^-?\d+$/), v.transform<string, bigint>(BigInt));
/** An absent field isn't decoded as a Buffer. */
const bytes = v.fallback(v.instance(Buffer), Buffer.alloc(0));
const header = v.object({ cluster_id: integer, member_id: integer, revision: integer, raft_term: integer });
const keyValue = v.object({
  key: bytes,
  create_revision: integer,
  mod_revision: integer,
  version: integer,
  value: bytes,
  lease: integer,
});
export type ReplyHeader = v.InferOutput<typeof header>;
export type KeyValue = v.InferOutput<typeof keyValue>;

const replies = {
  'KV.Range': v.object({ header, kvs: v.array(keyValue), more: v.boolean(), count: integer }),
  'KV.Put': v.object({ header, prev_kv: v.nullable(keyValue) }),
  'KV.DeleteRange': v.object({ header, deleted: integer, prev_kvs: v.array(keyValue) }),
  'KV.Compact': v.object({}),
  'Maintenance.Alarm': v.object({ header, alarms: v.array(v.object({ memberID: integer, alarm: v.number() })) }),
  'Maintenance.HashKV': v.object({ header, hash: v.number(), compact_revision: integer, hash_revision: integer }),
};
export type DirectReply<Call extends keyof typeof replies> = v.InferOutput<(typeof replies)[Call]>;

const watchReply = v.object({
  header,
  created: v.boolean(),
  canceled: v.boolean(),
  compact_revision: integer,
  cancel_reason: v.string(),
  events: v.array(v.object({ type: v.number(), kv: keyValue, prev_kv: v.nullable(keyValue) })),
});
export type WatchReply = v.InferOutput<typeof watchReply>;

/** 64-bit numbers are given as decimal strings. */
type Request<Name extends keyof typeof messages> = { readonly [Field in keyof (typeof messages)[Name]]?: unknown };
type RequestOf<Call> = Call extends `${string}.${infer Method}`
  ? Request<`${Method}Request` & keyof typeof messages>
  : never;

/** The same limit as in etcd's own client. */
const maxReplyBytes = 2 ** 31 - 1;

/** Never retries. @throws {GrpcError} */
export async function callDirectly<Call extends keyof typeof replies>(
  { member, timeoutMs }: { readonly member: MemberEndpoint; readonly timeoutMs: number },
  call: Call,
  request: RequestOf<Call>,
): Promise<DirectReply<Call>> {
  const [service = '', method = ''] = call.split('.');
  using client = new UnaryGrpcClient({ ...member, definitions, maxReplyBytes });
  const reply = await client.call(`etcdserverpb.${service}`, method, request, timeoutMs);
  return decode(replies[call], reply, { what: `etcd's reply to ${method}` });
}

/** Yields each reply to one watch, until the signal aborts. @throws {GrpcError} also if the member loses its leader. */
export async function* watchDirectly(
  member: MemberEndpoint,
  request: Request<'WatchCreation'>,
  signal: AbortSignal,
): AsyncGenerator<WatchReply, void, undefined> {
  const call = { service: 'etcdserverpb.Watch', method: 'Watch', headers: { hasleader: 'true' }, signal };
  for await (const reply of streamReplies({ ...member, definitions }, call, { create_request: request })) {
    yield decode(watchReply, reply, { what: "etcd's reply to Watch" });
  }
}
