/** Tests a cluster whose certificates expired while it was switched off. Works with any number of nodes. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import type { X509Certificate } from 'node:crypto';
import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import { expectCode } from '../local/expect-code.ts';
import { expired } from '../local/expired-pki.ts';
import { caseTimeoutMs, clusterName, openStage, type Stage } from './stage.ts';
import { eventually } from '../local/local-kubernetes.ts';

const consent = ['--yes', '--cluster-name', clusterName];
const pki = '/etc/kubernetes/pki';
const kubeletPem = '/var/lib/kubelet/pki/kubelet-client-current.pem';
let stage: Stage;
let nodes: string[];
beforeAll(async () => {
  stage = await openStage();
  nodes = stage.lab.nodes.map(({ name }) => name);
}, caseTimeoutMs);
afterAll(() => stage.close());

async function expire(node: string, files: string, which: (certificate: X509Certificate) => boolean): Promise<void> {
  const read = (file: string) => stage.shell(node, `cat ${file}`);
  const authorities = await Promise.all(
    ['ca', 'front-proxy-ca', 'etcd/ca'].map(async (name) => ({
      certificate: await read(`${pki}/${name}.crt`),
      key: await read(`${pki}/${name}.key`),
    })),
  );
  for (const file of (await stage.shell(node, `ls ${files}`)).trim().split('\n'))
    await stage.shell(node, `cat >${file} <<'END'\n${expired(await read(file), authorities, which)}END`);
}

async function bootExpired(which: (certificate: X509Certificate) => boolean): Promise<void> {
  const files = `${pki}/*.crt ${pki}/etcd/*.crt /etc/kubernetes/*.conf ${kubeletPem}`;
  await Promise.all(nodes.map((node) => expire(node, files, which)));
  await stage.lab.happens('power-cut', ...nodes);
  await stage.lab.happens('boot', ...nodes);
  await eventually(async () => {
    const { stdout } = await stage.plugin(['certs', 'check', '-o', 'json']);
    expect(JSON.parse(stdout)).toMatchObject({ notReached: [] });
  });
}

async function expectCured(): Promise<void> {
  expectCode(await stage.plugin(['certs', 'check']), 0);
  for (const node of nodes) {
    const listed = await stage.shell(node, 'kubeadm certs check-expiration');
    expect(listed).not.toContain('<invalid>');
    expect(listed.match(/ 36[345]d /g)?.length).toBeGreaterThanOrEqual(10);
    await eventually(() => stage.kubectl('-n', 'kube-system', 'logs', '--tail=1', `etcd-${node}`));
  }
  // The controller-manager creates the ConfigMap and the service account, and the scheduler places the pod.
  const namespace = (await stage.kubectl('create', 'namespace', `cured-${Date.now()}`, '-o', 'name')).trim();
  const inside = ['-n', namespace.replace('namespace/', '')];
  await eventually(() => stage.kubectl(...inside, 'get', 'configmap/kube-root-ca.crt', 'serviceaccount/default'));
}

test(
  'recovers a cluster whose kubelets no longer start, even if the renewal is killed halfway',
  async () => {
    await bootExpired(({ ca }) => !ca);
    expect((await stage.plugin(['certs', 'check'])).stdout).toMatch(/^demo: .*: kubectl etcd certs renew --all\n/);
    const plain = await stage.plugin(['certs', 'renew', ...consent]);
    expect({ code: plain.code, stderr: plain.stderr }).toEqual({
      code: 5,
      stderr: expect.stringContaining('kubectl etcd certs renew --all'),
    });
    const killed = await stage.plugin(['certs', 'renew', '--all', ...consent], {
      meanwhile: (child) =>
        child.stderr?.on('data', (chunk: Buffer) => /start-etcd on/.test(chunk.toString()) && child.kill('SIGKILL')),
    });
    expect({ signal: killed.signal, stderr: killed.stderr }).toMatchObject({ signal: 'SIGKILL' });
    const id = /c-[0-9a-z]{5}/.exec((await stage.plugin(['operation', 'list'])).stdout)?.[0] ?? '';
    expectCode(await stage.plugin(['operation', 'resume', id]), 0);
    await expectCured();
  },
  2 * caseTimeoutMs,
);

test(
  'extends the three expired CAs when run on a node, and issues a kubeconfig that trusts the extended CA',
  async () => {
    await bootExpired(() => true);
    const ran = await stage.lab.on('cp1', ['/usr/local/bin/kubectl-etcd', 'certs', 'renew', '--all', ...consent], {
      timeoutMs: caseTimeoutMs,
    });
    expect({ code: ran.code, stderr: ran.stderr }).toMatchObject({ code: 0 });
    const file = join(stage.work, 'new.kubeconfig');
    copyFileSync(stage.lab.kubeconfig, file);
    expectCode(await stage.plugin(['certs', 'kubeconfig', file]), 5);
    expectCode(await stage.plugin(['certs', 'kubeconfig', file, '--overwrite']), 0);
    const info = await stage.kubectl('--kubeconfig', file, '-n', 'kube-public', 'get', 'cm/cluster-info', '-o', 'json');
    const authorities = await Promise.all(nodes.map((node) => stage.shell(node, `base64 -w0 ${pki}/ca.crt`)));
    for (const authority of authorities) expect(info).toContain(authority);
    await expectCured();
    // The access file and the node's register were both written for the old CA.
    const direct = ['certs', 'renew', '--dry-run'];
    expectCode(await stage.plugin(direct, { environment: { KUBECONFIG: file } }), 0);
    expect(await stage.there('cp1', [...direct, '--kubeconfig', '/etc/kubernetes/admin.conf'])).toMatchObject({
      code: 0,
    });
  },
  2 * caseTimeoutMs,
);

test(
  "the worker script renews a kubelet's certificate, and refuses to run on the wrong node",
  async () => {
    await expire('cp1', kubeletPem, () => true);
    const run = async (name: string) =>
      await stage.lab.on('cp1', ['sh', '-c', `/usr/local/bin/kubectl-etcd certs workers --script ${name} | sh`]);
    expect(await run('cp10')).toMatchObject({ code: 1, stderr: 'this machine is not cp10; nothing was changed\n' });
    expect(await run('cp1')).toMatchObject({ code: 0 });
    await eventually(() => stage.kubectl('-n', 'kube-system', 'logs', '--tail=1', 'etcd-cp1'));
    expectCode(await stage.plugin(['certs', 'check']), 0);
    expectCode(await stage.plugin(['certs', 'workers']), 0);
  },
  caseTimeoutMs,
);

test(
  'renews a healthy cluster one node at a time',
  async () => {
    const ran = await stage.plugin(['certs', 'renew', '--all', ...consent]);
    expect({ code: ran.code, stderr: ran.stderr }).toEqual({ code: 0, stderr: expect.stringContaining('renew-1') });
    await expectCured();
  },
  2 * caseTimeoutMs,
);
