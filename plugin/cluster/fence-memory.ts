/**
 * Keeps a copy of the agents' fences on the user's machine. Fenced nodes that boot while the rest of the cluster is
 * unreachable have nobody else to learn of their fence from. See DESIGN.md.
 */
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import type { AccessState } from '../../core/cluster/access/messages.ts';
import { activeFences, fenceKey, fencesOfNode } from '../../core/cluster/access/register.ts';
import { SerialQueue } from '../../core/base/async/serial-queue.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { timeoutMsOf } from '../../core/api/facts.ts';
import { writeDurably } from '../../core/base/files/durable.ts';
import { allSteps, type Plan } from '../../core/cluster/operation/plan.ts';
import { decodeJson } from '../../core/base/protocol/decode.ts';
import type { MembersReply } from '../../core/base/protocol/messages.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { accessDirectory } from '../connect/agent/access-directory.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { queryFirstRespondingAgent } from '../connect/agent/first-answer.ts';
import {
  type ClusterMemory,
  clusterMemory,
  confirmMissedFence,
  filterRecords,
  type MissedFence,
  splitMemories,
  updateRecords,
  updateWitnesses,
} from './missed-fences.ts';

const timeoutMs = 4_500;
/** Each drill on a clone can leave a memory behind. Those that were used longest ago are dropped. */
const maxMemories = 50;
/** A command hears from several agents at once, and each update builds on the previous one. */
const updates = new SerialQueue();

/**
 * Remembers the fences that the agent knows of, and returns the fence of its own node if it has missed that. Never
 * throws: without an answer or a usable file, there is no verdict.
 * @param pendingMemberList the caller's own request for the member list, if it has sent one.
 */
export async function findMissedFence(
  session: AgentSession,
  signal: AbortSignal,
  pendingMemberList?: Promise<MembersReply>,
): Promise<MissedFence | undefined> {
  const { access, file, remembered } = (await learnFences(session, signal).catch(() => undefined)) ?? {};
  if (access === undefined || file === undefined || remembered === undefined) return undefined;
  const [fence] = fencesOfNode(remembered, access.node);
  if (fence === undefined) return undefined;
  const options = { timeoutMs: timeoutMsOf('data'), signal };
  const [memberList, details] = await Promise.all([
    (pendingMemberList ?? session.ask(agentApi.members.request(), options)).catch(() => undefined),
    session.ask(inspectionApi.details.request(), options).catch(() => undefined),
  ]);
  // Reading the files is slow, so do it only if etcd doesn't say which member it is.
  const data =
    (memberList ?? details?.member) === undefined
      ? await session.ask(inspectionApi.nodeData.request(), options).catch(() => undefined)
      : undefined;
  const verdict = confirmMissedFence(fence, remembered, { access, memberList, details, data });
  if (verdict !== 'outdated') return verdict && { ...verdict, memoryFile: file };
  await updateMemory(file, access, (memory) => ({
    ...memory,
    ...filterRecords(memory, (other) => fenceKey(other) !== fenceKey(fence)),
  }));
  return undefined;
}

/** Remembers the fences of an operation that has just finished. Never throws. */
export async function rememberFencesOf(plan: Plan, connection: ClusterConnection): Promise<void> {
  if (!allSteps(plan).some(({ does }) => does.kind === 'fence' || does.kind === 'lift-fence')) return;
  using deadline = new Deadline(timeoutMs, undefined);
  await queryFirstRespondingAgent(connection, deadline.signal, learnFences).catch(() => undefined);
}

/** @returns undefined if the agent isn't enrolled, or knows that it is fenced. Its records may then be out of date. */
async function learnFences(
  session: AgentSession,
  signal: AbortSignal,
): Promise<{ readonly access: AccessState; readonly file: string; readonly remembered: ClusterMemory } | undefined> {
  const access = await session.ask(accessApi.state.request(), { timeoutMs, signal });
  const { node, authority, register } = access;
  const fences = activeFences(register);
  if (authority === undefined || register.nodes.every(({ name }) => name !== node)) return undefined;
  // The agents' CA identifies the installation. Names and addresses are reused, and a restore can change the UID.
  const file = join(accessDirectory(), 'fences', `${authority.fingerprint.replaceAll(/\W/g, '')}.json`);
  if (fences.some((fence) => fence.node === node)) {
    await updateMemory(file, access, (memory) => updateWitnesses(memory, node, register));
    return undefined;
  }
  // Skip the fences of an open operation. If another machine rolled it back, the left-out nodes would be the cluster
  // again, and nothing on them would show that.
  const knownKeys = new Set(splitMemories(await readMemories(file), node, register).own.fences?.map(fenceKey));
  const { openOperation } = fences.every((fence) => knownKeys.has(fenceKey(fence)))
    ? {}
    : await session.ask(agentApi.report.request(), { timeoutMs, signal });
  const reported = filterRecords(register, ({ operation }) => operation !== openOperation?.id);
  const remembered = await updateMemory(file, access, (memory) =>
    updateWitnesses({ ...memory, ...updateRecords(memory, node, reported) }, node, register),
  );
  return { access, file, remembered };
}

/**
 * Updates the memory of the agent's cluster, and leaves those of its clones alone. The file exists only while a fence is
 * in force. If it can't be written, the next command tries again.
 */
function updateMemory(
  file: string,
  { node, register }: AccessState,
  update: (memory: ClusterMemory) => ClusterMemory,
): Promise<ClusterMemory> {
  const textOf = (memories: readonly ClusterMemory[]) =>
    memories.length === 0 ? undefined : `${JSON.stringify(memories, null, 1)}\n`;
  return updates.run(async () => {
    const oldMemories = await readMemories(file);
    const { own, others } = splitMemories(oldMemories, node, register);
    const memory = update(own);
    const text = textOf([memory, ...others].filter((kept) => activeFences(kept).length > 0).slice(0, maxMemories));
    if (text === textOf(oldMemories)) return memory;
    const partPath = `${file}.${process.pid}.part`;
    await (text === undefined ? rm(file) : writeDurably(file, text, { partPath })).catch(() => undefined);
    return memory;
  });
}

/** A missing or damaged file counts as empty. */
async function readMemories(file: string): Promise<ClusterMemory[]> {
  try {
    return decodeJson(v.array(clusterMemory), await readFile(file, 'utf8'), { what: file });
  } catch {
    return [];
  }
}
