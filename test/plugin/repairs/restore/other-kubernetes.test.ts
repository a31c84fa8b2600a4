import { expect, test } from '@jest/globals';
import type { LiveComparison } from '../../../../core/data/compare/compare-snapshot.ts';
import { KeyDiffCounter } from '../../../../core/data/compare/difference.ts';
import { revivalLines } from '../../../../plugin/compare/data-loss-lines.ts';
import {
  restoreFollowUps,
  kubernetesVersionGap,
  separateBuiltInRoles,
} from '../../../../plugin/repairs/restore/follow-ups.ts';
import { missingGrantWarnings } from '../../../../plugin/repairs/restore/new-control-plane.ts';
import { asText } from '../../../support/local/as-text.ts';
import { snapshotWith } from './facts.ts';

function gapOf(saved: string | undefined, running: readonly (string | undefined)[], hasKubeadmConfig = true) {
  const nodes = running.map((kubernetesVersion, at) => ({ node: `cp${at + 1}`, kubernetesVersion }));
  return kubernetesVersionGap({ kubernetesVersion: saved, hasKubeadmConfig }, nodes);
}

test.each([
  ['1.33.4', ['1.34.3'], /older Kubernetes, v1.33.4.* on cp1: kubeadm upgrade apply v1.34.3/],
  ['1.33.4', ['1.33.4', '1.34.3'], /on cp2: kubeadm upgrade apply v1.34.3/],
  ['1.34.1', ['1.34.3'], /older Kubernetes.*kubeadm upgrade apply v1.34.3/],
  ['1.31.0', ['1.34.3'], /older Kubernetes.*does not support skipping/],
  ['1.34.3', ['1.33.4'], /newer Kubernetes.*upgrade the control plane to v1.34.3 first/],
])('warns about a snapshot of %s on %j', (saved, running, warning) => {
  expect(asText(gapOf(saved, running)?.warning)).toMatch(warning);
});

test.each([
  ['1.34.3', ['1.34.3', undefined]],
  ['1.34.3', ['1.34.1']],
  ['1.34.3', [undefined]],
  [undefined, ['1.34.3']],
])('says nothing about a snapshot of %s on %j', (saved, running) => {
  expect(gapOf(saved, running)).toBeUndefined();
});

test("doesn't advise kubeadm for other installers", () => {
  expect(asText(gapOf('1.33.4', ['1.34.3'], false)?.followUp.next)).toBe(
    'repeat the upgrade to v1.34.3 with your installer',
  );
});

function differenceOf(...keys: string[]) {
  const counter = new KeyDiffCounter();
  for (const key of keys) counter.add(`/registry/${key}`);
  return counter.finish();
}

function comparison(parts: Partial<LiveComparison>): LiveComparison {
  return { live: {}, lost: differenceOf(), broughtBack: differenceOf(), setBack: null, ...parts } as LiveComparison;
}

test('separates built-in roles only across minor versions, and still warns about withdrawn permissions', () => {
  const lost = comparison({
    broughtBack: differenceOf('clusterroles/system:eve'),
    setBack: differenceOf('clusterrolebindings/system:node', 'clusterroles/system:node', 'clusterroles/view'),
  });
  const { rest, builtInRoles } = separateBuiltInRoles(lost, gapOf('1.33.4', ['1.34.3']));
  expect(revivalLines(rest, builtInRoles).slice(1)).toEqual([
    'Permissions in force again:',
    '  clusterroles/system:eve, clusterrolebindings/system:node',
    'Built-in roles that differ, as is usual between Kubernetes versions:',
    '  clusterroles/system:node, clusterroles/view',
  ]);
  expect(separateBuiltInRoles(lost, gapOf('1.34.1', ['1.34.3'])).rest).toBe(lost);
});

test("another cluster's missing permissions don't count as revoked", () => {
  const difference = comparison({ broughtBack: differenceOf('clusterrolebindings/kubeadm:get-nodes') });
  const followUps = (salvaged: object | undefined) => {
    const snapshot = { ...snapshotWith(), manifest: { time: '', salvaged } } as never;
    return restoreFollowUps(snapshot, difference, { bumped: true, replacesOtherCluster: true }).map(({ what }) => what);
  };
  expect(followUps({})).toEqual([]);
  expect(followUps(undefined)).toEqual([expect.stringMatching(/^roles and bindings that were deleted or changed/)]);
});

test("warns about a deleted binding that only has a name like a controller's", () => {
  const backDoor = ['clusterrolebindings', 'clusterroles'].map((kind) => `${kind}/system:controller:kube-controller`);
  const lost = comparison({ broughtBack: differenceOf(...backDoor) });
  expect(separateBuiltInRoles(lost, gapOf('1.33.4', ['1.34.3'])).builtInRoles).toEqual([]);
});

test.each([
  [['kube-system/new-controller'], 0],
  [['kube-system/new-controller', 'kube-system/velero'], 1],
  [['kube-system/velero'], 1],
  [['shop/new-controller'], 1],
])('the lost service accounts %j get %d follow-up', (accounts, count) => {
  const keys = accounts.map((name) => `serviceaccounts/${name}`);
  const lost = differenceOf('clusterrolebindings/system:controller:new-controller', ...keys);
  expect(restoreFollowUps(snapshotWith(), comparison({ lost }), { bumped: true })).toHaveLength(count);
});

test.each([
  [false, true, 1],
  [true, true, 0],
  [false, false, 0],
  [undefined, true, 0],
  [false, undefined, 0],
])(
  "the kubelet client's binding is in the snapshot: %s, and needed: %s",
  (bindsKubeletClient, needsKubeletClientGrant, count) => {
    const nodes = [{ node: 'cp1' }, { node: 'cp2', needsKubeletClientGrant }];
    expect(missingGrantWarnings({ bindsKubeletClient, clusterUid: 'a' }, nodes)).toHaveLength(count);
  },
);
