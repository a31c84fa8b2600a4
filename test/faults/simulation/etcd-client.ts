/** Replaces core/cluster/etcd/member-client.ts: the same methods, answered by the simulated etcd instead of over gRPC. */
import type { MemberClient, LinearizableReadResult } from '../../../core/cluster/etcd/member-client.ts';
import type { MemberListReply, RaisedAlarm, StatusReply } from '../../../core/cluster/etcd/messages.ts';
import { noAnswerError } from '../../../core/base/protocol/no-answer.ts';
import { quorumSize } from '../../../core/cluster/view/majority.ts';
import { hashAt, keysIn, touchedBy, voters, type Entry, type Member } from './log.ts';
import { connectionRefused, GrpcError, grpcStatus } from './network.ts';
import { current, operation, outsideWithin } from './programs.ts';
import type { Etcd } from './raft.ts';
import { world } from './stage.ts';

/** Only agents that create their own CA use a transaction, and the simulated ones don't. */
type Client = Omit<MemberClient, 'putIfUnchanged'>;

const resourceExhausted = 8;
const failedPrecondition = 9;
const notFound = 5;

export class SimulatedClient implements Client {
  readonly #url: string;

  constructor({ url }: { readonly url: string }) {
    this.#url = url;
  }

  members = outsideWithin(async (timeoutMs: number): Promise<MemberListReply> => {
    const etcd = await this.#reached(timeoutMs);
    return { header: headerOf(etcd), members: listed(etcd) };
  });

  confirmedMembers = outsideWithin(async (timeoutMs: number): Promise<MemberListReply> => {
    const etcd = await this.#reached(timeoutMs);
    const leader = await this.#leaderOf(etcd, timeoutMs);
    return { header: headerOf(etcd), members: listed(leader) };
  });

  status = outsideWithin(async (timeoutMs: number): Promise<StatusReply> => {
    const etcd = await this.#reached(timeoutMs);
    const { commit } = etcd.held;
    return {
      header: headerOf(etcd),
      version: '3.5.16',
      dbSize: 20_480,
      dbSizeInUse: 16_384,
      leader: world().raft.leaderOf(etcd)?.held.memberId ?? '0',
      raftIndex: commit?.index ?? 0,
      raftTerm: etcd.held.term,
      raftAppliedIndex: commit?.index ?? 0,
      errors: (commit?.alarms ?? []).map((id) => `memberID:${BigInt(`0x${id}`).toString()} alarm:CORRUPT `),
      learner: isLearner(etcd),
    };
  });

  confirmRead = outsideWithin(async (timeoutMs: number): Promise<LinearizableReadResult> => {
    try {
      const etcd = await this.#reached(timeoutMs);
      if (isLearner(etcd)) return { unconfirmed: 'etcdserver: rpc not supported for learner' };
      await this.#leaderOf(etcd, timeoutMs);
      if (etcd.held.commit?.wantsUser === true) return { unconfirmed: 'etcdserver: user name is empty' };
      return { revision: etcd.held.commit?.revision ?? 0, tookMs: 1 };
    } catch (error) {
      if (!(error instanceof GrpcError)) throw error;
      return { unconfirmed: error.message };
    }
  });

  addMember = outsideWithin(
    async (added: { readonly peerUrls: readonly string[]; readonly learner: boolean }, timeoutMs: number) => {
      const leader = await this.#leaderOf(await this.#reached(timeoutMs), timeoutMs);
      const { members } = committed(leader);
      if (members.some(({ peerUrls }) => peerUrls.some((url) => added.peerUrls.includes(url)))) {
        throw new GrpcError(failedPrecondition, 'etcdserver: Peer URLs already exists');
      }
      if (added.learner && members.some(({ learner }) => learner)) {
        throw new GrpcError(failedPrecondition, 'etcdserver: too many learner members in cluster');
      }
      if (voters(leader.held).some(({ id }) => world().raft.follower(leader, id) === undefined)) {
        throw new GrpcError(grpcStatus.unavailable, 'etcdserver: unhealthy cluster');
      }
      const id = world().random.id();
      const member: Member = { id, name: '', peerUrls: added.peerUrls, clientUrls: [], learner: added.learner };
      this.#change(leader, () => ({ members: [...members, member] }));
      return id;
    },
  );

  updateMember = (): Promise<void> => Promise.reject(new Error('no simulated story changes addresses'));

  removeMember = outsideWithin(async (id: string, timeoutMs: number): Promise<void> => {
    const leader = await this.#leaderOf(await this.#reached(timeoutMs), timeoutMs);
    const { members, removed } = committed(leader);
    const leaving = members.find((member) => member.id === id);
    if (leaving === undefined) throw new GrpcError(notFound, 'etcdserver: member not found');
    const all = voters(leader.held);
    const running = all.filter((member) => world().raft.follower(leader, member.id) !== undefined);
    const isRunning = running.some((member) => member.id === id);
    if (!leaving.learner && isRunning && running.length - 1 < quorumSize(all.length - 1)) {
      throw new GrpcError(grpcStatus.unavailable, 'etcdserver: unhealthy cluster');
    }
    const left = members.filter((member) => member !== leaving);
    this.#change(leader, () => ({ members: left, removed: new Set([...removed, id]) }));
  });

