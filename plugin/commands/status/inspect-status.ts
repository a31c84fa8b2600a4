import * as v from 'valibot';
import { accessState, fanOutReply, type AccessState } from '../../../core/access/messages.ts';
import { accessPath, allPrefix, passedOn } from '../../../core/access/paths.ts';
import { backupState, type BackupState } from '../../../core/backup/node-state.ts';
import { backupPath, checkQuery, runsQuery } from '../../../core/backup/paths.ts';
import { differentRevisions, mayDiffer, type AppliedAlike } from '../../../core/cluster-view/same-data.ts';
import type { ClusterView } from '../../../core/cluster-view/view.ts';
import { Failure, asFailure } from '../../../core/failure.ts';
import type { AgentReport, MembersReply } from '../../../core/protocol/messages.ts';
import type { AgentSession } from '../../connect/agent/agent-session.ts';
import { askable, type NodeView, type Reach } from '../../connect/agent/reach.ts';
import { accessFrom, membersFrom, reportsFrom, surveyWithinMs } from '../../inspect/ask-agent.ts';
import { firstAnswer, inSession, waitAtMost } from '../../inspect/first-answer.ts';
import { askOthersIfUnclear, surveyOf } from '../../inspect/inspect-cluster.ts';
import { joinMembersToNodes } from '../../inspect/join-nodes.ts';
import { setBacksOf, type SetBacks } from '../../inspect/set-back.ts';

/** How the other agents stand is worth a moment, and no more than that: etcd is what is asked about. */
const standingWithinMs = 1_000;
const standingGraceMs = 300;
/** Of each node: enough to see whether every schedule has had its turn. */
const runsForStatus = 50;
/** Enough for a store nearby. For a slower one the agents answer with their last check. */
const checkStoresWithinMs = 300;

export interface StatusInspection {
  /** The members as one of the cluster lists them, or why nobody could say; where nobody can tell which is the cluster, as one lists them. */
  readonly survey: MembersReply | Failure;
  /** Which of those that answer are the cluster; undefined where none answers. */
  readonly view: ClusterView | undefined;
  /** Members that began with different data, where that was seen. */
  readonly differing?: AppliedAlike | undefined;
  /** How the agent that gave the survey stands in the installation; absent where none did, or it is an older one. */
  readonly access: AccessState | undefined;
  /** How the agents of the other nodes stand, as that agent reaches them, or why it does not: the way that is left when the API server is down. */
  readonly peers: ReadonlyMap<string, AccessState | Failure>;
  /** What the nodes say of backups, as far as they were reached in time; undefined where the agent that was asked knows of none. */
  readonly backups: readonly BackupState[] | undefined;
  /** Whose members came back with less than they had. */
  readonly setBacks?: SetBacks;
  /** What single agents found on their nodes: asked only where the survey leaves a question. */
  readonly reports: ReadonlyMap<string, AgentReport | Failure>;
}

/** Looks at the whole cluster: one agent's survey, where that leaves it open those of all, and from nodes whose member does not answer what the agent there has to say. */
export async function inspectStatus(reach: Reach, signal: AbortSignal): Promise<StatusInspection> {
  const looked = await firstAnswer(reach, signal, (session, stop) => surveyAndAccess(session, reach, stop)).catch(
    (thrown: unknown) => {
      signal.throwIfAborted();
      return asFailure(thrown, { reason: 'no-member-answers', what: 'no agent can list the members' });
    },
  );
  if (looked instanceof Failure) {
    const reports = await reportsFrom(reach, askable(reach), signal);
    return { survey: looked, view: undefined, access: undefined, peers: new Map(), backups: undefined, reports };
  }
  const { node, survey: reply, access, peers, backups, setBacks } = looked;
  const { view, told } = await askOthersIfUnclear(reach, [node, { reply, access }], signal);
  const survey = surveyOf({ view, told }) ?? reply;
  const known = new Map([...told].flatMap(([name, { report }]) => (report === undefined ? [] : [[name, report]])));
  const unclear = askable(reach).filter(({ name }) => !known.has(name) && !memberAnswersOn(name, survey, reach.nodes));
  const [more, differing] = await Promise.all([reportsFrom(reach, unclear, signal), dataApart(reach, survey, signal)]);
  return { survey, view, differing, access, peers, backups, setBacks, reports: new Map([...known, ...more]) };
}

