import { expect, test } from '@jest/globals';
import { emptyManifest, type ControlPlaneReport } from '../../../core/protocol/control-plane.ts';
import { diagnose } from '../../../plugin/diagnosis/diagnose.ts';
import { chainOf, edited } from '../plans/repair/chains.ts';
import { exits, found, inspected, rulesIn, type Change } from './inspections.ts';

const apiDown: Change = { apiServer: { url: 'https://cp:6443', etcdServers: [], state: 'silent' } };
const exiting = { state: 'exiting' } as const;
const onFirst = (chain: ControlPlaneReport, change?: Change) =>
  inspected([change], { ofNodes: [{ chain }, { chain: chainOf() }, { chain: chainOf() }] });
const onAll = (chain: ControlPlaneReport, change?: Change) =>
  inspected([change, change, change], { ofNodes: [{ chain }, { chain }, { chain }] });

test('says that the control plane works only if it has checked every node', () => {
  expect(diagnose(onAll(chainOf())).diagnosis).toMatchObject({ controlPlaneWorks: true, findings: [] });
  expect(diagnose(inspected([], { ofNodes: [{ chain: chainOf() }] })).diagnosis.controlPlaneWorks).toBeUndefined();
});

test('names only the first broken link', () => {
  const inspection = onFirst(
    chainOf({ runtime: { state: 'stopped' }, kubelet: exiting, 'kube-apiserver': exiting }),
    apiDown,
  );
  expect(rulesIn(inspection)).toEqual(['warning component-down cp1']);
  expect(found(inspection, 'component-down').remedies).toEqual([{ args: ['config', 'repair', 'cp1', 'runtime'] }]);
});

test('does not blame an edited API server whose etcd is down', () => {
  const chain = chainOf({ etcd: exiting, 'kube-apiserver': { ...exiting, earlier: edited } });
  expect(rulesIn(onFirst(chain, exits('killed')))).toEqual(['critical member-down cp1']);
});

test('having no API server is critical, also with older agents', () => {
  for (const inspection of [
    onAll(chainOf({ 'kube-apiserver': exiting }), apiDown),
    inspected([apiDown, apiDown, apiDown]),
  ])
    expect(found(inspection, 'api-server-not-ready').severity).toBe('critical');
});

test('compares the flags with a healthy node if no earlier version is known', () => {
  const inspection = onFirst(chainOf({ 'kube-apiserver': { ...exiting, flags: ['v', 'mistake'] } }), apiDown);
  expect(found(inspection, 'api-server-not-ready')).toMatchObject({
    severity: 'warning',
    evidence: ['on cp2, it works without --mistake'],
  });
});

test("blames a load balancer only if the cluster's address is silent", () => {
  const endpoint = { url: 'https://front:8443', why: 'refused' };
  expect(rulesIn(onAll(chainOf({ 'load-balancer': exiting })))).toEqual([]);
  expect(rulesIn(onAll(chainOf({ 'load-balancer': exiting }, { endpoint })))).toContain('critical component-down cp1');
  expect(rulesIn(onAll(chainOf({}, { endpoint })))).toEqual(['critical endpoint-down']);
});

test('restarts nothing on a node whose host name has changed', () => {
  const chain = chainOf({ 'kube-scheduler': { state: 'stopped' } }, { renamedTo: 'other' });
  expect(rulesIn(onFirst(chain))).toEqual(['warning node-renamed cp1']);
});

test('names a disk that is too full for pods', () => {
  const fullDisks = [{ folder: '/var/lib/containerd', why: '0 B free' }];
  expect(rulesIn(onFirst(chainOf({}, { fullDisks })))).toEqual(['warning pod-disk-full cp1']);
});

test('does not advise putting back a certificate without its key', () => {
  const changes = edited.changes.map((change) => ({ ...change, path: '/etc/kubernetes/pki/etcd/ca.crt' }));
  const earlier = { changes, barriers: ['credentials' as const] };
  const inspection = onAll(chainOf({ 'kube-apiserver': { ...exiting, earlier } }), apiDown);
  expect(found(inspection, 'api-server-not-ready').commands.join('\n')).not.toContain('cp /kept');
});

test('says how to write an emptied manifest again', () => {
  const faults = [{ kind: 'file-invalid' as const, file: '/m.yaml', why: emptyManifest }];
  const inspection = onAll(chainOf({ 'kube-apiserver': { state: 'stopped', faults } }), apiDown);
  expect(found(inspection, 'api-server-not-ready').commands.join('\n')).toContain('phase control-plane apiserver');
});
