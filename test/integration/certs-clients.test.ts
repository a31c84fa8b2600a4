/** `certs kubeconfig` and `certs workers`, with a real agent and a real sshd on copies of kubeadm's files. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { X509Certificate } from 'node:crypto';
import { cpSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { readKubeconfig } from '../../core/cluster/certificates/kubeconfig.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { expired } from '../support/local/expired-pki.ts';
import { kubeletPem, writeKubeadmPki } from '../support/local/kubeadm-pki.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import { LoneAgent } from '../support/local/lone-agent.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { startSftp } from './stores/sftp-server.ts';

const work = temporaryFolder();
const stack = new AsyncDisposableStack();
const read = (file: string) => readFileSync(join(work, file), 'utf8');
const workerIsValid = () => new X509Certificate(read(`worker${kubeletPem}`)).validToDate.getTime() > Date.now();
let socket = '';

beforeAll(async () => {
  // A fake API server that lists Nodes and their leases. The worker's lease is current only when its certificate is valid.
  const api = createServer((_, response) => {
    const renewTime = new Date(workerIsValid() ? Date.now() : Date.now() - 3_600_000).toISOString();
    response.end(
      JSON.stringify({
        metadata: {},
        items: ['cp1', 'w1', 'lost-cp'].map((name, at) => ({
          metadata: { name, labels: name === 'w1' ? {} : { 'node-role.kubernetes.io/control-plane': '' } },
          spec: { renewTime: name === 'lost-cp' ? new Date(Date.now() - 3_600_000).toISOString() : renewTime },
          status: { addresses: [{ type: 'InternalIP', address: `127.0.1.${at + 1}` }] },
        })),
      }),
    );
  });
  stack.defer(() => void api.close());
  const ca = writeKubeadmPki(join(work, 'cp1'), 'w1', 'none', await listenLocally(api));
  api.setSecureContext({ cert: ca.certificate, key: ca.key });
  cpSync(join(work, 'cp1'), join(work, 'worker'), { recursive: true, verbatimSymlinks: true });
  for (const ofControlPlane of ['manifests', 'pki/etcd', 'pki/apiserver.crt', 'scheduler.conf']) {
    rmSync(join(work, 'worker/etc/kubernetes', ofControlPlane), { recursive: true, force: true });
  }
  writeFileSync(
    join(work, 'worker', kubeletPem),
    expired(read(`worker${kubeletPem}`), [ca], () => true),
  );
  const agent = stack.use(await LoneAgent.start({ KUBECTL_ETCD_HOST_ROOT: join(work, 'cp1') }));
  socket = join(agent.directory, 'agent.sock');

  const bin = join(work, 'bin');
  mkdirSync(bin);
  const moved = `sed -E -e 's#(=|-e |\\x27)/(etc|var)/#\\1${work}/worker/\\2/#g' -e 's/systemctl (restart|reset-failed)/:/'`;
  const inWorker = `#!/bin/sh
case $SSH_ORIGINAL_COMMAND in
*'exec sh'*) ${moved} | sh ;;
*) sh -c "$(printf %s "$SSH_ORIGINAL_COMMAND" | ${moved})" ;;
esac`;
  writeFileSync(join(bin, 'in-worker'), inWorker, { mode: 0o755 });
  const sshd = await startSftp({ forceCommand: join(bin, 'in-worker') });
  stack.defer(() => sshd.stop());
  writeFileSync(join(bin, 'key'), sshd.privateKey, { mode: 0o600 });
  writeFileSync(join(bin, 'known'), `[${sshd.address}]:${sshd.port} ${sshd.hostKey}\n`);
  const config = [
    `HostName ${sshd.address}`,
    `Port ${sshd.port}`,
    `IdentityFile ${bin}/key`,
    `UserKnownHostsFile ${bin}/known`,
  ];
  writeFileSync(join(bin, 'config'), `${config.join('\n')}\n`);
  writeFileSync(join(bin, 'ssh'), `#!/bin/sh\nexec /usr/bin/ssh -F ${bin}/config "$@"\n`, { mode: 0o755 });
}, 120_000);
afterAll(() => stack.disposeAsync());

const certs = (...words: string[]) =>
  runPlugin(['certs', ...words, '--access', socket], {
    cwd: work,
    environment: { HOME: work, PATH: `${work}/bin:${process.env['PATH'] ?? ''}` },
  });

test('certs kubeconfig overwrites a file only when told to, and keeps a backup', async () => {
  writeFileSync(join(work, 'config'), 'other clusters');
  expectCode(await certs('kubeconfig', 'config'), 5);
  const ran = await certs('kubeconfig', 'config', '--overwrite', '-o', 'json');
  expectCode(ran, 0);
  expect(readFileSync((JSON.parse(ran.stdout) as { oldFile: string }).oldFile, 'utf8')).toBe('other clusters');
  expect(statSync(join(work, 'config')).mode & 0o777).toBe(0o600);
  const { client, authority = '' } = readKubeconfig(read('config'), 'config');
  expect(new X509Certificate(client?.certificate ?? '').verify(new X509Certificate(authority).publicKey)).toBe(true);
  expect(ran.stdout + ran.stderr).not.toContain('PRIVATE');
}, 60_000);

test('certs workers prints a command for a worker that stopped reporting, and renews its certificate over SSH', async () => {
  expect(await certs('workers')).toMatchObject({
    code: 3,
    stdout: expect.stringContaining('kubectl etcd certs workers --script w1 | ssh root@127.0.1.2 sh'),
  });
  expectCode(await certs('workers', '--script', 'w1; reboot'), 2);
  const ran = await certs('workers', '--ssh', 'root@w1', '-o', 'json');
  expectCode(ran, 0);
  expect(workerIsValid()).toBe(true);
  expect(JSON.parse(ran.stdout)).toMatchObject({ renewed: ['w1'], workers: [{ node: 'w1', command: null }] });
}, 60_000);
