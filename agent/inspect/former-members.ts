/** Watches the addresses of former members. On a machine without an agent, nothing else would notice them running. */
import { setTimeout as sleep } from 'node:timers/promises';
import { activeFences, type AgentRegistry } from '../../core/access/register.ts';
import { describeRunning, type FormerMember, type WatchedMember } from '../../core/protocol/former-members.ts';
import { scaledDelayMs } from '../../core/time-scale.ts';
import { isLoopback } from '../../core/url.ts';
import { readMembersFromDisk } from '../data-dir/stored-members.ts';
import { connectionFault, fetchPeerMembership, peerCredentials } from '../etcd/ask-peer.ts';
import { MemberClient } from '../etcd/member-client.ts';
import { whyNotServing } from '../etcd/other-member.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';

const intervalMs = scaledDelayMs(10_000);
const timeoutMs = 3_000;

type Records = Pick<AgentRegistry, 'fences' | 'formerMembers'>;
type Members = readonly { readonly id: string; readonly peerUrls: readonly string[] }[];

interface Dependencies extends HostNode {
  readonly etcd: Pick<LocalEtcdAccessor, 'find' | 'endpoint'>;
  readonly register: () => Records;
  readonly say: (line: string) => void;
}

export class FormerMemberWatcher {
  /** The former members that answered the last check. Undefined until there has been one. */
  running: WatchedMember[] | undefined;
  readonly #parts: Dependencies;

  constructor(parts: Dependencies) {
    this.#parts = parts;
  }

  /** Runs until `signal`. Never fails. */
  async keep(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      // While this node's own etcd is down, the answer is unknown. Its files are too costly to read this often.
      await this.#check(() => this.#liveMembers()).catch(() => (this.running = undefined));
      await sleep(intervalMs, undefined, { signal, ref: false }).catch(() => undefined);
    }
  }

  /** Checks now, even if this node's etcd is down. @throws {Failure} if etcd's configuration can't be read. */
  inspect(): Promise<WatchedMember[]> {
    const fromDisk = async () => readMembersFromDisk((await this.#parts.etcd.find()).etcd, this.#parts);
    return this.#check(() => this.#liveMembers().catch(fromDisk));
  }

  /** Like `running`, but without those that have stopped since. It doesn't wait for the machines that were off. */
  async stillRunning(): Promise<WatchedMember[]> {
    const { running = [] } = this;
    const faults = await Promise.all(running.map(({ answer }) => connectionFault(answer?.url ?? '')));
    return running.filter((_, at) => faults[at] === undefined);
  }

  async #check(currentMembers: () => Promise<Members>): Promise<WatchedMember[]> {
    const { node, register, say } = this.#parts;
    const recorded = recordedMembers(register(), node);
    const watched = recorded.length === 0 ? [] : outsideCluster(recorded, await currentMembers());
    const seen = await Promise.all(watched.map(async (member) => ({ ...member, answer: await this.#ask(member) })));
    const running = seen.filter(({ answer }) => answer !== undefined);
    if (running.length > (this.running?.length ?? 0)) say(describeRunning(running));
    this.running = running;
    return seen;
  }

  async #liveMembers(): Promise<Members> {
    using client = new MemberClient(await this.#parts.etcd.endpoint());
    return (await client.members(timeoutMs)).members;
  }

  /** Uses the peer URL, which answers even without a quorum. Any other program or etcd at that address is ignored. */
  async #ask({ id, name, peerUrls }: FormerMember): Promise<WatchedMember['answer']> {
    const { etcd, root } = this.#parts;
    for (const url of peerUrls) {
      if ((await connectionFault(url)) !== undefined) continue;
      const credentials = await peerCredentials((await etcd.find()).tls, root);
      const reply = await fetchPeerMembership(url, credentials, timeoutMs).catch(() => undefined);
      const member = reply?.members.find((each) =>
        id === undefined ? each.name === name && each.peerURLs.includes(url) : each.id === id,
      );
      if (member === undefined) continue;
      const clientUrl = member.clientURLs.find((each) => isLoopback(each) === isLoopback(url));
      const hasQuorum =
        clientUrl !== undefined && (await whyNotServing(clientUrl, await etcd.endpoint(), member.id)) === undefined;
      return { url, hasQuorum };
    }
    return undefined;
  }
}

/** The records that `node` watches, one for each member. A fenced node has an outdated member list, so it watches none. */
export function recordedMembers(register: Records, node: string): WatchedMember[] {
  const fenced = new Set(activeFences(register).map((fence) => fence.node));
  if (fenced.has(node)) return [];
  const valid = (register.formerMembers ?? [])
    // Without an ID, a member can't be told from the one that has rejoined under its name.
    .filter((each) => each.isWithdrawn !== true && (each.id !== undefined || fenced.has(each.node)))
    .sort((one, other) => Date.parse(one.at) - Date.parse(other.at));
  return [...new Map(valid.map((each) => [each.id ?? each.node, each])).values()];
}

/** Drops the members that are in the cluster again, and those whose address a current member has taken. */
export function outsideCluster(recorded: readonly WatchedMember[], current: Members): WatchedMember[] {
  if (current.length === 0) return [];
  return recorded.filter(
    ({ id, peerUrls }) =>
      !current.some((each) => each.id === id || each.peerUrls.some((url) => peerUrls.includes(url))),
  );
}
