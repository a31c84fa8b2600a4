/**
 * Repairs a working cluster whose certificates lack the addresses that its members advertise, so that each member can
 * be queried only by the agent on its own node.
 */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { issueKeyPair } from '../../core/cluster/certificates/issue-pair.ts';
import { memberProfile, type CertificateProfile } from '../../core/cluster/operation/certificate-profile.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { describedProcess, startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const work = temporaryFolder();
const names = ['n1', 'n2', 'n3'];
const timeoutMs = 120_000;
jest.setTimeout(timeoutMs);
let etcdDirectory = '';
let cluster: LocalCluster;

const pkiOf = (name: string, file: string) => join(cluster.member(name).directory, 'pki', file);
const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
const repair = (...argv: string[]) => plugin(...argv, '--yes', '--cluster-name', 'local');

function etcdctl(name: string, ...words: string[]): string {
  const flags = [
    `--endpoints=${cluster.member(name).clientUrl}`,
    `--cert=${pkiOf(name, 'healthcheck-client.crt')}`,
    `--key=${pkiOf(name, 'healthcheck-client.key')}`,
    '--insecure-skip-tls-verify',
  ];
  return execFileSync(join(etcdDirectory, 'etcdctl'), [...flags, ...words], { env: {}, encoding: 'utf8' }).trim();
}

function reissue(name: string, more: Partial<CertificateProfile> = {}): void {
  const read = (file: string) => readFileSync(pkiOf(name, file), 'utf8');
  const profile = { ...memberProfile(name, []), dnsNames: [`${name}.example`], ipAddresses: [], ...more };
  const pair = issueKeyPair({ authority: { certificate: read('ca.crt'), key: read('ca.key') }, profile });
  writeFileSync(pkiOf(name, 'server.crt'), pair.certificate);
  writeFileSync(pkiOf(name, 'server.key'), pair.key);
}

function expectEveryMemberToServe(value: string): void {
  for (const name of names) expect(etcdctl(name, 'get', '/key', '--print-value-only')).toBe(value);
  expect(etcdctl('n1', 'member', 'list').match(/started.*false$/gm)).toHaveLength(3);
}

beforeAll(async () => {
  etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true, etcdTls: true });
  for (const name of names) reissue(name);
  etcdctl('n1', 'put', '/key', 'saved');
  expectCode(await plugin('snapshot', 'save', 'saved.db'), 0);
  etcdctl('n1', 'put', '/key', 'changed');
}, timeoutMs);

afterAll(() => cluster.stop());

test('restore is refused before anything stops if no way leads to a member', async () => {
  const listProcesses = () =>
    Promise.all(cluster.members.map(({ directory }) => describedProcess(join(directory, 'etcd.json'))));
  const before = await listProcesses();
  reissue('n3', { usages: ['client'] });
  const ran = await repair('restore', 'saved.db').finally(() => reissue('n3'));
  expect(expectCode(ran, 5).stderr).toMatch(/cannot query n3 at https:[^]*n3\/pki\/server\.crt/);
  expect(await listProcesses()).toEqual(before);
  expectEveryMemberToServe('changed');
});

test('restore checks each member through its agent', async () => {
  expectCode(await repair('restore', 'saved.db'), 0);
  expectEveryMemberToServe('saved');
});

test('member rejoin brings a member back', async () => {
  await cluster.loseData('n3');
  expectCode(await repair('member', 'rejoin', 'n3'), 0);
  expectEveryMemberToServe('saved');
});

test('recover brings all members back', async () => {
  for (const name of ['n2', 'n3']) await cluster.loseData(name);
  expectCode(await repair('recover'), 0);
  expectEveryMemberToServe('saved');
});
