/** Tests which keys are copied to a node that has lost its own, on the real files of three nodes. */
import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { findApiServer } from '../../../../agent/api-server/api-server.ts';
import { controlPlaneCertificates } from '../../../../agent/api-server/control-plane-certificates.ts';
import { findCaKey } from '../../../../agent/config-files/read-certificates.ts';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { inspectSharedKeys } from '../../../../agent/inspect/shared-keys.ts';
import { readManifests } from '../../../../agent/runtime/manifest-directory.ts';
import { hasPrivateKey } from '../../../../core/base/protocol/inspection.ts';
import { pki, writeKubeadmPki } from '../../../support/local/kubeadm-pki.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { diagnose } from '../../diagnosis/checked.ts';
import { inspected } from '../../diagnosis/inspections.ts';

let disks = '';
const at = (node: string, file = '') => join(disks, node, pki, file);
const lose = (node: string, file = '') => rmSync(at(node, file), { recursive: true });
const copyFrom = (source: string, node: string, ...files: string[]) => {
  for (const file of files) cpSync(at(source, file), at(node, file), { recursive: true });
};

beforeEach(() => {
  disks = temporaryFolder();
  for (const node of ['cp1', 'foreign']) writeKubeadmPki(join(disks, node), node, 'none');
  for (const node of ['cp2', 'cp3']) {
    cpSync(join(disks, 'cp1'), join(disks, node), { recursive: true, verbatimSymlinks: true });
  }
});

async function findLoss() {
  const nodes = ['cp1', 'cp2', 'cp3'].map(async (node) => {
    const on = { root: new HostFilesystem(join(disks, node)), node };
    const server = await findApiServer(await readManifests(on.root), on);
    const controlPlane = await controlPlaneCertificates(server, undefined, on);
    return { certificates: [], controlPlane, sharedKeys: await inspectSharedKeys({}, server, on.root) };
  });
  const { findings } = diagnose(inspected(await Promise.all(nodes), { nowMs: Date.now() })).diagnosis;
  return findings.find(({ rule, where }) => rule === 'shared-keys-lost' && where.includes('cp1'));
}

test.each(['', 'ca.crt', 'ca.key'])('renews a node that has lost pki/%s', async (file) => {
  lose('cp1', file);
  expect((await findLoss())?.commands).toEqual(['kubectl etcd certs renew cp1 --all']);
});

test('passes over a node of another cluster', async () => {
  lose('cp1');
  copyFrom('foreign', 'cp2', '');
  expect((await findLoss())?.evidence).toContain('cp3 still has them');
});

test.each<[what: string, change: () => void, why: string]>([
  ['its kubeconfig trusts another cluster', () => copyFrom('foreign', 'cp1', '../admin.conf'), 'do not show'],
  ['it has a key of another cluster', () => copyFrom('foreign', 'cp1', 'ca.key'), 'do not show'],
  [
    'the others disagree',
    () => copyFrom('foreign', 'cp3', 'front-proxy-ca.crt', 'front-proxy-ca.key'),
    'different keys',
  ],
  [
    "the others' keys are damaged",
    () => ['cp2', 'cp3'].map((node) => writeFileSync(at(node, 'ca.key'), '')),
    'no other node',
  ],
])('copies nothing if %s', async (_, change, why) => {
  lose('cp1');
  change();
  const finding = await findLoss();
  expect(finding?.remedies).toEqual([]);
  expect(finding?.evidence.join()).toContain(why);
});

test("doesn't spread a CA's key that only one node has", async () => {
  for (const node of ['cp1', 'cp2']) lose(node, 'ca.key');
  expect(await findLoss()).toBeUndefined();
  lose('cp1');
  expect((await findLoss())?.remedies).toEqual([]);
});

/** Points cp1's --client-ca-file at a bundle, in which its own CA comes last. */
function useBundle(): void {
  writeFileSync(
    at('cp1', 'both.crt'),
    ['foreign', 'cp1'].map((node) => readFileSync(at(node, 'ca.crt'), 'utf8')).join('\n'),
  );
  const manifest = at('cp1', '../manifests/kube-apiserver.yaml');
  writeFileSync(manifest, readFileSync(manifest, 'utf8').replace(`${pki}/ca.crt`, `${pki}/both.crt`));
}

test("finds a CA's key because it matches, whatever the files are called", async () => {
  useBundle();
  cpSync(at('cp1', 'apiserver.key'), at('cp1', 'both.key'));
  const on = { root: new HostFilesystem(join(disks, 'cp1')), node: 'cp1' };
  expect(await findCaKey(`${pki}/both.crt`, on.root, true)).toBe(`${pki}/ca.key`);
  const [key] = await inspectSharedKeys({}, await findApiServer(await readManifests(on.root), on), on.root);
  expect([key?.certFile, hasPrivateKey(key)]).toEqual([`${pki}/both.crt`, true]);
});

test('invents no lost key for a bundle of CAs', async () => {
  useBundle();
  expect(await findLoss()).toBeUndefined();
  lose('cp1', 'ca.key');
  expect(await findLoss()).toBeUndefined();
});
