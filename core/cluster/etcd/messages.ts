/** The few RPCs of etcd that the agent calls, with the field numbers of rpc.proto (3.4 to 3.7). */
import * as v from 'valibot';
import { sortLoopbackLast } from '../../base/network/url.ts';
import {
  boolField,
  bytesField,
  defineProtoPackage,
  int64Field,
  repeatedField,
  messageField,
  defineService,
  stringField,
  uint64Field,
} from '../grpc/definitions.ts';

/** How often to try until a load balancer picks a certain member. If it picks one of five at random, 1 in 7,500 runs out. */
export const maxBalancerAttempts = 40;

/**
 * The revision that asks for the newest data. etcd takes 0 for that too, but its gRPC proxy then answers a serializable
 * read from a cache that misses the writes of other clients. It never caches a negative revision
 * (server/proxy/grpcproxy/cache/store.go).
 */
export const newestRevision = -1;

const header = messageField('ResponseHeader', 1);

export const etcdProtoDefinitions = defineProtoPackage({
  ResponseHeader: {
    fields: { clusterId: uint64Field(1), memberId: uint64Field(2), revision: int64Field(3), raftTerm: uint64Field(4) },
  },
  Member: {
    fields: {
      id: uint64Field(1),
      name: stringField(2),
      peerUrls: repeatedField('string', 3),
      clientUrls: repeatedField('string', 4),
      learner: boolField(5),
    },
  },
  MemberListRequest: { fields: { linearizable: boolField(1) } },
  MemberListResponse: { fields: { header, members: repeatedField('Member', 2) } },
  MemberAddRequest: { fields: { peerUrls: repeatedField('string', 1), learner: boolField(2) } },
  MemberAddResponse: { fields: { header, member: messageField('Member', 2) } },
  MemberRemoveRequest: { fields: { id: uint64Field(1) } },
  MemberUpdateRequest: { fields: { id: uint64Field(1), peerUrls: repeatedField('string', 2) } },
  MemberPromoteRequest: { fields: { id: uint64Field(1) } },
  MoveLeaderRequest: { fields: { targetId: uint64Field(1) } },
  StatusRequest: { fields: {} },
  StatusResponse: {
    fields: {
      header,
      version: stringField(2),
      dbSize: int64Field(3),
      leader: uint64Field(4),
      raftIndex: uint64Field(5),
      raftTerm: uint64Field(6),
      raftAppliedIndex: uint64Field(7),
      errors: repeatedField('string', 8),
      dbSizeInUse: int64Field(9),
      learner: boolField(10),
      storageVersion: stringField(11),
      dbSizeQuota: int64Field(12),
      downgradeInfo: messageField('DowngradeInfo', 13),
    },
  },
  DowngradeInfo: { fields: { enabled: boolField(1), targetVersion: stringField(2) } },
  RangeRequest: {
    fields: {
      key: bytesField(1),
      rangeEnd: bytesField(2),
      limit: int64Field(3),
      revision: int64Field(4),
      serializable: boolField(7),
      keysOnly: boolField(8),
      countOnly: boolField(9),
    },
  },
  // Leave each KeyValue as bytes: decoding thousands into objects would cost several times as much.
  RangeResponse: { fields: { header, kvs: repeatedField('bytes', 2), more: boolField(3), count: int64Field(4) } },
  PutRequest: { fields: { key: bytesField(1), value: bytesField(2), lease: int64Field(3) } },
  DeleteRangeRequest: { fields: { key: bytesField(1) } },
  // `target` 2 is the key's mod revision, and the default `result` means "equal".
  Compare: { fields: { target: messageField('int32', 2), key: bytesField(3), modRevision: int64Field(6) } },
  RequestOp: { fields: { put: messageField('PutRequest', 2), delete: messageField('DeleteRangeRequest', 3) } },
  TxnRequest: { fields: { compare: repeatedField('Compare', 1), success: repeatedField('RequestOp', 2) } },
  TxnResponse: { fields: { header, succeeded: boolField(2) } },
  LeaseGrantRequest: { fields: { ttlSeconds: int64Field(1) } },
  LeaseGrantResponse: { fields: { header, id: int64Field(2) } },
  LeaseRevokeRequest: { fields: { id: int64Field(1) } },
  CompactRequest: { fields: { revision: int64Field(1), physical: boolField(2) } },
  DefragmentRequest: { fields: {} },
  AlarmMember: { fields: { memberId: uint64Field(1), alarm: messageField('AlarmType', 2) } },
  AlarmType: { values: { NONE: 0, NOSPACE: 1, CORRUPT: 2 } },
  AlarmAction: { values: { GET: 0, ACTIVATE: 1, DEACTIVATE: 2 } },
  AlarmRequest: {
    fields: { action: messageField('AlarmAction', 1), memberId: uint64Field(2), alarm: messageField('AlarmType', 3) },
  },
  AlarmResponse: { fields: { header, alarms: repeatedField('AlarmMember', 2) } },
  HashKVRequest: { fields: { revision: int64Field(1) } },
  HashKVResponse: { fields: { header, hash: messageField('uint32', 2), compactRevision: int64Field(3) } },
  AuthenticateRequest: { fields: { name: stringField(1), password: stringField(2) } },
  AuthenticateResponse: { fields: { header, token: stringField(2) } },
  Done: { fields: {} },
  Cluster: defineService(['MemberList', 'MemberAdd'], ['MemberRemove', 'MemberUpdate', 'MemberPromote']),
  Maintenance: defineService(['Status', 'HashKV', 'Alarm'], ['Defragment', 'MoveLeader']),
  Auth: defineService(['Authenticate']),
  Lease: defineService(['LeaseGrant'], ['LeaseRevoke']),
  KV: defineService(['Range', 'Txn'], ['Put', 'DeleteRange', 'Compact']),
});

