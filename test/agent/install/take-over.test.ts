/**
 * Tests when a keeper may replace the agent. A restore brings back the snapshot's DaemonSet, with an old image and
 * port.
 */
import { beforeEach, expect, test } from '@jest/globals';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { AccessStateStore } from '../../../agent/access/store.ts';
import {
  adoptInstalledAgent,
  followPodTemplate,
  isRestoredPod,
  supersedeDaemonSet,
  whyAgentNotReplaceable,
} from '../../../agent/install/take-over.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const [before, now, later] = [1, 2, 3].map((day) => `2026-11-0${day}T08:00:00.000Z`);
let stateDirectory = '';
beforeEach(() => void (stateDirectory = temporaryFolder()));
const keeper = (installedAt?: string) => ({ node: 'cp1', stateDirectory, installedAt });

/** An operation that this version can't read, and must therefore treat as open. */
function beginOperation(journal = ''): void {
  const folder = join(stateDirectory, 'operations/r-7kq2m');
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'plan.json'), '{}');
  writeFileSync(join(folder, 'journal.jsonl'), journal);
}

test('installs on a node without an agent, even if an operation is open', async () => {
  beginOperation();
  expect(await whyAgentNotReplaceable(keeper(now))).toBeUndefined();
});

test.each<[what: string, installedAt: string | undefined, stays: RegExp | undefined]>([
  ['from the same installation may replace the agent', now, undefined],
  ['from a newer installation may replace the agent', later, undefined],
  ['without an installation date may replace the agent', undefined, undefined],
  [
    'from an older installation may not replace the agent',
    before,
    /this pod's DaemonSet is older .*kubectl etcd install/,
  ],
])('an installer pod %s', async (_what, installedAt, stays) => {
  await adoptInstalledAgent(keeper(now));
  const why = await whyAgentNotReplaceable(keeper(installedAt));
  if (stays === undefined) expect(why).toBeUndefined();
  else expect(why).toMatch(stays);
});

test("doesn't replace the agent until an open operation is closed", async () => {
  await adoptInstalledAgent(keeper(now));
  beginOperation();
  expect(await whyAgentNotReplaceable(keeper(later))).toMatch(/r-7kq2m/);
  beginOperation('{"event":"closed","at":"x","outcome":"done","by":"x"}\n');
  expect(await whyAgentNotReplaceable(keeper(later))).toBeUndefined();
});

test("doesn't replace an agent that has no installation date (installed over SSH) during an operation", async () => {
  await adoptInstalledAgent(keeper());
  expect(await whyAgentNotReplaceable(keeper(before))).toBeUndefined();
  beginOperation();
  expect(await whyAgentNotReplaceable(keeper(before))).toMatch(/r-7kq2m/);
});

test("an upgrade by hand isn't undone by the DaemonSet's pod, but a later installation replaces it", async () => {
  expect(await supersedeDaemonSet(keeper())).toBeUndefined();
  await adoptInstalledAgent(keeper(now));
  await supersedeDaemonSet(keeper());
  expect(await whyAgentNotReplaceable(keeper(now))).toMatch(/DaemonSet is older/);
  expect(await whyAgentNotReplaceable(keeper(later))).toBeUndefined();
});

/** Starts a pod of the chart. `A1@3` has the settings A, and was written on day 3 as revision 1. @returns whether it replaces the agent. */
async function startPod(template: string): Promise<boolean> {
  const [content = '', counter, , day = counter] = template;
  const found = { uid: 'one', content, counter: Number(counter), at: `2026-10-0${day}T08:00:00.000Z`, declaration: '' };
  const { whyUnchanged, installedAt } = await followPodTemplate(keeper(), () => Promise.resolve(found));
  if (whyUnchanged === undefined) await adoptInstalledAgent(keeper(installedAt));
  return whyUnchanged === undefined;
}

test.each([
  ['an upgrade', true, 'A1 B2'],
  ['an upgrade while the clock is behind', true, 'A1@5 B2'],
  ['a restart', true, 'A1 A1'],
  ['a rollback', true, 'A1 B2 A3'],
  ['a restore', false, 'A1 B2 A1'],
  ['a restore from before this node joined', false, 'B2 A1'],
  ['a restore and a rollout restart', false, 'A1 B2 A1 A2@3'],
  ['a restore and the current values', true, 'A1 B2 A1 B2@3'],
  ['a restore and new values', true, 'A1 B2 C3 A1 D2@4'],
])("after %s, the chart's pod replaces the agent: %s", async (_event, replaces, templates) => {
  const results = [];
  for (const template of templates.split(' ')) results.push(await startPod(template));
  expect(results.at(-1)).toBe(replaces);
});

test("the chart and install can take over from each other, but their restored pods can't", async () => {
  await adoptInstalledAgent(keeper(now));
  expect(await startPod('A1')).toBe(true);
  expect(await whyAgentNotReplaceable(keeper(now))).toMatch(/DaemonSet is older/);
  expect(await whyAgentNotReplaceable(keeper(later))).toBeUndefined();
  await adoptInstalledAgent(keeper(later));
  expect([await startPod('A1'), await startPod('B2')]).toEqual([false, true]);
});

test("a pod that can't read its template waits, unless its node has never read one", async () => {
  const unread = () => followPodTemplate(keeper(), () => Promise.reject(new Error('connection refused')));
  expect((await unread()).whyUnchanged).toBeUndefined();
  await startPod('A1');
  expect((await unread()).whyUnchanged).toContain('connection refused');
});

const mustKeepKeys = (name: string) =>
  isRestoredPod({ stateDirectory, variables: { KUBECTL_ETCD_CLUSTER_NAME: name } });

test("protects the agent's keys from deletion after a restore, until the Helm values are reapplied", async () => {
  const results = [];
  for (const template of ['A1', 'B2', 'A1', 'B2@3']) {
    await startPod(template);
    results.push(await mustKeepKeys('staging'));
  }
  expect(results).toEqual([false, false, true, false]);
});

test("a newer pod from another cluster's snapshot neither replaces the agent nor deletes its keys", async () => {
  const register = { ...emptyRegistry, cluster: { name: 'staging', version: 1, apiServers: [] } };
  await new AccessStateStore(join(stateDirectory, 'access')).writeAll(
    createCertificateAuthority({ clusterName: 'staging' }),
    register,
  );
  await startPod('A1');
  const template = { uid: 'two', content: 'B', counter: 1, at: '2026-10-09T08:00:00.000Z' };
  const startPodOf = (name: string) =>
    followPodTemplate(keeper(), () => Promise.resolve({ ...template, declaration: `clusterName: ${name}` }));
  expect((await startPodOf('prod')).whyUnchanged).toContain('for the cluster prod');
  expect(await mustKeepKeys('prod')).toBe(true);
  expect((await startPodOf('staging')).whyUnchanged).toBeUndefined();
  expect(await mustKeepKeys('staging')).toBe(false);
});
