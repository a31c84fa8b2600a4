import { expect, test } from '@jest/globals';
import { clusterViewFromStates } from '../../../../core/cluster/view/view.ts';
import { KeyDiffCounter } from '../../../../core/data/compare/difference.ts';
import type { Proposal } from '../../../../plugin/operation/propose.ts';
import { proposalText } from '../../../../plugin/operation/run-repair.ts';
import { planRestore } from '../../../../plugin/repairs/restore/plan-restore.ts';
import {
  renderRestorePlan,
  restoreWarnings,
  uncomparedDataLosses,
  uncomparedValueWarnings,
} from '../../../../plugin/repairs/restore/show-plan.ts';
import { countRows } from '../../../../plugin/report/text.ts';
import { copy, inspectionOf, node, statesOf } from '../nodes-with-data.ts';
import { factsOf, nodeStateOf, readyOf, snapshotWith } from './facts.ts';

const several = (count: number, path: (at: number) => string) => Array.from({ length: count }, (_, at) => path(at));
const wholeCluster = [
  ...several(120, (at) => `clusterroles/system:controller:number-${at}`),
  ...several(9, (at) => `roles/kube-system/kubeadm:role-${at}`),
  ...several(40, (at) => `rolebindings/team-${at}/deployer-${at}`),
  ...several(40, (at) => `deployments/team-${at}/web`),
  ...several(40, (at) => `namespaces/team-${at}`),
  'clusterrolebindings/former-admins',
];

function planText(names: string[], paths: string[], warnings: string[], isWide = false): string {
  const input = factsOf(names.map((name) => nodeStateOf(name)));
  const plan = planRestore(input);
  const counter = new KeyDiffCounter();
  for (const path of paths.toSorted()) counter.add(`/registry/${path}`);
  const changed = counter.finish();
  const dataLoss = {
    snapshot: { file: 'backup.db', revision: 10, keys: 100 },
    live: { node: 'cp1', etcdClusterId: 'a', memberId: 'b', revision: 20, keys: 100 },
    lost: changed,
    broughtBack: changed,
    setBack: new KeyDiffCounter().finish(),
  };
  const verdict = { owner: 'ours', because: 'it has the same kube-system namespace' } as const;
  const text = renderRestorePlan({
    ...input,
    plan,
    warnings,
    dataLoss,
    builtInRoles: [],
    losesNothing: false,
    verdict,
  });
  const proposal = { is: 'operation', ...text, plan, warnings: [], connection: { toInstall: { nodes: names } } };
  return String(proposalText(proposal as unknown as Proposal, isWide));
}

test('an ordinary plan shows its phases', () => {
  expect(planText(['cp1', 'cp2', 'cp3'], ['secrets/shop/key'], [])).toContain('stop-etcd');
});

test('a long plan fits 40 rows with every warning and unusual permission, and -o wide has the phases', () => {
  const names = several(5, (at) => `control-plane-${at}.prod-eu1.example.com`);
  const warnings = several(4, (at) => `risk ${at} ${'needs two rows '.repeat(9)}to explain`);
  const text = planText(names, wholeCluster, warnings);
  expect(countRows(text, 100)).toBeLessThanOrEqual(36);
  for (const part of [...warnings, 'clusterrolebindings/former-admins', '-o wide']) expect(text).toContain(part);
  expect(planText(names, wholeCluster, warnings, true)).toContain('stop-etcd');
});

test('built-in roles are counted', () => {
  expect(planText(['cp1'], wholeCluster.slice(0, 129), [])).toContain('again:\n    129 named system:* or kubeadm:*\n');
});

const gib = 1024 ** 3;
const snapshot = snapshotWith({ sizeBytes: gib });

test('gives no warnings for healthy nodes', () => {
  expect(restoreWarnings([readyOf(nodeStateOf('cp1')), readyOf(nodeStateOf('cp2'))], snapshot)).toEqual([]);
});

test("warns about an agent that runs only in its pod and wouldn't survive a reboot", () => {
  const inPod = 'systemctl restart kubectl-etcd-agent.service failed on the host';
  expect(restoreWarnings([readyOf(nodeStateOf('cp1')), readyOf(nodeStateOf('cp2', { inPod }))], snapshot)).toEqual([
    expect.stringMatching(/^cp2: its agent ends with its pod.*systemctl restart/),
  ]);
});

/** The restore writes 1.25 GiB of etcd data, and 2 GiB into the operation's folder. */
test.each<[what: string, freeGib: number, more: object, warns: boolean]>([
  ['does not warn about image eviction if enough disk space stays free', 21, {}, false],
  ["warns about image eviction if the restore takes free space below the kubelet's threshold", 20, {}, true],
  [
    'does not warn about image eviction if the restore writes to other disks',
    20,
    { hasData: false, hasState: false },
    false,
  ],
  ['warns about image eviction if free space is already low', 16, { hasData: false, hasState: false }, true],
])('%s', (_what, freeGib, more, warns) => {
  const imageDisk = { totalBytes: 100 * gib, freeBytes: freeGib * gib, hasData: true, hasState: true, ...more };
  const risks = restoreWarnings([readyOf(nodeStateOf('cp1', { imageDisk }))], snapshot);
  expect(risks).toEqual(
    warns ? [expect.stringMatching(/^cp1: the kubelet may delete the images.*; free .*iB more first/)] : [],
  );
});

test.each([
  ['a stopped member has writes that the compared one lacks', 'stopped', 120, 1],
  ['a stopped member is behind', 'stopped', 90, 0],
  ['a member of the same quorum was read a moment later', 'serves', 120, 0],
] as const)('counts the data that was not compared if %s', (_, how, lastWrite, count) => {
  const nodes = [0, 1].map((at) => node(at, 'serves', copy(at, { 2: 100 })));
  const states = statesOf([...nodes, node(2, how, copy(2, { 2: lastWrite }))]);
  const warnings = uncomparedDataLosses(clusterViewFromStates(states), ['cp1', 'cp2', 'cp3'], 'cp1');
  expect(warnings).toEqual(
    Array.from({ length: count }, () => expect.stringContaining('the writes that only cp3 has')),
  );
});

test('says that values were not compared, unless every member was hashed', () => {
  const cluster = inspectionOf([0, 1, 2].map((at) => node(at, 'serves', copy(at, { 2: 100 }))));
  const hash = { revision: 91, compactRevision: -1, hash: 7 };
  const nodes = cluster.nodes.map((node) => ({ ...node, hash: node.name === 'cp3' ? undefined : hash }));
  expect(uncomparedValueWarnings({ ...cluster, nodes }, ['cp1', 'cp2'])).toEqual([]);
  expect(uncomparedValueWarnings({ ...cluster, nodes }, ['cp1', 'cp3'])).toHaveLength(1);
});