/** 64-bit IDs arrive as decimal strings, and are converted to hexadecimal as etcdctl prints them. */
const hexIdSchema = v.pipe(
  v.string(),
  v.digits(),
  v.transform((decimal) => BigInt(decimal).toString(16)),
);
const countSchema = v.pipe(v.string(), v.digits(), v.transform(Number), v.safeInteger());

const replyHeader = v.object({
  clusterId: hexIdSchema,
  memberId: hexIdSchema,
  revision: countSchema,
  raftTerm: countSchema,
});

export const memberListReply = v.object({
  /** Null if the reply comes from etcd's gRPC proxy instead of a member. */
  header: v.nullable(replyHeader),
  members: v.array(
    v.object({
      id: hexIdSchema,
      name: v.string(),
      peerUrls: v.array(v.string()),
      clientUrls: v.pipe(
        v.array(v.string()),
        v.transform((urls) => sortLoopbackLast(urls)),
      ),
      learner: v.boolean(),
    }),
  ),
});
export type MemberListReply = v.InferOutput<typeof memberListReply> & Pick<StatusReply, 'header'>;
export type ListedMember = MemberListReply['members'][number];

export const memberAddReply = v.object({ header: replyHeader, member: v.object({ id: hexIdSchema }) });

export const statusReply = v.object({
  header: replyHeader,
  version: v.string(),
  dbSize: countSchema,
  leader: hexIdSchema,
  raftIndex: countSchema,
  raftTerm: countSchema,
  raftAppliedIndex: countSchema,
  errors: v.array(v.string()),
  dbSizeInUse: countSchema,
  learner: v.boolean(),
  /** The next three are empty before etcd 3.6. The quota is negative if it is turned off. */
  storageVersion: v.optional(v.string()),
  dbSizeQuota: v.optional(v.pipe(v.string(), v.transform(Number))),
  downgradeInfo: v.nullish(v.object({ enabled: v.boolean(), targetVersion: v.string() })),
});
export type StatusReply = v.InferOutput<typeof statusReply>;

export const rangeReply = v.object({ header: replyHeader, count: countSchema });

/** A page of keys. Each is a KeyValue as protobuf, which core/data/database/key-value.ts parses. */
export const keyPageReply = v.object({
  header: replyHeader,
  kvs: v.array(v.instance(Buffer)),
  more: v.boolean(),
  /** The number of keys in the whole range, regardless of the limit. */
  count: countSchema,
});
export type KeyPageReply = v.InferOutput<typeof keyPageReply>;

export const hashReply = v.object({
  header: replyHeader,
  hash: v.number(),
  /** -1 if nothing has been compacted yet. */
  compactRevision: v.pipe(v.string(), v.regex(/^-?\d+$/), v.transform(Number), v.safeInteger()),
});

/** The lease ID stays decimal, as etcd expects it in requests. */
export const leaseReply = v.object({ id: v.pipe(v.string(), v.digits()) });

export const alarmReply = v.object({
  alarms: v.array(v.object({ memberId: hexIdSchema, alarm: v.picklist(['NONE', 'NOSPACE', 'CORRUPT']) })),
});
export type RaisedAlarm = v.InferOutput<typeof alarmReply>['alarms'][number];

export const authenticateReply = v.object({ token: v.string() });

/** For replies whose content is ignored. */
export const emptyReply = v.object({});

export const transactionReply = v.object({ succeeded: v.boolean() });
