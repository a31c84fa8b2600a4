/**
 * Answers the requests that an older agent doesn't know, from the routes that it has. A session loads this file only
 * after an agent has rejected a request.
 */
import * as v from 'valibot';
import { accessApi } from '../../../core/api/routes/access.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import type { AgentRequest, EndpointAddress, Sendable } from '../../../core/api/routes/endpoint.ts';
import { backupDiscoveryApi } from '../../../core/api/routes/node-files.ts';
import { nodeStateApi } from '../../../core/api/routes/node-state.ts';
import { operationApi } from '../../../core/api/routes/operations.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { NodeRequirement } from '../../../core/cluster/operation/needs.ts';
import {
  defragSpaceRequirement,
  insufficientSpaceFailures,
  type DiskSpaceRequirement,
} from '../../../core/cluster/operation/unmet-space.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { upgradeAgentsAdvice } from '../../../core/base/versions/upgrade-advice.ts';

type Ask = <Schema extends v.GenericSchema>(request: AgentRequest<Schema>) => Promise<v.InferOutput<Schema>>;

/** @param answer returns the reply that today's agent would send, or undefined if the older agent can't give it. */
function standIn<Reply extends v.GenericSchema>(
  { method, path }: EndpointAddress & { readonly reply: Reply },
  answer: (body: unknown, ask: Ask) => Sendable<Reply> | Promise<Sendable<Reply> | undefined>,
) {
  return { method, target: new RegExp(`^${path.replace(/:\w+/g, '[^/]+')}(\\?|$)`), answer };
}

const standIns = [
  // The planners still check the agent's member list.
  standIn(agentApi.peers, () => ({ others: [] })),
  // The caller then opens the path as a file or a data directory.
  standIn(backupDiscoveryApi.searchFolder, () => ({ backups: [] })),
  // Only the first release lacks these two. It keeps no direction, and the plugin gives it no plan with assumptions.
  standIn({ ...operationApi.setDirection, reply: v.unknown() }, () => ({})),
  standIn(operationApi.verifyPhase, () => ({})),
  standIn(accessApi.addFences, async (body, ask) => {
    const fences = v.parse(accessApi.addFences.body, body);
    await ask(accessApi.mergeRegister.request({ body: { ...emptyRegistry, ...fences } }));
    return {};
  }),
  standIn(operationApi.preflight, async (body, ask) => {
    const { etcd, needs, purpose } = v.parse(operationApi.preflight.body, body);
    // The node state describes only the etcd that the API server uses.
    if (etcd !== undefined) return undefined;
    const state = await ask(nodeStateApi.current.request());
    const { node } = state;
    const space = needs.flatMap((need) => (need === undefined ? [] : spaceRequirementsOf(need, state)));
    return {
      unmet: insufficientSpaceFailures(space, { node, purpose }).map((failure) => failureToRecord(failure, node)),
      warnings: [`its agent is older, so only disk space was checked; ${String(upgradeAgentsAdvice)}`],
    };
  }),
];

/** The undecoded reply to a request that the agent doesn't know. Undefined if there is no fallback. */
export async function answerForOlderAgent(request: AgentRequest, ask: Ask): Promise<unknown> {
  const match = standIns.find(({ method, target }) => method === request.method && target.test(request.target));
  return await match?.answer(request.json, ask);
}

function spaceRequirementsOf(need: NodeRequirement, { places, etcd, status }: NodeState): DiskSpaceRequirement[] {
  if (places === undefined) return [];
  const { dataDir, usedBytes, freeBytes, stateFreeBytes, oneFileSystem: isSameFileSystem } = places;
  const dataDisk = { freeBytes, device: 0 };
  const stateDisk = isSameFileSystem ? dataDisk : { freeBytes: stateFreeBytes, device: 1 };
  if (need.need === 'space-to-defragment' && status !== undefined && need.members.includes(etcd?.name ?? '')) {
    // The agent doesn't recheck the disk space after compacting, so assume that the compaction frees nothing.
    return [{ folder: dataDir, disk: dataDisk, ...defragSpaceRequirement(status.dbInUseBytes) }];
  }
  if (need.need !== 'space' || (need.folder ?? dataDir) !== dataDir) return [];
  const bytes = need.bytes + (need.copyOf?.endsWith('/member') === true ? usedBytes : 0);
  return [{ folder: need.folder, bytes, disk: need.folder === undefined ? stateDisk : dataDisk }];
}