  promoteMember = outsideWithin(async (id: string, timeoutMs: number): Promise<void> => {
    const leader = await this.#leaderOf(await this.#reached(timeoutMs), timeoutMs);
    const { members } = committed(leader);
    const learner = members.find((member) => member.id === id);
    if (learner === undefined) throw new GrpcError(notFound, 'etcdserver: member not found');
    if (!learner.learner) throw new GrpcError(failedPrecondition, 'etcdserver: can only promote a learner member');
    if (world().raft.follower(leader, id)?.held.commit !== leader.held.commit) {
      throw new GrpcError(
        failedPrecondition,
        'etcdserver: can only promote a learner member which is in sync with leader',
      );
    }
    this.#change(leader, () => ({
      members: members.map((member) => (member.id === id ? { ...member, learner: false } : member)),
    }));
  });

  moveLeader = outsideWithin(async (id: string, timeoutMs: number): Promise<void> => {
    const etcd = await this.#reached(timeoutMs);
    if (world().raft.leaderOf(etcd) !== etcd) throw new GrpcError(failedPrecondition, 'etcdserver: not leader');
    if (!world().raft.moveLeader(etcd, id)) {
      throw new GrpcError(grpcStatus.deadlineExceeded, 'context deadline exceeded');
    }
  });

  hashKv = outsideWithin(async (revision: number, timeoutMs: number) => {
    const etcd = await this.#reached(timeoutMs);
    const { held } = etcd;
    if (revision > (held.commit?.revision ?? 0)) {
      throw new GrpcError(grpcStatus.outOfRange, 'etcdserver: mvcc: required revision is a future revision');
    }
    return { header: headerOf(etcd), hash: hashAt(held.commit, revision), compactRevision: -1 };
  });

  alarms = outsideWithin(async (timeoutMs: number): Promise<readonly RaisedAlarm[]> => {
    const leader = await this.#leaderOf(await this.#reached(timeoutMs), timeoutMs);
    return committed(leader).alarms.map((memberId) => ({ memberId, alarm: 'CORRUPT' }));
  });

  disarm = outsideWithin(async (memberId: string, _alarm: string, timeoutMs: number): Promise<void> => {
    const leader = await this.#leaderOf(await this.#reached(timeoutMs), timeoutMs);
    this.#change(leader, ({ alarms }) => ({ alarms: alarms.filter((id) => id !== memberId) }));
  });

  /** Counts one key per write, so that a restored cluster has the same count as its snapshot. */
  countKeys = outsideWithin(async (_revision: number, timeoutMs: number) => {
    const { held } = await this.#reached(timeoutMs);
    return keysIn(held.commit);
  });

  /** Writes a key that nothing else reads. */
  put = outsideWithin(async (_key: string, _value: string, timeoutMs: number): Promise<void> => {
    const leader = await this.#leaderOf(await this.#reached(timeoutMs), timeoutMs);
    if (committed(leader).alarms.length > 0) throw new GrpcError(resourceExhausted, 'etcdserver: corrupt cluster');
    this.#change(leader, ({ revision }) => ({ revision: revision + 1 }));
  });
  delete = outsideWithin(async (key: string, timeoutMs: number): Promise<void> => this.put(key, '', timeoutMs));

  compact = outsideWithin(() => Promise.resolve());
  defragment = outsideWithin(() => Promise.resolve());

  keys(): never {
    throw new Error('nobody asks for keys here');
  }

  keyValue(): never {
    throw new Error('nobody asks for keys here');
  }

  hasRevision(): never {
    throw new Error('nobody asks for history here');
  }

  grantLease(): never {
    throw new Error('nobody tests writes here');
  }

  revokeLease(): never {
    throw new Error('nobody tests writes here');
  }

  [Symbol.dispose](): void {
    // There is no connection to close.
  }

  /** Returns the etcd at the URL. An etcd that has had no leader since it started doesn't respond. */
  async #reached(timeoutMs: number): Promise<Etcd> {
    const { clock, random } = world();
    await clock.sleep(random.below(4));
    const found = world().etcdAt(this.#url, current()?.node ?? '');
    if (found === 'refused') {
      const refusal = connectionRefused(this.#url);
      throw new GrpcError(grpcStatus.unavailable, refusal.message, refusal);
    }
    if (found !== undefined && found.hasServed) return found;
    await clock.sleep(timeoutMs);
    const cause = noAnswerError(timeoutMs);
    throw new GrpcError(grpcStatus.deadlineExceeded, cause.message, cause);
  }

  async #leaderOf(etcd: Etcd, timeoutMs: number): Promise<Etcd> {
    const leader = world().raft.leaderOf(etcd);
    if (leader !== undefined) return leader;
    await world().clock.sleep(timeoutMs);
    throw new GrpcError(grpcStatus.deadlineExceeded, 'etcdserver: request timed out');
  }

  #change(leader: Etcd, change: (head: Entry) => Partial<Entry>): void {
    const changed = (head: Entry) => ({ ...change(head), operations: touchedBy(head.operations, operation()) });
    if (world().raft.propose(leader, changed) === undefined) {
      throw new GrpcError(grpcStatus.unavailable, 'etcdserver: leader changed');
    }
    world().raft.disturb();
  }
}

function committed({ held }: Etcd): Entry {
  if (held.commit === undefined) throw new Error('a leader that holds nothing');
  return held.commit;
}

function headerOf({ held }: Etcd) {
  const { clusterId, memberId, commit, term } = held;
  return { clusterId, memberId, revision: commit?.revision ?? 0, raftTerm: term };
}

function listed({ held }: Etcd) {
  return (held.commit?.members ?? []).map((member) => ({
    ...member,
    peerUrls: [...member.peerUrls],
    clientUrls: [...member.clientUrls],
  }));
}

function isLearner({ held }: Etcd): boolean {
  return held.commit?.members.some(({ id, learner }) => id === held.memberId && learner) ?? true;
}
