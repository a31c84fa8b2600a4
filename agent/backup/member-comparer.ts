/**
 * Compares this node's member with the others before it is backed up. A corrupt value passes every check of the file
 * itself, so only the other members can reveal it.
 */
import { compareIntervalMs, haveMembersAgreedRecently } from '../../core/backups/comparisons.ts';
import type { BackupState, RunRecord } from '../../core/backups/node-state.ts';
import { backupApi } from '../../core/api/routes/backups.ts';
import { messageOf } from '../../core/base/errors/failure.ts';
import type { MemberDigest } from '../../core/base/protocol/inspection.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { digestMember } from '../../core/cluster/etcd/check-member.ts';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import { quorumSize } from '../../core/cluster/view/majority.ts';
import { isMemberDamaged, memberDamagedFailure } from '../../core/data/database/member-damaged.ts';
import type { MemberAgreement } from '../../core/data/snapshot/manifest.ts';
import type { InstallationClient } from '../access/installation.ts';
import { localOrRemoteMemberEndpoint, type LocalEtcdAccessor } from '../setups/local-etcd.ts';
import type { PeerBackupState } from './peer-states.ts';

/** A comparison reads two databases before the backup begins. Up to this size, that delays it very little. */
const smallDatabaseBytes = 256 * 1024 ** 2;
const requestTimeoutMs = 2_000;
/** Kubernetes compacts every five minutes, so a second compaction is unlikely to spoil the second attempt. */
const maxAttempts = 2;

/** The parts of BackupService that the comparison uses. */
interface Context {
  readonly node: string;
  readonly dependencies: { readonly etcd: LocalEtcdAccessor; readonly installation: InstallationClient };
  readonly records: { readonly all: readonly RunRecord[] };
  readonly peers: (signal: AbortSignal) => Promise<readonly PeerBackupState[]>;
  readonly whyBlocked: (work: 'page check') => Promise<string | undefined>;
}

interface CompareOptions {
  /** The schedule whose backup follows. Each one needs its own compared backups, because retention is per schedule. */
  readonly schedule?: string | undefined;
  /** Compares even a large database that was compared recently. */
  readonly isForced?: boolean;
}

interface Vote extends MemberDigest {
  readonly node: string;
}

type Outcome =
  | { readonly result: 'agrees'; readonly dissenters: readonly string[] }
  | { readonly result: 'outvoted' | 'disputed' | 'unknown'; readonly why: string };

export class MemberComparer {
  readonly #backups: Context;
  /** By the monotonic clock. */
  #decidedAtMs = -Infinity;

  constructor(backups: Context) {
    this.#backups = backups;
  }

