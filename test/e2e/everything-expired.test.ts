/** Tests a cluster whose certificates expired while it was switched off. Works with any number of nodes. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { CertificateAndKey } from '../../core/cluster/access/certificates.ts';
import { onLab } from '../faults/disasters/on-lab.ts';
import { until } from '../lab/command.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { expired } from '../support/local/expired-pki.ts';
import { eventually } from '../support/local/until.ts';
import { expireAndReboot, readAuthorities, type WhichCertificates } from './outages.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { consent, openWorkerStage, storyTimeoutMs, type WorkerStage } from './with-worker.ts';

const pki = '/etc/kubernetes/pki';
let stage: WorkerStage;
let nodes: string[];
let authorities: CertificateAndKey[];
beforeAll(async () => {
  stage = await openWorkerStage();
  nodes = stage.lab.nodes.map(({ name }) => name);
  authorities = await readAuthorities(stage, '/var/lib/kubectl-etcd/access/ca');
}, storyTimeoutMs);
afterAll(() => stage.close(), storyTimeoutMs);

async function bootExpired(which: WhichCertificates): Promise<void> {
  const names = stage.machines.map(({ name }) => name);
  await expireAndReboot(stage, names, which);
  const look = async () => {
    const { stdout, stderr } = await stage.there('cp1', ['certs', 'check', '-o', 'json']);
    return stdout.includes('"notReached": []') || stdout + stderr;
  };
  await until('the agents to start', look, { timeoutMs: 120_000, intervalMs: 2_000 });
}

/** Signs the access file's certificate again, as if it had been saved 14 months ago. */
function expireAccessFile(): void {
  const access = JSON.parse(readFileSync(stage.accessFile, 'utf8')) as { certificate: string };
  const certificate = expired(access.certificate, authorities, () => true);
  writeFileSync(stage.accessFile, JSON.stringify({ ...access, certificate }));
}

async function expectCured(): Promise<void> {
  expectCode(await stage.plugin(['certs', 'check']), 0);
  for (const node of nodes) {
    const listed = await stage.shell(node, 'kubeadm certs check-expiration');
    expect(listed).not.toContain('<invalid>');
    expect(listed.match(/ 36[345]d /g)?.length).toBeGreaterThanOrEqual(10);
    await eventually(() => stage.kubectl('-n', 'kube-system', 'logs', '--tail=1', `etcd-${node}`));
  }
  await stage.untilWorkloadsWork();
}

test(
  `${onLab.offFor14Months.symptom}: doctor --fix cures it over SSH, even if it is killed halfway`,
  async () => {
    await bootExpired(({ ca }) => !ca);
    expireAccessFile();
    expect((await stage.plugin(['doctor'])).stderr).toMatch(
      new RegExp(`kubectl etcd access save ${stage.accessFile} --overwrite --name \\S+ --ssh root@NODE`),
    );
    const plain = await stage.overSsh(['certs', 'renew', ...consent], ['cp1']);
    expect(expectCode(plain, 5).stderr).toContain('kubectl etcd certs renew --all');
    await stage.killIn('exchange', ['doctor', '--fix', ...consent]);
    await stage.cure('start-etcd');
    const file = join(stage.work, 'fresh.kubeconfig');
    done(await stage.overSsh(['certs', 'kubeconfig', file], ['cp1']));
    await stage.kubectl('--kubeconfig', file, 'get', 'nodes');
    done(await stage.overSsh(['access', 'save', '--overwrite'], ['cp1']));
    await expectCured();
  },
  storyTimeoutMs,
);

test(
  `${onLab.authoritiesExpired.symptom}: doctor --fix cures it from a node, and its command brings back the worker`,
  async () => {
    // The pods also have a copy of the CA. Stop the controller-manager first, or it would put the valid CA back.
    for (const node of nodes) await stage.shell(node, 'kill -STOP $(pidof kube-controller-manager)');
    const data = { 'ca.crt': expired(authorities[0]?.certificate ?? '', authorities, () => true) };
    await stage.kubectl('-n', 'kube-system', 'patch', 'cm/kube-root-ca.crt', '-p', JSON.stringify({ data }));
    await bootExpired(() => true);
    const ran = await stage.lab.on('cp1', ['/usr/local/bin/kubectl-etcd', 'doctor', '--fix', ...consent], {
      timeoutMs: storyTimeoutMs,
    });
    expect(ran.stdout + ran.stderr).toMatch(/^Renewed in /m);
    const file = join(stage.work, 'new.kubeconfig');
    copyFileSync(stage.lab.kubeconfig, file);
    expectCode(await stage.plugin(['certs', 'kubeconfig', file]), 5);
    done(await stage.plugin(['certs', 'kubeconfig', file, '--overwrite']));
    const info = await stage.kubectl('--kubeconfig', file, '-n', 'kube-public', 'get', 'cm/cluster-info', '-o', 'json');
    for (const node of nodes) expect(info).toContain(await stage.shell(node, `base64 -w0 ${pki}/ca.crt`));

    const renew = async (name: string) => {
      const { stdout } = done(await stage.plugin(['certs', 'workers', '--script', name]));
      const stdinFile = join(stage.work, 'script');
      writeFileSync(stdinFile, stdout, { mode: 0o600 });
      return await stage.lab.on('worker1', ['sh'], { stdinFile });
    };
    expect(await renew('worker10')).toMatchObject({ code: 1, stderr: expect.stringContaining('is not worker10') });
    done(await renew('worker1'));
    await expectCured();
    done(await stage.plugin(['certs', 'workers']));
    // Both the access file and the node's register were written for the old CA.
    const direct = ['certs', 'renew', '--dry-run'];
    done(await stage.plugin(direct, { environment: { KUBECONFIG: file } }));
    expect(await stage.there('cp1', [...direct, '--kubeconfig', '/etc/kubernetes/admin.conf'])).toMatchObject({
      code: 0,
    });
  },
  storyTimeoutMs,
);

test(
  "the agents automatically renew a healthy cluster's certificates, one node at a time",
  async () => {
    for (const node of nodes) {
      const file = `${pki}/front-proxy-client.crt`;
      const aged = expired(await stage.shell(node, `cat ${file}`), authorities, () => true, 60);
      await stage.shell(node, `cat >${file} <<'END'\n${aged}END`);
    }
    done(await stage.plugin(['certs', 'auto', 'on']));
    for (const node of nodes) {
      const look = async () => {
        const log = await stage.shell(node, 'journalctl -b -u kubectl-etcd-agent');
        return log.includes('automatic renewal: Renewed') || log;
      };
      await until(`the renewal on ${node}`, look, { timeoutMs: 400_000, intervalMs: 3_000 });
      await stage.shell(node, `openssl x509 -checkend ${300 * 86_400} -in ${pki}/front-proxy-client.crt`);
    }
    done(await stage.plugin(['certs', 'auto', 'off']));
    await expectCured();
  },
  storyTimeoutMs,
);

testEndsWhole(() => ({ lab: stage.lab, run: stage.plugin }), { usual: true });
