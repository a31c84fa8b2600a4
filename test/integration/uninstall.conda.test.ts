/**
 * What `install` and `uninstall` do to objects that they didn't create, against a real API server with its controllers.
 * The node is only an object, so no pod runs.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, jest } from '@jest/globals';
import { checkout } from '../lab/where.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { everything, testAll } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';

const caseMs = 120_000;
jest.setTimeout(caseMs);
const inNamespace = ['-n', 'kubectl-etcd'];

let kubernetes: LocalKubernetes;
beforeAll(async () => {
  if (!everything) return;
  kubernetes = await LocalKubernetes.start(1, { withoutAgents: true });
  await kubernetes.startApiServer('--allow-privileged');
  kubernetes.startControllers(['namespace', 'serviceaccount', 'root-ca-cert-publisher', 'pvc-protection']);
  const metadata = { name: 'n1', labels: { 'node-role.kubernetes.io/control-plane': '' } };
  await kubernetes.create('default', { apiVersion: 'v1', kind: 'Node', metadata });
}, 300_000);
afterEach(async () => {
  if (everything) await kubernetes.kubectl('delete', 'namespace', 'kubectl-etcd', '--ignore-not-found');
}, caseMs);
afterAll(async () => {
  if (everything) await kubernetes[Symbol.asyncDispose]();
});

const applyManifests = () => kubernetes.kubectl('apply', '-k', join(checkout, 'manifests'));
const uninstall = async () => done(await kubernetes.plugin('uninstall'));
const namespaces = () => kubernetes.kubectl('get', 'namespaces', '-o', 'name');

testAll(
  "keeps the namespace while it holds the released CronJob example or a custom resource, and deletes it once it doesn't",
  async () => {
    await applyManifests();
    // Up to 0.2.0, the example had no namespace of its own.
    const example = ['cronjob-volume.yaml', 'cronjob-to-pvc.yaml']
      .map((name) => readFileSync(join(checkout, 'manifests/examples', name), 'utf8'))
      .join('---\n');
    const released = example
      .slice(example.indexOf('\n---\n'))
      .replaceAll('namespace: etcd-backup', 'namespace: kubectl-etcd');
    writeFileSync(join(kubernetes.directory, 'example.yaml'), released);
    await kubernetes.kubectl('apply', '-f', 'example.yaml');
    const schema = { openAPIV3Schema: { type: 'object' } };
    await kubernetes.create('default', {
      apiVersion: 'apiextensions.k8s.io/v1',
      kind: 'CustomResourceDefinition',
      metadata: { name: 'widgets.example.com' },
      spec: {
        group: 'example.com',
        scope: 'Namespaced',
        names: { kind: 'Widget', plural: 'widgets' },
        versions: [{ name: 'v1', served: true, storage: true, schema }],
      },
    });
    await eventually(() =>
      kubernetes.create('kubectl-etcd', { apiVersion: 'example.com/v1', kind: 'Widget', metadata: { name: 'w' } }),
    );

    const objects = ['cronjob/etcd-backup', 'persistentvolumeclaim/etcd-backup', 'widget/w'];
    expect((await uninstall()).stderr).toContain(
      `install did not create\n${objects.map((id) => `    ${id}\n`).join('')}To delete`,
    );
    const deletions = await kubernetes.kubectl(
      ...inNamespace,
      'get',
      ...objects,
      '-o',
      'jsonpath={..deletionTimestamp}',
    );
    expect(deletions).toBe('');
    expect(await kubernetes.kubectl(...inNamespace, 'get', 'daemonsets,roles', '-o', 'name')).toBe('');

    await kubernetes.kubectl(...inNamespace, 'delete', ...objects);
    expect((await uninstall()).stderr).not.toContain('Left in place');
    expect(await namespaces()).not.toContain('kubectl-etcd');
  },
);

testAll('gives back a namespace that existed before install, with its own labels', async () => {
  await kubernetes.kubectl('create', 'namespace', 'kubectl-etcd');
  await kubernetes.kubectl('label', 'namespace', 'kubectl-etcd', 'team=platform');
  const labels = () => kubernetes.kubectl('get', 'namespace', 'kubectl-etcd', '-o', 'jsonpath={.metadata.labels}');
  const before = await labels();
  await kubernetes.plugin('install', '--name', 'prod', '--image', 'example.com/agent:v1', '--timeout', '1');
  expect(await labels()).toContain('privileged');
  expect((await uninstall()).stderr).toContain('the namespace kubectl-etcd, because install did not create it\n');
  expect(await labels()).toBe(before);
});

testAll('keeps the namespace if some kinds cannot be listed', async () => {
  await applyManifests();
  const name = 'v1.broken.example.com';
  const spec = { group: 'broken.example.com', version: 'v1', groupPriorityMinimum: 1, versionPriority: 1 };
  await kubernetes.create('default', {
    apiVersion: 'apiregistration.k8s.io/v1',
    kind: 'APIService',
    metadata: { name },
    spec: { ...spec, service: { namespace: 'default', name: 'missing' } },
  });
  await eventually(async () => expect(await kubernetes.kubectl('get', '--raw', '/apis')).toContain(spec.group));
  const { stderr } = await uninstall().finally(() => kubernetes.kubectl('delete', 'apiservice', name));
  expect(stderr).toMatch(/not everything in it could be listed\n.*broken\.example\.com/);
  expect(await namespaces()).toContain('kubectl-etcd');
});

testAll('install changes a DaemonSet from plain manifests only as far as its flags say', async () => {
  await applyManifests();
  const template = () =>
    kubernetes.kubectl(...inNamespace, 'get', 'daemonset/kubectl-etcd-agent', '-o', 'jsonpath={.spec.template}');
  const install = (...flags: string[]) => kubernetes.plugin('install', '--name', 'prod', '--timeout', '1', ...flags);
  const applied = await template();
  expect(done(await install('--dry-run', '--port', '4711')).stderr).toContain('would change only KUBECTL_ETCD_PORT');
  expect(expectCode(await install('--port', '2378'), 1).stderr).toMatch(/leaves its objects alone[^]*n1: no pod/);
  expect(await template()).toBe(applied);

  expect((await install('--port', '4711')).stderr).toContain('Make the same change in your manifests');
  expect((await template()).replace(/(_INSTALLED"),"value":"[^"]*"/, '$1')).toBe(applied.replace('"2378"', '"4711"'));
  await install('--image', 'example.com/agent:v1');
  expect((await template()).match(/example\.com\/agent:v1/g)).toHaveLength(2);
  await applyManifests();
  expect(await template()).toBe(applied);
});
