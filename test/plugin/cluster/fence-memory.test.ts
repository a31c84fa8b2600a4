/** What this machine remembers after a series of commands, each of which asks one agent. */
import { randomUUID } from 'node:crypto';
import * as os from 'node:os';
import { beforeEach, expect, jest, test } from '@jest/globals';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import type { Step } from '../../../core/cluster/operation/steps.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import type { NodeRecords } from '../../../plugin/cluster/missed-fences.ts';
import type { AgentSession } from '../../../plugin/connect/agent/agent-session.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';

const home = temporaryFolder();
jest.unstable_mockModule('node:os', () => ({ ...os, homedir: () => home }));
const { findMissedFence } = await import('../../../plugin/cluster/fence-memory.ts');
const { fenceNodesStep, unfenceNodeStep } = await import('../../../agent/operation/steps/fence.ts');
const { runOperation } = await import('../../../plugin/operation/run-operation.ts');
const { assumeReviewed } = await import('../../../plugin/safety/review.ts');
const { Agents } = await import('../operation/agents.ts');
const { details, inDays } = await import('../diagnosis/inspections.ts');

/** The nodes of a register. Those in `moved` are at the addresses of a clone. */
const nodesWith = (...moved: string[]) =>
  ['cp1', 'cp2', 'cp3'].map((name, index) => ({
    name,
    version: moved.includes(name) ? 2 : 1,
    addresses: [`10.${moved.includes(name) ? 9 : 0}.0.${11 + index}`, '172.17.0.1'],
    port: 2378,
  }));
const fencesOf = (operation: string, ...names: string[]) =>
  names.map((node) => ({ node, operation, at: inDays(-30), by: 'anna' }));

const unfenced = { nodes: nodesWith() };
const recovered = { ...unfenced, fences: fencesOf('v-1', 'cp2', 'cp3') };
const withoutCp2 = { ...unfenced, fences: fencesOf('v-1', 'cp2') };
const rebuiltClone = { nodes: nodesWith('cp1', 'cp2', 'cp3') };
const renamedClone = { nodes: [{ name: 'new', version: 1, addresses: ['10.9.0.1'], port: 2378 }] };
const drillOnCp1 = { nodes: nodesWith('cp1'), fences: fencesOf('v-2', 'cp2', 'cp3') };
const drillOnCp2 = { nodes: nodesWith('cp2'), fences: fencesOf('v-2', 'cp1', 'cp3') };

type Report = readonly [agent: string, register: NodeRecords];

let authority: { readonly fingerprint: string };
beforeEach(() => void (authority = { fingerprint: randomUUID() }));

/** Asks the agents in order, and returns the operation whose fence the last one has missed. */
async function missedOperation(...reports: readonly Report[]): Promise<string | undefined> {
  let operation: string | undefined;
  for (const [node, register] of reports) {
    const replies = new Map<string, unknown>([
      [accessApi.state.request().target, { node, authority, register: { ...emptyRegistry, ...register } }],
      [inspectionApi.details.request().target, details(1)],
    ]);
    const ask = ({ target }: { readonly target: string }) => Promise.resolve(replies.get(target) ?? {});
    const noMemberList = Promise.resolve(undefined as never);
    const session = { node, ask } as unknown as AgentSession;
    operation = (await findMissedFence(session, new AbortController().signal, noMemberList))?.fence.operation;
  }
  return operation;
}

test.each<[string, Report]>([
  ['the survivor again', ['cp1', recovered]],
  ['the other fenced node', ['cp3', unfenced]],
  ['a rebuilt clone', ['cp1', rebuiltClone]],
  ['a rebuilt clone with other node names', ['new', renamedClone]],
  ["a drill on a clone of the survivor's disk", ['cp1', drillOnCp1]],
  ["a drill on a clone of the fenced node's disk", ['cp2', drillOnCp2]],
])('a fence is still remembered after a look at %s', async (_, report) => {
  expect(await missedOperation(['cp1', recovered], report, ['cp2', unfenced])).toBe('v-1');
});

test('an agent that is merely behind does not disprove a fence', async () => {
  expect(await missedOperation(['cp1', withoutCp2], ['cp3', unfenced], ['cp2', unfenced])).toBe('v-1');
});

test.each(['cp1', 'cp2', 'cp3'])(
  'a fence is forgotten once %s, which reported it, has no record of it',
  async (node) => {
    const reports: Report[] = [
      ['cp1', withoutCp2],
      [node, withoutCp2],
      [node, unfenced],
    ];
    expect(await missedOperation(...reports, ['cp2', unfenced])).toBeUndefined();
  },
);

test.each<[string, Report]>([
  ['a rebuilt clone', ['cp1', { ...rebuiltClone, fences: drillOnCp1.fences }]],
  ["a clone of one node's disk", ['cp1', drillOnCp1]],
])('a fence in %s does not count against the original', async (_, report) => {
  expect(await missedOperation(report, ['cp2', unfenced])).toBeUndefined();
});

test("a clone's fence counts in the clone, also after a look at the original", async () => {
  const fencedClone = { ...rebuiltClone, fences: drillOnCp1.fences };
  expect(await missedOperation(['cp1', fencedClone], ['cp1', unfenced], ['cp2', rebuiltClone])).toBe('v-2');
});

/** Runs an operation with this one step on cp1, whose agent has `register` afterwards. */
async function runStep(does: Step, register: NodeRecords): Promise<void> {
  using _fence = jest.spyOn(fenceNodesStep, 'apply').mockResolvedValue({ told: [], notReached: [] });
  using _lift = jest.spyOn(unfenceNodeStep, 'apply').mockResolvedValue({ lifted: [], notReached: [] });
  await using agents = await Agents.start('cp1');
  const { certificate } = createCertificateAuthority({ clusterName: 'demo' });
  const state = {
    node: 'cp1',
    listening: true,
    authority: { ...authority, certificate, expiresAt: inDays(1) },
    register: { ...emptyRegistry, ...register },
  };
  agents.moreRoutes = [
    stubRoute(accessApi.state, () => Promise.resolve({ json: state })),
    stubRoute(agentApi.report, () => Promise.resolve({ json: { node: 'cp1', protocol: 1, version: '0.4.0' } })),
  ];
  await agents.stopOne('cp1');
  await agents.startOne('cp1');
  const phases = [{ name: 'fence', what: 'fence', steps: [{ id: 'fence.cp1', node: 'cp1', does }] }];
  const plan = assumeReviewed({ ...planOf('fence: cp1'), phases });
  await runOperation({ connection: await agents.connection(), plan, context: agents.context(), format: 'table' });
}

test('a fence is remembered as soon as its operation has ended, and forgotten as soon as it is lifted', async () => {
  await runStep({ kind: 'fence', nodes: ['cp2'], by: 'anna' }, withoutCp2);
  expect(await missedOperation(['cp2', unfenced])).toBe('v-1');
  const fences = withoutCp2.fences.map((fence) => ({ ...fence, lifted: { at: inDays(0), by: 'anna' } }));
  await runStep({ kind: 'lift-fence', by: 'anna' }, { ...unfenced, fences });
  expect(await missedOperation(['cp2', unfenced])).toBeUndefined();
});
