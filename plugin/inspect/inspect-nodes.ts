import { setTimeout as sleep } from 'node:timers/promises';
import { accessState } from '../../core/access/messages.ts';
import { accessPath } from '../../core/access/paths.ts';
import { backupState } from '../../core/backup/node-state.ts';
import { storePath } from '../../core/backup/paths.ts';
import { storesReply } from '../../core/backup/store-messages.ts';
import { Failure } from '../../core/failure.ts';
import { failureFrom } from '../../core/protocol/failure-record.ts';
import { examinationPath, hashPath, keySpaceHash, nodeExamination } from '../../core/protocol/inspection.ts';
import type { KeySpaceHash, NodeExamination } from '../../core/protocol/inspection.ts';
import { agentReport, membersReply, type MembersReply } from '../../core/protocol/messages.ts';
import { path } from '../../core/protocol/paths.ts';
import { isMemberDamaged } from '../../core/snapshot/file/member-damaged.ts';
import { programVersion } from '../../core/version.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import { openSession, type NodeView, type Reach } from '../connect/agent/reach.ts';
import { noAnswer } from './ask-agent.ts';
import { checkedState } from './backup-states.ts';
import { examined, factsOf } from './facts.ts';
import type { ClockOffset, Observation, ObservedNode } from './inspection.ts';
import { farBehindIn } from './lag.ts';

/** Nobody is waited for longer: a node whose agent cannot be reached by then is a finding. */
const usuallyReachedMs = 3_000;
/** An agent that has been reached needs this long on a busy machine. Also for reaching one, where something is changed or judged by what it says. */
export const patientMs = 15_000;
/** etcd hashes about 200 MB a second and cannot be stopped: larger databases are not hashed just for a check. */
const hashSmall: Hashing = { upToBytes: 256 * 1024 * 1024, withinMs: 2_500 };
/** A member that is catching up has come nearer by then. */
const lookAgainAfterMs = 3_000;

/** For whoever wants to know whether all data is the same, however long that takes. */
const hashEverything: Hashing = { upToBytes: Infinity, withinMs: 10 * 60_000 };

/** Looks at every node at once, over one session each. Changes nothing, and does not fail for want of an answer. */
export async function observeAll(
  reach: Reach,
  signal: AbortSignal,
  {
    hashes: hashed,
    reachWithinMs = usuallyReachedMs,
  }: { readonly hashes?: 'all'; readonly reachWithinMs?: number } = {},
): Promise<Observation> {
  const sessions = new Map<string, AgentSession>();
  try {
    const answers = await Promise.all(
      reach.nodes.map((node) => look(reach, node, { sessions, signal, reachWithinMs })),
    );
    signal.throwIfAborted();
    const nodes = thoseWith(reach.etcd, answers);
    const [hashes, later] = await Promise.all([
      hashesOf(nodes, sessions, signal, hashed === 'all' ? hashEverything : hashSmall),
      askMembersAgain(nodes, sessions, signal),
    ]);
    return {
      cluster: reach.cluster,
      etcd: reach.etcd,
      nodes: nodes.map((node) => withHash(node, hashes.get(node.name))),
      later,
      accessFile: reach.access,
      expectsEnrolment: reach.etcd === undefined && (reach.apiServer !== undefined || reach.fromNode !== undefined),
      nowMs: Date.now(),
      pluginVersion: programVersion,
    };
  } finally {
    for (const session of sessions.values()) session[Symbol.dispose]();
  }
}

/** Nobody answers: nothing can be said of alarms or data. @throws {Failure} `etcd-silent`, `etcd-wants-user`. */
export function assertSeen(observation: Observation): void {
  if (factsOf(observation).answering.some(({ examination }) => examination.member !== undefined)) return;
  for (const { name, examination } of examined(observation))
    if (examination.silent?.reason === 'etcd-wants-user') throw failureFrom(examination.silent, name);
  throw new Failure({ reason: 'etcd-silent', what: 'no member of the cluster answers', next: 'kubectl etcd doctor' });
}

interface Hashing {
  readonly upToBytes: number;
  readonly withinMs: number;
}

interface Looking {
  readonly reachWithinMs: number;
  readonly sessions: Map<string, AgentSession>;
  readonly signal: AbortSignal;
}

async function look(reach: Reach, node: NodeView, { sessions, signal, reachWithinMs }: Looking): Promise<ObservedNode> {
  const { name, addresses } = node;
  const ask = { timeoutMs: patientMs, signal };
  try {
    const session = await openSession(reach, node, AbortSignal.any([signal, AbortSignal.timeout(reachWithinMs)]));
    sessions.set(name, session);
    const sentMs = Date.now();
    const [{ examination, clock }, seen, access, backups, stores, agentVersion] = await Promise.all([
      session
        .get(examinationPath, nodeExamination, ask)
        .then((answer) => ({ examination: answer, clock: offsetOf(answer, sentMs, Date.now()) })),
      session.get(path.members, membersReply, ask).catch((thrown: unknown) => noAnswer(thrown, name, reachWithinMs)),
      session.get(accessPath.state, accessState, ask).catch(() => undefined),
      session.get(checkedState, backupState, ask).catch(() => undefined),
      session.get(storePath.stores, storesReply, ask).then(
        (reply) => reply.stores,
        () => undefined,
      ),
      node.agent?.version ??
        session.get(path.agent, agentReport, ask).then(
          ({ version }) => version,
          () => undefined,
        ),
    ]);
    const { etcd } = reach;
    if (etcd === undefined) return { name, addresses, examination, clock, seen, access, backups, stores, agentVersion };
    if (examination.otherEtcd !== etcd) throw knowsOneEtcd(name);
    return { name, addresses, examination, clock, seen, agentVersion };
  } catch (thrown) {
    signal.throwIfAborted();
    return { name, addresses, examination: noAnswer(thrown, name, reachWithinMs), agentVersion: node.agent?.version };
  }
}

