/** Runs the workers' script in a real shell, on a copy of a node's files. */
import { beforeEach, expect, test } from '@jest/globals';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { lstatSync, readFileSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createCertificateAuthority, type CertificateAndKey } from '../../core/cluster/access/certificates.ts';
import { extendCaValidity } from '../../core/cluster/certificates/authority.ts';
import { issueKeyPair } from '../../core/cluster/certificates/issue-pair.ts';
import { readKubeconfig } from '../../core/cluster/certificates/kubeconfig.ts';
import { kubeletProfile, memberProfile } from '../../core/cluster/operation/certificate-profile.ts';
import type { FormerControlPlane } from '../../core/base/protocol/certificates.ts';
import { kubeletRenewalScript } from '../../plugin/workers/worker-script.ts';
import { filesBelow, kubeletPem, pki, server, writeKubeadmPki } from '../support/local/kubeadm-pki.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

let root = '';
let ca: CertificateAndKey;
beforeEach(() => {
  root = temporaryFolder();
  const old = writeKubeadmPki(root, 'worker-10', 'all');
  ca = { key: old.key, certificate: extendCaValidity(old) };
});
const read = (file: string) => readFileSync(join(root, file), 'utf8');

function run(node: string, authority: CertificateAndKey, cutOff = 0, former?: FormerControlPlane) {
  const issued = issueKeyPair({ authority, profile: kubeletProfile(node) });
  const script = kubeletRenewalScript(node, { ...issued, server, authority: authority.certificate, former })
    .replace(/=(\/etc|\/var)\//g, `=${root}$1/`)
    .replaceAll('systemctl ', 'echo ');
  return { issued, ...spawnSync('sh', { input: script.slice(0, script.length - cutOff), encoding: 'utf8' }) };
}

test.each(['a file', 'embedded'])(
  'installs the new certificate and the extended CA on a worker whose old certificate was %s',
  (where) => {
    const conf = '/etc/kubernetes/kubelet.conf';
    const old = read(kubeletPem);
    if (where === 'embedded') {
      const data = Buffer.from(old.slice(0, old.indexOf('-----BEGIN PRIVATE'))).toString('base64');
      writeFileSync(join(root, conf), read(conf).replace(/(client-\w+): .*/g, `$1-data: ${data}`));
      rmSync(join(root, kubeletPem));
    }
    const before = read(conf);
    const { status, stdout, stderr, issued } = run('worker-10', ca);
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' });
    expect(stdout).toMatch(/^reset-failed kubelet\nrestart kubelet\n/);
    expect(read(kubeletPem)).toBe(issued.certificate + issued.key);
    expect(read(`${pki}/ca.crt`)).toBe(ca.certificate);
    const clientFiles = { certFile: root + kubeletPem, keyFile: root + kubeletPem };
    expect(readKubeconfig(read(conf), conf)).toEqual({ server, authority: ca.certificate, clientFiles });
    expect(readFileSync(`${/are in (\S+)/.exec(stdout)?.[1] ?? ''}/kubelet.conf`, 'utf8')).toBe(before);
  },
);

test('keeps the other certificates in both bundles, and the old files, also when it runs twice', () => {
  const [conf, caFile] = ['/etc/kubernetes/kubelet.conf', `${pki}/ca.crt`];
  // The second one has the same name as the cluster's CA, as during a rotation.
  const [company = '', next = '', proxy = ''] = ['company', 'kubernetes', 'proxy'].map(
    (clusterName) => createCertificateAuthority({ clusterName }).certificate,
  );
  const first = `# The company's root\n${company.replaceAll('\n', '\r\n')}`;
  const embedded = Buffer.from(proxy + read(caFile)).toString('base64');
  writeFileSync(join(root, conf), read(conf).replace(/(certificate-authority-data:).*/, `$1 ${embedded}`));
  const bundle = first + read(caFile) + next.trim();
  writeFileSync(join(root, caFile), bundle);
  const runs = [run('worker-10', ca), run('worker-10', ca)];
  expect(runs).toMatchObject(runs.map(() => ({ status: 0, stderr: '' })));
  expect(read(caFile)).toBe(ca.certificate + first + next);
  expect(readKubeconfig(read(conf), conf).authority).toBe(ca.certificate + proxy);
  expect(readFileSync(`${/are in (\S+)/.exec(runs[0]?.stdout ?? '')?.[1] ?? ''}/ca.crt`, 'utf8')).toBe(bundle);
});

test('updates the file that a linked CA points to', () => {
  renameSync(join(root, pki, 'ca.crt'), join(root, 'shared.crt'));
  symlinkSync(join(root, 'shared.crt'), join(root, pki, 'ca.crt'));
  expect(run('worker-10', ca)).toMatchObject({ status: 0, stderr: '' });
  expect(lstatSync(join(root, pki, 'ca.crt')).isSymbolicLink()).toBe(true);
  expect(read('shared.crt')).toBe(ca.certificate);
});

test.each([
  ['it runs on another node', () => run('worker-1', ca), /is not worker-1;/],
  [
    'it runs in another cluster',
    () => run('worker-10', createCertificateAuthority({ clusterName: 'kubernetes' })),
    /another cluster/,
  ],
  ['it is truncated', () => run('worker-10', ca, 150), /syntax error/i],
])('the worker script changes nothing if %s', (_, attempt, said) => {
  const before = filesBelow(root);
  const { status, stderr } = attempt();
  expect({ failed: status !== 0, stderr }).toEqual({ failed: true, stderr: expect.stringMatching(said) });
  expect(filesBelow(root)).toEqual(before);
});

test('takes over a worker of the former control plane only once that has stopped answering', async () => {
  const conf = '/etc/kubernetes/kubelet.conf';
  const { certificate: cert, key } = issueKeyPair({ authority: ca, profile: memberProfile('cp1', ['127.0.0.1']) });
  const serves = `const server = https.createServer(JSON.parse(fs.readFileSync(0)), (_, reply) => reply.end());
    server.listen(0, '127.0.0.1', () => process.stdout.write(String(server.address().port)))`;
  using old = spawn(process.execPath, ['-e', serves]);
  old.stdin.end(JSON.stringify({ cert, key }));
  const url = `https://127.0.0.1:${String(await once(old.stdout, 'data'))}`;
  writeFileSync(join(root, conf), read(conf).replace(server, url));
  writeFileSync(join(root, pki, 'ca.crt'), ca.certificate);
  const next = createCertificateAuthority({ clusterName: 'kubernetes' });
  const newServer = 'https://[::1]:443';
  const former = { authorities: [ca.certificate], servers: [url], newServer, replacedAt: '', pending: [] };
  const before = filesBelow(root);
  expect(run('worker-10', next, 0, former).stderr).toContain('the old control plane still answers');
  old.kill();
  await once(old, 'exit');
  expect(run('worker-10', next, 0, { ...former, authorities: [] }).stderr).toContain('another cluster');
  expect(filesBelow(root)).toEqual(before);

  expect(run('worker-10', next, 0, former)).toMatchObject({ status: 0, stderr: '' });
  expect(read(`${pki}/ca.crt`)).toBe(next.certificate);
  expect(readKubeconfig(read(conf), conf)).toMatchObject({ server: newServer, authority: next.certificate });
});
