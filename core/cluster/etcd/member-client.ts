import type { FileHandle } from 'node:fs/promises';
import type * as v from 'valibot';
import { advise, exitCode, Failure } from '../../base/errors/failure.ts';
import { decode } from '../../base/protocol/decode.ts';
import { GrpcError, grpcStatus, type GrpcTarget } from '../grpc/session.ts';
import { UnaryGrpcClient } from '../grpc/unary.ts';
import type { MemberAdmission } from './admission.ts';
import { isFinalError } from './member-wait.ts';
import {
  alarmReply,
  etcdProtoDefinitions,
  hashReply,
  keyPageReply,
  leaseReply,
  maxBalancerAttempts,
  memberAddReply,
  memberListReply,
  newestRevision,
  emptyReply,
  rangeReply,
  statusReply,
  transactionReply,
  type KeyPageReply,
  type ListedMember,
  type MemberListReply,
  type RaisedAlarm,
  type StatusReply,
} from './messages.ts';
import { isAuthError } from './silent-member.ts';

/** A client URL such as `https://127.0.0.1:2379`, and the credentials for it. */
export interface MemberEndpoint extends GrpcTarget {
  /**
   * Finds the database file of a member on this machine. The lookup is lazy because only snapshots need the file, and
   * etcd may still answer other requests when its disk is failing.
   */
  readonly findDatabase?: () => Promise<string>;
  /** Finds the open database of a member whose files were moved or deleted while it was running. */
  readonly findUnlinked?: () => Promise<UnlinkedDatabase | undefined>;
  /** Opens a temporary file for a copy of the database. Undefined if there isn't enough disk space. */
  readonly openScratch?: (sizeBytes: number) => Promise<FileHandle | undefined>;
  /** Controls every read transaction on the member. Set only for a member that serves a cluster. */
  readonly admission?: MemberAdmission | undefined;
  readonly quotaBytes?: number | undefined;
  /**
   * Called after each page check with a description of the damage, or undefined if the database is intact. Never
   * rejects.
   */
  readonly onChecked?: (damage: string | undefined) => Promise<void>;
  /** The other etcds on this machine. Their data isn't part of this member's snapshots. */
  readonly excludedEtcds?: readonly string[];
  /** Set for a member without a node. We may then contact only the endpoints that the user gave. */
  readonly given?: GivenMember;
}

/** A member that answered at one of the endpoints in --endpoints. */
export interface GivenMember {
  readonly memberId: string;
  /** Set behind a proxy that picks a member for each call, so that even one connection reaches several. */
  readonly isBalancedPerCall: boolean;
  /** Finds another member among the endpoints. Returns an Error if its endpoint failed, and undefined if it has none. */
  readonly findPeer: (member: ListedMember) => MemberEndpoint | Error | undefined;
}

export interface UnlinkedDatabase {
  readonly pid: number;
  /** The path of the open database's link in /proc/PID/fd. */
  readonly descriptor: string;
}

/** The result of a linearizable read: the revision it saw, or why there was none. */
export type LinearizableReadResult =
  | { readonly revision: number; readonly tookMs: number }
  /** `isFinal` is set if waiting can't cure the error. */
  | { readonly unconfirmed: string; readonly isFinal?: true }
  /**
   * etcd refused the read because authentication is on. Raft has still confirmed the read, but we don't learn the
   * revision. `refused` is etcd's message.
   */
  | { readonly unconfirmed: string; readonly refused: string; readonly tookMs: number };

/** Whether a quorum confirmed the read. */
export function isReadConfirmedByQuorum(
  read: LinearizableReadResult,
): read is Extract<LinearizableReadResult, { readonly tookMs: number }> {
  return 'tookMs' in read;
}

/** Keys from `from` (inclusive) to `end` (exclusive). An `end` of one zero byte means no upper bound. */
export interface KeyRange {
  readonly from: Buffer;
  readonly end: Buffer;
}

/** etcd's gRPC proxy passes on most calls, but lists itself and its fellow proxies in place of the members. */
export class HiddenMembersFailure extends Failure {
  readonly proxies: readonly ListedMember[];

