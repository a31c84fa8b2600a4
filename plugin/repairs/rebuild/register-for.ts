/** The agents' register after a rebuild. */
import { defaultAgentPort } from '../../../core/access/names.ts';
import {
  mergeRegistries,
  activeNodeRecords,
  upsertNodeRecord,
  type AgentRegistry,
} from '../../../core/access/register.ts';
import type { BundleFile } from '../../../core/bundle/bundle.ts';
import { readBundledRegister, registerPath } from './agent-settings.ts';
import type { RebuildTarget } from './target.ts';

/**
 * The agents' register for the new machines. Stores, schedules and access files stay valid, and old machines are marked
 * as removed.
 */
export function buildAgentRegistryFiles({ files, machines, register }: RebuildTarget): BundleFile[] {
  const known = register ?? readBundledRegister(files);
  if (known === undefined) return [];
  const bytes = Buffer.from(`${JSON.stringify(rebuildAgentRegistry(known, machines), null, 2)}\n`);
  return [{ path: registerPath, mode: 0o600, bytes }];
}

export function rebuildAgentRegistry(known: AgentRegistry, machines: RebuildTarget['machines']): AgentRegistry {
  const names = new Set(machines.map(({ name }) => name));
  const lifted = { at: new Date().toISOString(), by: 'kubectl etcd rebuild' };
  const fences = (known.fences ?? []).map((fence) => ({ ...fence, lifted: fence.lifted ?? lifted }));
  const whole = mergeRegistries(known, { nodes: [], certificates: [], revocations: [], fences });
  const before = activeNodeRecords(known);
  const left = before
    .filter(({ name }) => !names.has(name))
    .reduce((all, { name, addresses, port }) => upsertNodeRecord(all, { name, addresses, port, removed: true }), whole);
  // Record every address. Without a default route, an agent needs the other nodes' addresses to work out its own.
  const port = before[0]?.port ?? defaultAgentPort;
  return machines.reduce((all, { name, address }) => upsertNodeRecord(all, { name, addresses: [address], port }), left);
}
