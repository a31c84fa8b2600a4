/**
 * The etcd calls for deleting ranges of keys. Only the necessary fields of each reply are decoded, because cleaning up
 * a flood of keys can take hundreds of thousands of calls.
 */
import * as v from 'valibot';
import { decode } from '../../base/protocol/decode.ts';
import {
  boolField,
  bytesField,
  defineProtoPackage,
  int64Field,
  repeatedField,
  messageField,
  defineService,
} from '../grpc/definitions.ts';
import { GrpcError } from '../grpc/session.ts';
import { UnaryGrpcClient } from '../grpc/unary.ts';
import type { KeyRange, MemberEndpoint } from './member-client.ts';

const int32Field = (id: number) => ({ type: 'int32', id });

/** The field numbers are those of rpc.proto (3.4 to 3.7). */
const definitions = defineProtoPackage({
  RangeRequest: {
    fields: {
      from: bytesField(1),
      end: bytesField(2),
      keysOnly: boolField(8),
      countOnly: boolField(9),
      leastRevision: int64Field(10),
    },
  },
  KeyValue: { fields: { key: bytesField(1) } },
  RangeResponse: { fields: { kvs: repeatedField('KeyValue', 2), count: int32Field(4) } },
  DeleteRangeRequest: { fields: { from: bytesField(1), end: bytesField(2) } },
  DeleteRangeResponse: { fields: { deleted: int32Field(2) } },
  Compare: {
    fields: {
      result: int32Field(1),
      target: int32Field(2),
      from: bytesField(3),
      revision: int64Field(6),
      end: bytesField(64),
    },
  },
  RequestOp: { fields: { range: messageField('DeleteRangeRequest', 3) } },
  ResponseOp: { fields: { range: messageField('DeleteRangeResponse', 3) } },
  TxnRequest: { fields: { compare: repeatedField('Compare', 1), success: repeatedField('RequestOp', 2) } },
  TxnResponse: { fields: { succeeded: boolField(2), responses: repeatedField('ResponseOp', 3) } },
  KV: defineService(['Range', 'DeleteRange', 'Txn']),
});
/** Compare.LESS and Compare.MOD. */
const modifiedBeforeCondition = { result: 2, target: 2 };

const rangeReply = v.object({ kvs: v.array(v.object({ key: v.instance(Buffer) })), count: v.number() });
const deleteReply = v.object({ deleted: v.number() });
const txnReply = v.object({ succeeded: v.boolean(), responses: v.array(v.object({ range: deleteReply })) });

const requestTimeoutMs = 30_000;

/** Every call needs a quorum, and none is retried. @throws {GrpcError}. */
export class KeyRangeClient implements Disposable {
  readonly #grpc: UnaryGrpcClient;

  constructor(endpoint: MemberEndpoint) {
    this.#grpc = new UnaryGrpcClient({ ...endpoint, definitions });
  }

  /** Counts the keys in the range. This is cheap, because etcd answers from its index. */
  async count(range: KeyRange): Promise<number> {
    return (await this.#call(rangeReply, 'Range', { ...range, countOnly: true })).count;
  }

  /** The keys that were written after `revision`, ascending. etcd loads all of the range's values to find them. */
  async writtenAfter(range: KeyRange, revision: number): Promise<Buffer[]> {
    const { kvs } = await this.#call(rangeReply, 'Range', { ...range, keysOnly: true, leastRevision: revision + 1 });
    return kvs.map(({ key }) => key);
  }

  /**
   * Deletes the keys in a range. Works even if the database is over its quota.
   * @returns how many keys were deleted.
   */
  async delete(range: KeyRange): Promise<number> {
    return (await this.#call(deleteReply, 'DeleteRange', range)).deleted;
  }

  /**
   * Deletes the ranges in one transaction, unless a key in them was written after `revision`.
   * @returns how many keys were deleted; `full` if etcd rejects the transaction, as older versions do above their quota.
   */
  async deleteIfUnchanged(ranges: readonly KeyRange[], revision: number): Promise<number | 'changed' | 'full'> {
    const compare = ranges.map((range) => ({ ...range, ...modifiedBeforeCondition, revision: revision + 1 }));
    try {
      const reply = await this.#call(txnReply, 'Txn', { compare, success: ranges.map((range) => ({ range })) });
      return reply.succeeded ? reply.responses.reduce((sum, { range }) => sum + range.deleted, 0) : 'changed';
    } catch (error) {
      if (error instanceof GrpcError && error.message.includes('database space exceeded')) return 'full';
      throw error;
    }
  }

  [Symbol.dispose](): void {
    this.#grpc[Symbol.dispose]();
  }

  async #call<Schema extends Parameters<typeof decode>[0]>(schema: Schema, method: string, request: object) {
    const reply = await this.#grpc.call('etcdserverpb.KV', method, request, requestTimeoutMs);
    return decode(schema, reply, { what: `etcd's reply to ${method}` });
  }
}