  constructor(url: string, proxies: readonly ListedMember[]) {
    super({
      reason: 'endpoint-is-proxy',
      what: `${url} is etcd's gRPC proxy, which hides the members`,
      next: advise`give the members' own client URLs in --endpoints`,
      exit: exitCode.refused,
    });
    this.proxies = proxies;
  }
}

/**
 * A client for one etcd member, with its own connection. Methods work without a quorum, except for `confirmRead` and
 * those documented as needing one.
 */
export class MemberClient implements Disposable {
  readonly #grpc: UnaryGrpcClient;
  readonly #url: string;
  readonly #given: GivenMember | undefined;

  constructor(endpoint: MemberEndpoint) {
    this.#url = endpoint.url;
    this.#given = endpoint.given;
    this.#grpc = new UnaryGrpcClient({ ...endpoint, definitions: etcdProtoDefinitions });
  }

  /**
   * This member's own view of the membership. Not linearizable, so that it works without a quorum.
   * @throws {HiddenMembersFailure}
   */
  async members(timeoutMs: number): Promise<MemberListReply> {
    return this.#fromOwnMember(() => this.#listMembers({ linearizable: false }, timeoutMs));
  }

  /** The membership as confirmed by the leader (etcd 3.5 and later). Needs a quorum. */
  async confirmedMembers(timeoutMs: number): Promise<MemberListReply> {
    return this.#listMembers({ linearizable: true }, timeoutMs);
  }