/** Without the nodes that know of no such etcd. @throws {Failure} `unknown-etcd`, with those that there are, where no node has it. */
function thoseWith(etcd: string | undefined, nodes: readonly ObservedNode[]): readonly ObservedNode[] {
  if (etcd === undefined) return nodes;
  const missing = nodes.flatMap(({ examination }) =>
    !(examination instanceof Failure) && examination.noEtcd?.reason === 'unknown-etcd' ? [examination] : [],
  );
  const [first] = missing;
  if (first?.noEtcd !== undefined && missing.length === nodes.length) throw failureFrom(first.noEtcd, first.node);
  return nodes.filter(({ name }) => !missing.some(({ node }) => node === name));
}

/** An agent of before would answer for the API server's etcd. */
function knowsOneEtcd(node: string): Failure {
  const what = 'this agent is too old for --etcd';
  return new Failure({ reason: 'unknown-request', what, node, next: 'kubectl etcd install' });
}

/** As NTP does it: what the agent took for its answer is no time on the way. */
export function offsetOf(
  { receivedAt, answeredAt }: Pick<NodeExamination, 'receivedAt' | 'answeredAt'>,
  sentMs: number,
  gotMs: number,
): ClockOffset {
  const receivedMs = Date.parse(receivedAt);
  const answeredMs = Date.parse(answeredAt);
  const onTheWayMs = Math.max(0, gotMs - sentMs - (answeredMs - receivedMs));
  return { aheadMs: (receivedMs - sentMs + (answeredMs - gotMs)) / 2, withinMs: onTheWayMs / 2 };
}

/** The members once more, from the first node that has seen one far behind; undefined where none has. */
async function askMembersAgain(
  nodes: readonly ObservedNode[],
  sessions: ReadonlyMap<string, AgentSession>,
  signal: AbortSignal,
): Promise<MembersReply | undefined> {
  const from = nodes.find(
    ({ seen }) => seen !== undefined && !(seen instanceof Failure) && farBehindIn(seen).length > 0,
  );
  const session = from && sessions.get(from.name);
  if (session === undefined) return undefined;
  await sleep(lookAgainAfterMs, undefined, { signal });
  return await session.get(path.members, membersReply, { timeoutMs: patientMs, signal }).catch(() => undefined);
}

/** An agent checks the pages before it lets etcd hash them, so its answer is newer than what it said about damage before. */
function withHash(node: ObservedNode, answer: KeySpaceHash | Failure | undefined): ObservedNode {
  const { backups } = node;
  if (answer === undefined) return node;
  if (!(answer instanceof Failure))
    return { ...node, hash: answer, backups: backups && { ...backups, damage: undefined } };
  const damage = { foundAt: backups?.damage?.foundAt ?? new Date().toISOString(), why: answer.why ?? answer.what };
  return { ...node, backups: backups && { ...backups, damage } };
}

/** At the lowest revision that any of them has, of members of one cluster. */
async function hashesOf(
  nodes: readonly ObservedNode[],
  sessions: ReadonlyMap<string, AgentSession>,
  signal: AbortSignal,
  { upToBytes, withinMs }: Hashing,
): Promise<ReadonlyMap<string, KeySpaceHash | Failure>> {
  const answering = nodes.flatMap(({ name, examination }) =>
    examination instanceof Failure || examination.member === undefined ? [] : [{ name, ...examination.member }],
  );
  const ofCluster = [...Map.groupBy(answering, ({ etcdClusterId }) => etcdClusterId).values()].filter(
    (members) => members.length > 1 && members.every(({ status: { dbInUseBytes } }) => dbInUseBytes <= upToBytes),
  );
  const within = AbortSignal.any([signal, AbortSignal.timeout(withinMs)]);
  const asked = ofCluster.flatMap((members) => {
    const revision = Math.min(...members.map(({ status }) => status.revision));
    return members.map(async ({ name }): Promise<[string, KeySpaceHash | Failure][]> => {
      const target = `${hashPath}?revision=${revision}`;
      const hash = await sessions
        .get(name)
        ?.get(target, keySpaceHash, { timeoutMs: withinMs, signal: within })
        // Compacted meanwhile, or busy: nothing to compare, and nothing wrong.
        .catch((thrown: unknown) => (isMemberDamaged(thrown) ? thrown : undefined));
      return hash === undefined ? [] : [[name, hash]];
    });
  });
  return new Map((await Promise.all(asked)).flat());
}