  /**
   * Compares the member, and marks whichever member a majority outvotes as damaged. If no majority answers, the backup
   * may go on, and the result says why.
   * @returns undefined if no comparison is due.
   * @throws {Failure} `member-damaged`, if the backup must come from another member.
   */
  async compare(options: CompareOptions, signal: AbortSignal): Promise<MemberAgreement | undefined> {
    const { node, dependencies } = this.#backups;
    const { damage } = dependencies.etcd;
    const outcome = await this.#askMembers(options, signal).catch((error: unknown): Outcome => {
      signal.throwIfAborted();
      if (isMemberDamaged(error)) throw error;
      return { result: 'unknown', why: messageOf(error) };
    });
    if (outcome?.result === 'agrees') {
      await damage?.record(undefined, 'hash');
      return { result: 'agrees' };
    }
    if (outcome?.result === 'outvoted') throw memberDamagedFailure(node, outcome.why);
    const earlier = await damage?.current('hash');
    if (earlier === undefined) return outcome && { result: outcome.result, why: outcome.why };
    // If this is the last member, its data is better than none.
    if ((await this.#soundPeers(signal)).length > 0) throw memberDamagedFailure(node, earlier.why);
    return { result: 'disputed', why: earlier.why };
  }

  async #askMembers({ schedule, isForced = false }: CompareOptions, signal: AbortSignal): Promise<Outcome | undefined> {
    const { node, dependencies } = this.#backups;
    const { etcd, installation } = dependencies;
    const endpoint = await localOrRemoteMemberEndpoint(etcd);
    using client = new MemberClient(endpoint);
    const [{ dbSize, dbSizeInUse, header }, { members }] = await Promise.all([
      client.status(requestTimeoutMs),
      client.members(requestTimeoutMs),
    ]);
    const voters = members.filter(({ learner }) => !learner).map(({ id }) => id);
    if (voters.every((id) => id === header.memberId)) return { result: 'agrees', dissenters: [] };
    const mayWait = !isForced && dbSizeInUse > smallDatabaseBytes;
    if (mayWait && (await this.#hasRecentResult(schedule, signal))) return undefined;
    const whyBlocked = await this.#backups.whyBlocked('page check');
    if (whyBlocked !== undefined) return { result: 'unknown', why: whyBlocked };
    const peers = await this.#soundPeers(signal);
    if (peers.length + 1 < quorumSize(voters.length)) {
      return { result: 'unknown', why: 'too few of the other members and their agents answer' };
    }

    const timeoutMs = 30_000 * (1 + dbSize / 1024 ** 3);
    const outcome = await collectVotes({
      voters,
      peers,
      digestOwn: async () => {
        using deadline = new Deadline(timeoutMs, signal);
        return { node, ...(await digestMember(endpoint, { node }, deadline.signal)) };
      },
      digestPeer: async (peer, revision) => {
        using deadline = new Deadline(timeoutMs, signal);
        const reply = installation.ask(peer, backupApi.digest.request({ body: { revision } }), deadline.signal);
        return await reply.catch(() => {
          signal.throwIfAborted();
          return undefined;
        });
      },
    });
    if (outcome.result === 'agrees' || outcome.result === 'outvoted') this.#decidedAtMs = performance.now();
    if (outcome.result === 'outvoted' && endpoint.isRemote !== true) await etcd.damage?.record(outcome.why, 'hash');
    // Each agent judges only its own member. One that is outvoted asks nobody else, so this can't loop.
    for (const peer of outcome.result === 'agrees' ? outcome.dissenters : []) {
      using deadline = new Deadline(voters.length * timeoutMs, signal);
      const request = backupApi.compare.request({ body: { isForced: true } });
      await installation.ask(peer, request, deadline.signal).catch(() => signal.throwIfAborted());
    }
    return outcome;
  }

  async #hasRecentResult(schedule: string | undefined, signal: AbortSignal): Promise<boolean> {
    const { records, dependencies } = this.#backups;
    const { damage } = dependencies.etcd;
    const wasDecidedHere = performance.now() - this.#decidedAtMs < compareIntervalMs;
    // Compare at once if the damaged file has been replaced.
    if ((await damage?.isSuspect('hash')) === true) {
      return wasDecidedHere && (await damage?.current('hash')) !== undefined;
    }
    if (schedule === undefined && wasDecidedHere) return true;
    const runs = [...records.all, ...(await this.#backups.peers(signal)).flatMap(({ state }) => state.runs)];
    return haveMembersAgreedRecently(runs, schedule, Date.now());
  }

  /** The other nodes whose members may vote. The leader comes last, because a busy disk there delays every client. */
  async #soundPeers(signal: AbortSignal): Promise<string[]> {
    const peers = (await this.#backups.peers(signal)).filter(
      ({ state }) => state.damage === undefined && state.openOperation === undefined,
    );
    const nodesIn = (role: BackupState['role']) =>
      peers.flatMap(({ node, state }) => (state.role === role ? node : []));
    return [...nodesIn('follower'), ...nodesIn('leader')];
  }
}

interface Election {
  /** The IDs of the voting members. */
  readonly voters: readonly string[];
  readonly peers: readonly string[];
  readonly digestOwn: () => Promise<Vote>;
  /** Undefined if the agent doesn't answer, or can't read its member's database. */
  readonly digestPeer: (node: string, revision: number) => Promise<MemberDigest | undefined>;
}

/** Asks one member at a time, until a majority of the voters has the same digest. */
export async function collectVotes(election: Election, attempt = 1): Promise<Outcome> {
  const { voters, peers, digestOwn, digestPeer } = election;
  const own = await digestOwn();
  let isRevisionMissing = own.digest === undefined;
  const votes = !isRevisionMissing && voters.includes(own.memberId) ? [own] : [];
  const nodesOf = (group: readonly Vote[]) => group.map(({ node }) => node);
  const dissenters = () => nodesOf(votes.filter(({ digest }) => digest !== own.digest));
  const describe = (nodes: readonly string[]) =>
    `its data differs from that of ${nodes.join(' and ')} at revision ${own.revision}`;
  for (const node of isRevisionMissing ? [] : peers) {
    const reply = await digestPeer(node, own.revision);
    if (reply === undefined || reply.etcdClusterId !== own.etcdClusterId) continue;
    if (!voters.includes(reply.memberId) || votes.some(({ memberId }) => memberId === reply.memberId)) continue;
    if (reply.digest === undefined) {
      isRevisionMissing = true;
      continue;
    }
    votes.push({ ...reply, node });
    const group = votes.filter(({ digest }) => digest === reply.digest);
    if (group.length < quorumSize(voters.length)) continue;
    return reply.digest === own.digest
      ? { result: 'agrees', dissenters: dissenters() }
      : { result: 'outvoted', why: describe(nodesOf(group)) };
  }
  if (isRevisionMissing && attempt < maxAttempts) return await collectVotes(election, attempt + 1);
  return dissenters().length > 0
    ? { result: 'disputed', why: `${describe(dissenters())}, and no majority shows which is right` }
    : { result: 'unknown', why: `only ${votes.length} of ${voters.length} members could be read at the same revision` };
}