  /** Needs a quorum. Never retried: after a timeout, the change may still take effect. @returns the new member's ID. */
  async addMember(newMember: { readonly peerUrls: readonly string[]; readonly learner: boolean }, timeoutMs: number) {
    return (await this.#call(memberAddReply, 'Cluster', 'MemberAdd', newMember, timeoutMs)).member.id;
  }

  /** @param id the member's ID, in hexadecimal. */
  async removeMember(id: string, timeoutMs: number): Promise<void> {
    await this.#call(emptyReply, 'Cluster', 'MemberRemove', { id: hexToDecimal(id) }, timeoutMs);
  }

  /** @param id the member's ID, in hexadecimal. */
  async updateMember(id: string, peerUrls: readonly string[], timeoutMs: number): Promise<void> {
    await this.#call(emptyReply, 'Cluster', 'MemberUpdate', { id: hexToDecimal(id), peerUrls }, timeoutMs);
  }

  /**
   * Promotes a learner. etcd forwards the request to the leader, since only the leader knows whether the learner is in
   * sync.
   * @param id the learner's ID, in hexadecimal.
   */
  async promoteMember(id: string, timeoutMs: number): Promise<void> {
    await this.#call(emptyReply, 'Cluster', 'MemberPromote', { id: hexToDecimal(id) }, timeoutMs);
  }

  /**
   * Transfers leadership. This client must be connected to the current leader.
   * @param id the new leader's ID, in hexadecimal.
   */
  async moveLeader(id: string, timeoutMs: number): Promise<void> {
    await this.#call(emptyReply, 'Maintenance', 'MoveLeader', { targetId: hexToDecimal(id) }, timeoutMs);
  }

  async status(timeoutMs: number): Promise<StatusReply> {
    return this.#fromOwnMember(() => this.#call(statusReply, 'Maintenance', 'Status', {}, timeoutMs));
  }

  /**
   * Does an empty linearizable read. If it succeeds, this member has applied all acknowledged writes. The result is
   * `unconfirmed` if there is no quorum, or the member is a learner.
   */
  async confirmRead(timeoutMs: number): Promise<LinearizableReadResult> {
    const startMs = performance.now();
    try {
      const request = { key: Buffer.from([0]), limit: 1, countOnly: true };
      const reply = await this.#call(rangeReply, 'KV', 'Range', request, timeoutMs);
      return { revision: reply.header.revision, tookMs: Math.round(performance.now() - startMs) };
    } catch (error) {
      if (!(error instanceof GrpcError)) throw error;
      if (isAuthError(error)) {
        const tookMs = Math.round(performance.now() - startMs);
        return { unconfirmed: `etcd requires a user: ${error.message}`, refused: error.message, tookMs };
      }
      return { unconfirmed: error.message, ...(isFinalError(error) && { isFinal: true }) };
    }
  }

  /**
   * The first `limit` keys of a range at `revision` (0 for the newest), ascending. Needs no quorum. The limit bounds
   * etcd's memory, since etcd loads the values even if they aren't requested.
   */
  async keys(
    query: KeyRange & { readonly revision: number; readonly limit: number; readonly values: boolean },
    timeoutMs: number,
  ): Promise<KeyPageReply> {
    const { from: key, end: rangeEnd, revision, limit, values } = query;
    const request = {
      key,
      rangeEnd,
      revision: revision || newestRevision,
      limit,
      serializable: true,
      keysOnly: !values,
    };
    return this.#call(keyPageReply, 'KV', 'Range', request, timeoutMs);
  }

  /**
   * Reads one key from this member, without a quorum. Returns the KeyValue as protobuf, or undefined if there is no
   * such key.
   */
  async keyValue(key: Buffer, timeoutMs: number): Promise<Buffer | undefined> {
    const request = { key, limit: 1, revision: newestRevision, serializable: true };
    return (await this.#call(keyPageReply, 'KV', 'Range', request, timeoutMs)).kvs[0];
  }

  /**
   * The hash of this member's key space up to a revision. Hashes are comparable only if the compacted revisions are
   * equal too.
   */
  async hashKv(revision: number, timeoutMs: number): Promise<v.InferOutput<typeof hashReply>> {
    const hashAt = (targetRevision: number) =>
      this.#call(hashReply, 'Maintenance', 'HashKV', { revision: String(targetRevision) }, timeoutMs);
    try {
      return await hashAt(revision);
    } catch (error) {
      // Before 3.4.27 and 3.5.10, etcd refuses to hash the compacted revision (etcd#14457), even if it is also the
      // newest revision, as happens after a revision bump. Retry with revision 0, which means the newest and is never
      // refused.
      const isOutOfRange = error instanceof GrpcError && error.code === grpcStatus.outOfRange;
      if (!isOutOfRange || (await this.status(timeoutMs)).header.revision !== revision) throw error;
      const newestHash = await hashAt(0);
      if (newestHash.header.revision !== revision) throw error;
      return newestHash;
    }
  }

  /** Writes one key. Needs a quorum, and is never retried. @param lease the lease to attach the key to. */
  async put(key: string, value: string | Buffer, timeoutMs: number, lease = '0'): Promise<void> {
    await this.#call(emptyReply, 'KV', 'Put', { key: Buffer.from(key), value: Buffer.from(value), lease }, timeoutMs);
  }

  /**
   * Writes `key` and deletes `keyToDelete` in one transaction, unless `key` has changed. Needs a quorum.
   * @param change.expectedRevision the revision at which `key` was last written; 0 if it must not exist.
   * @returns whether the change was made.
   */
  async putIfUnchanged(
    change: {
      readonly key: string;
      readonly expectedRevision: number;
      readonly value: string;
      readonly keyToDelete: string;
    },
    timeoutMs: number,
  ): Promise<boolean> {
    const key = Buffer.from(change.key);
    const request = {
      compare: [{ target: 2, key, modRevision: String(change.expectedRevision) }],
      success: [
        { put: { key, value: Buffer.from(change.value) } },
        { delete: { key: Buffer.from(change.keyToDelete) } },
      ],
    };
    return (await this.#call(transactionReply, 'KV', 'Txn', request, timeoutMs)).succeeded;
  }

  /** Keys attached to the lease are deleted when it expires or is revoked. @returns the lease's ID. */
  async grantLease(ttlSeconds: number, timeoutMs: number): Promise<string> {
    return (await this.#call(leaseReply, 'Lease', 'LeaseGrant', { ttlSeconds }, timeoutMs)).id;
  }

  async revokeLease(id: string, timeoutMs: number): Promise<void> {
    await this.#call(emptyReply, 'Lease', 'LeaseRevoke', { id }, timeoutMs);
  }

  /** Deletes one key. Needs a quorum. */
  async delete(key: string, timeoutMs: number): Promise<void> {
    await this.#call(emptyReply, 'KV', 'DeleteRange', { key: Buffer.from(key) }, timeoutMs);
  }

  /** Drops old revisions up to `revision` on all members; resolves when this member has done so. Needs a quorum. */
  async compact(revision: number, timeoutMs: number): Promise<void> {
    try {
      await this.#call(emptyReply, 'KV', 'Compact', { revision: String(revision), physical: true }, timeoutMs);
    } catch (error) {
      if (!(error instanceof GrpcError) || error.code !== grpcStatus.outOfRange) throw error;
    }
  }

  /** Whether the state at a revision can still be read; false where it was compacted. Needs no quorum. */
  async hasRevision(revision: number, timeoutMs: number): Promise<boolean> {
    // The limit has no effect on a single key. Changing it for each read bypasses the cache of etcd's gRPC proxy.
    const request = { key: Buffer.from([0]), limit: Date.now(), revision: String(revision), serializable: true };
    try {
      await this.#call(rangeReply, 'KV', 'Range', request, timeoutMs);
      return true;
    } catch (error) {
      if (error instanceof GrpcError && error.code === grpcStatus.outOfRange) return false;
      throw error;
    }
  }

  /** Releases the free pages of this member's file. The member serves no requests meanwhile. */
  async defragment(timeoutMs: number): Promise<void> {
    await this.#call(emptyReply, 'Maintenance', 'Defragment', {}, timeoutMs);
  }

  /** Lists all alarms. Needs a quorum, because the request goes through raft. */
  async alarms(timeoutMs: number): Promise<readonly RaisedAlarm[]> {
    return (await this.#call(alarmReply, 'Maintenance', 'Alarm', { action: 'GET' }, timeoutMs)).alarms;
  }

  /**
   * Clears an alarm.
   * @param memberId the ID of the member that the alarm is for, in hexadecimal.
   */
  async disarm(memberId: string, alarm: RaisedAlarm['alarm'], timeoutMs: number): Promise<void> {
    const request = { action: 'DEACTIVATE', memberId: hexToDecimal(memberId), alarm };
    await this.#call(alarmReply, 'Maintenance', 'Alarm', request, timeoutMs);
  }

  /** Counts this member's keys at a revision. */
  async countKeys(revision: number, timeoutMs: number): Promise<number> {
    const allKeys = { key: Buffer.from([0]), rangeEnd: Buffer.from([0]) };
    const request = { ...allKeys, revision: String(revision), countOnly: true, serializable: true };
    return (await this.#call(rangeReply, 'KV', 'Range', request, timeoutMs)).count;
  }

  [Symbol.dispose](): void {
    this.#grpc[Symbol.dispose]();
  }

  async #listMembers(request: { readonly linearizable: boolean }, timeoutMs: number): Promise<MemberListReply> {
    const { header, members } = await this.#call(memberListReply, 'Cluster', 'MemberList', request, timeoutMs);
    if (header === null) throw new HiddenMembersFailure(this.#url, members);
    return { header, members };
  }

  /** Repeats a read while a proxy passes it to other members. */
  async #fromOwnMember<Reply extends Pick<StatusReply, 'header'>>(read: () => Promise<Reply>): Promise<Reply> {
    for (let attempt = 0; attempt < maxBalancerAttempts; attempt += 1) {
      const reply = await read();
      if (this.#given?.isBalancedPerCall !== true || reply.header.memberId === this.#given.memberId) return reply;
    }
    throw new GrpcError(grpcStatus.unavailable, 'only other members answer at this endpoint now');
  }

  async #call<Schema extends Parameters<typeof decode>[0]>(
    schema: Schema,
    service: string,
    method: string,
    request: object,
    timeoutMs: number,
  ) {
    const reply = await this.#grpc.call(`etcdserverpb.${service}`, method, request, timeoutMs);
    return decode(schema, reply, { what: `etcd's reply to ${method}` });
  }
}

function hexToDecimal(hexadecimal: string): string {
  return BigInt(`0x${hexadecimal}`).toString();
}
