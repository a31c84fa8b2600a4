/** etcd's users, and unusual certificates, with --endpoints. */
import { execFileSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';
import type { StatusDocument } from '../../../plugin/status/document.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { base64, callEtcd } from '../../support/local/call-etcd.ts';
import { startLocalCluster } from '../../support/local/local-cluster.ts';
import { makeOpenFolder, planMembers, runLine, startMembers } from '../etcdctl/stage.ts';
import { consentFor } from './etcd-state.ts';

const timeoutMs = 120_000;
jest.setTimeout(timeoutMs);
let [tools, cwd] = ['', ''];
beforeEach(async () => {
  tools = await directoryOfEtcd();
  cwd = makeOpenFolder('/tmp/kecr-');
}, timeoutMs);
afterEach(() => rmSync(cwd, { recursive: true, force: true }));

const run = (line: string, variables: Record<string, string> = {}) =>
  runLine(line, { tools: undefined, cwd, variables });

async function succeed(line: string, variables?: Record<string, string>): Promise<string> {
  const { code, stdout, stderr } = await run(line, variables);
  expect({ code, stderr }).toMatchObject({ code: 0 });
  return stdout + stderr;
}

test("logs in as etcd's user, and never prints the password", async () => {
  await using cluster = await startLocalCluster({
    directory: join(cwd, 'etcd'),
    etcdDirectory: tools,
    withoutAgents: true,
    members: 1,
    etcdFlags: ['--bcrypt-cost=4'],
  });
  const member = cluster.member('n1');
  const consent = await consentFor(member);
  await callEtcd(member, 'auth/user/add', { name: 'root', password: 'se:cret' });
  await callEtcd(member, 'auth/user/add', { name: 'app', password: 'se:cret' });
  await callEtcd(member, 'auth/role/add', { name: 'app' });
  await callEtcd(member, 'auth/role/grant', { name: 'app', perm: { permType: 'READ', key: base64('/k') } });
  for (const user of ['root', 'app']) await callEtcd(member, 'auth/user/grant', { user, role: user });
  await callEtcd(member, 'auth/enable', {});
  const etcdctl = `etcdctl --endpoints ${member.clientUrl}`;
  const outputs = [
    await succeed(`${etcdctl} --user root:se:cret put /k v ${consent}`),
    await succeed(`${etcdctl} snapshot save b.db`, { ETCDCTL_USER: 'root', ETCDCTL_PASSWORD: 'se:cret' }),
    await succeed(`${etcdctl} --user app --password se:cret get /k`),
    (await run(`${etcdctl} --user app:se:cret snapshot save c.db`)).stderr,
    (await run(`${etcdctl} --user root:wrong-cret -v status`)).stderr,
    (await run(`${etcdctl} get /k`)).stderr,
  ];
  const patterns = [
    /--user root:PASSWORD/,
    /Saved/,
    /value: v/,
    /permission denied/,
    /rejects the user or the password/,
    /requires a user/,
  ];
  expect(outputs).toEqual(patterns.map((pattern) => expect.stringMatching(pattern)));
  expect(outputs.join()).not.toContain('cret');
});

test('trusts a CA file that has only the intermediate, and skips the check only if asked', async () => {
  const issue = (name: string, ...more: string[]) =>
    execFileSync(
      'openssl',
      [
        ...'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'.split(' '),
        '-subj',
        `/CN=${name}`,
        '-keyout',
        `${name}.key`,
        '-out',
        `${name}.crt`,
        ...more,
      ],
      { cwd, stdio: 'pipe' },
    );
  issue('root');
  issue('middle', '-CA', 'root.crt', '-CAkey', 'root.key');
  issue('server', '-CA', 'middle.crt', '-CAkey', 'middle.key', '-addext', 'subjectAltName=IP:127.0.0.1');
  await using stack = new AsyncDisposableStack();
  const members = await planMembers(1, 'https');
  await startMembers(members, { tools, cwd, flags: ['--cert-file=server.crt', '--key-file=server.key'] }, stack);
  const url = members[0]?.clientUrl ?? '';
  const { stdout } = await run(`etcdctl status -o json --endpoints ${url} --cacert middle.crt`);
  const { cluster } = JSON.parse(stdout) as StatusDocument;
  const consent = `--yes --cluster-name ${cluster.name}`;
  await succeed(`etcdctl --endpoints ${url} --cacert middle.crt put a 1 ${consent}`);
  await succeed(
    `etcdctl --endpoints ${url} --insecure-transport=false --insecure-skip-tls-verify=true put b 2 ${consent}`,
  );
  await succeed(`etcdctl --endpoints ${url} get a`, { SSL_CERT_FILE: 'middle.crt' });
  const { stderr } = await run(`etcdctl --endpoints ${url} --insecure-skip-tls-verify=false get a`);
  expect(stderr).toContain('unknown CA');
});