/** The members are asked once more where their first answers do not go together: on a busy cluster that is nothing but chance. */
async function dataApart(reach: Reach, first: MembersReply, signal: AbortSignal): Promise<AppliedAlike | undefined> {
  const node = reach.nodes.find(({ name }) => name === first.node);
  if (node === undefined || !mayDiffer(statusesIn(first))) return undefined;
  const again = await inSession(reach, node, signal, membersFrom).catch(() => undefined);
  signal.throwIfAborted();
  return again === undefined ? undefined : differentRevisions([...statusesIn(first), ...statusesIn(again)]);
}

function statusesIn({ members }: MembersReply) {
  return members.flatMap(({ id, status }) => (status === undefined ? [] : [{ id, status }]));
}

async function surveyAndAccess(session: AgentSession, reach: Reach, signal: AbortSignal) {
  const others = reach.nodes.filter(({ name }) => name !== session.node);
  const enough = new AbortController();
  const asked = others.map(({ name }) => askForState(session, name, AbortSignal.any([signal, enough.signal])));
  const backups = backupsOf(session, AbortSignal.any([signal, enough.signal]));
  const setBacks = setBacksOf(session, surveyWithinMs, AbortSignal.any([signal, enough.signal]));
  const [survey, access] = await Promise.all([
    membersFrom(session, signal),
    accessFrom(session, signal),
    waitAtMost(standingWithinMs, signal, Promise.allSettled([...asked, backups, setBacks])),
  ]);
  await waitAtMost(standingGraceMs, signal, Promise.allSettled([...asked, backups, setBacks]));
  enough.abort(new Failure({ reason: 'agent-silent', what: `it did not answer ${session.node} in time` }));
  const standings = await Promise.all(asked);
  return {
    node: session.node,
    survey,
    access,
    backups: await backups,
    setBacks: await setBacks,
    peers: new Map(others.map(({ name }, index) => [name, standings[index] ?? notAsked(name)])),
  };
}

/** Never fails: each node knows its own backups alone, and the session's agent asks them all. An older one does not know the question. */
async function backupsOf(session: AgentSession, signal: AbortSignal): Promise<readonly BackupState[] | undefined> {
  try {
    const target = `${allPrefix}${backupPath.state.slice(1)}?${runsQuery}=${runsForStatus}&${checkQuery}=${checkStoresWithinMs}`;
    const { answers } = await session.get(target, fanOutReply, { timeoutMs: surveyWithinMs, signal });
    return answers.flatMap(({ reply }) => {
      const state = v.safeParse(backupState, reply);
      return state.success ? [state.output] : [];
    });
  } catch {
    return undefined;
  }
}

/** Never fails: the session's agent is asked to ask the one of `node`. */
async function askForState(session: AgentSession, node: string, signal: AbortSignal): Promise<AccessState | Failure> {
  try {
    return await session.get(passedOn(node, accessPath.state), accessState, { timeoutMs: surveyWithinMs, signal });
  } catch (thrown) {
    return asFailure(thrown, notAsked(node));
  }
}

function notAsked(node: string): Failure {
  return new Failure({ reason: 'agent-silent', what: 'it was not asked', node });
}

function memberAnswersOn(node: string, survey: MembersReply, nodes: readonly NodeView[]): boolean {
  const nodeOf = joinMembersToNodes(survey, nodes, new Map());
  return survey.members.some((member) => member.status !== undefined && nodeOf.get(member.id) === node);
}
