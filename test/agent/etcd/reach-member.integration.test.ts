/** Reaches a real etcd with mutual TLS whose certificates are unusual, as a step does and as its rehearsal does. */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from '@jest/globals';
import { relayToOwnMember } from '../../../agent/etcd/own-connection.ts';
import { createMemberReach, rehearseConnections, type MemberNetwork } from '../../../agent/etcd/reach-member.ts';
import { listMembersWithRetry } from '../../../core/api/member/membership.ts';
import { waitUntilMembersServe } from '../../../agent/operation/steps/settle.ts';
import { issueKeyPair } from '../../../core/cluster/certificates/issue-pair.ts';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { memberProfile, type CertificateProfile } from '../../../core/cluster/operation/certificate-profile.ts';
import { relayRequest } from '../../../core/cluster/operation/member-requests.ts';
import { decode } from '../../../core/base/protocol/decode.ts';
import { healthOverTls, makeEtcdPki, renewIn } from '../../support/local/etcd-pki.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { loneNetwork } from '../../support/local/reach.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { realEtcd } from '../etcd-tools/real-etcd.ts';

const work = temporaryFolder();
const [pki, foreignPki] = [join(work, 'pki'), join(work, 'foreign')];
const url = `https://127.0.0.1:${await freePort()}`;
const stoppedUrl = `https://127.0.0.1:${await freePort()}`;
const member = { name: 'etcd1', url };

const flagsOf = (name: string, folder: string, listenUrl: string) => ({
  name,
  'listen-client-urls': listenUrl,
  'cert-file': join(folder, 'server.crt'),
  'key-file': join(folder, 'server.key'),
  'trusted-ca-file': join(folder, 'ca.crt'),
});

let etcd: ChildProcess;
beforeAll(async () => {
  makeEtcdPki([pki]);
  makeEtcdPki([foreignPki]);
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const flags = {
    ...flagsOf('etcd1', pki, url),
    'data-dir': join(work, 'data'),
    'advertise-client-urls': url,
    'listen-peer-urls': peerUrl,
    'initial-advertise-peer-urls': peerUrl,
    'initial-cluster': `etcd1=${peerUrl}`,
  };
  const args = Object.entries(flags).map(([flag, value]) => `--${flag}=${value}`);
  etcd = spawn(join((await realEtcd('3.5')).folder, 'etcd'), args, { stdio: 'ignore' });
  while ((await healthOverTls(url, pki))?.health !== 'true') await sleep(50);
}, 60_000);
beforeEach(() => renewIn(pki));
afterAll(async () => {
  etcd.kill('SIGKILL');
  await once(etcd, 'exit');
});

/** etcd reads its certificate again for every connection. */
function reissue(profile: Partial<CertificateProfile>): void {
  const read = (file: string) => readFileSync(join(pki, file), 'utf8');
  const authority = { certificate: read('ca.crt'), key: read('ca.key') };
  const pair = issueKeyPair({ authority, profile: { ...memberProfile('n', []), ...profile } });
  writeFileSync(join(pki, 'server.crt'), pair.certificate);
  writeFileSync(join(pki, 'server.key'), pair.key);
}
const onlyName = { dnsNames: ['etcd.example'], ipAddresses: [] };

const ownNode = (listenUrl = url, folder = pki) => loneNetwork('n1', flagsOf('etcd1', folder, listenUrl));
/** Another member's node. @param relay the agent on etcd1's node, if it can be asked. */
const otherNode = (relay?: MemberNetwork, folder = pki): MemberNetwork => ({
  ...loneNetwork('n2', flagsOf('etcd2', folder, stoppedUrl)),
  nodes: ['n1', 'n2'],
  ...(relay && { askAgent: (_, request) => relayToOwnMember(decode(relayRequest, request, { what: 'it' }), relay) }),
});

async function rehearse(network: MemberNetwork, need: { own?: true; members?: (typeof member)[] }): Promise<string[]> {
  const all = { need: 'connections' as const, own: false, members: [], nodes: [], getsNewData: false, ...need };
  const findings = await rehearseConnections(all, network);
  return findings.map((finding) => (typeof finding === 'string' ? finding : `${finding.reason}: ${finding.why}`));
}

describe.each<[string, Partial<CertificateProfile>]>([
  ['only another name', onlyName],
  ['only a wildcard', { dnsNames: ['*.etcd.example'], ipAddresses: [] }],
  ['only another address', { dnsNames: [], ipAddresses: ['192.0.2.1'] }],
])('a member whose certificate has %s', (_, profile) => {
  test.each([
    ['its own node', () => ownNode()],
    ['another node, through its agent', () => otherNode(ownNode())],
  ])('is reached from %s', async (_, network) => {
    reissue(profile);
    expect(await rehearse(network(), { members: [member] })).toEqual([]);
    using client = new MemberClient(await createMemberReach(network())(member));
    expect(await client.hashKv(1, 5_000)).toMatchObject({ hash: expect.any(Number) });
  });
});

test("another member that answers at the URL isn't taken for the member", async () => {
  const reach = createMemberReach(otherNode());
  await expect(reach({ name: 'etcd2', url })).rejects.toThrow('ECONNREFUSED');
});

test("the rehearsal refuses if the certificate lacks the address, and the member's agent can't be asked", async () => {
  reissue(onlyName);
  expect(await rehearse(otherNode(), { members: [member] })).toEqual([
    expect.stringMatching(/^result-not-checkable: .*127\.0\.0\.1.*agent is unreachable/),
  ]);
});

test("the rehearsal refuses if etcd rejects the agent's certificate", async () => {
  // The files agree with each other, but etcd has loaded another CA.
  const folder = join(work, 'mixed');
  cpSync(foreignPki, folder, { recursive: true });
  writeFileSync(join(folder, 'ca.crt'), [pki, foreignPki].map((from) => readFileSync(join(from, 'ca.crt'))).join('\n'));
  for (let attempt = 0; attempt < 10; attempt += 1) {
    expect(await rehearse(ownNode(url, folder), { own: true })).toEqual([
      expect.stringMatching(/^result-not-checkable: /),
    ]);
  }
});

describe('while etcd is down, the rehearsal', () => {
  const members = [{ ...member, url: stoppedUrl }];

  test('passes if the certificates will do, or if nothing is known about them', async () => {
    reissue(onlyName);
    expect(await rehearse(ownNode(stoppedUrl), { own: true, members })).toEqual([]);
    expect(await rehearse(otherNode(ownNode(stoppedUrl)), { members })).toEqual([]);
    expect(await rehearse(otherNode(), { members })).toEqual([]);
  });

  test.each<[string, Partial<CertificateProfile>]>([
    ['is only for clients', { usages: ['client'] }],
    ['has no names at all', { dnsNames: [], ipAddresses: [] }],
  ])("refuses if etcd's certificate %s", async (_, profile) => {
    reissue(profile);
    const refusal = [expect.stringMatching(/^result-not-checkable: .*pki\/server\.crt: /)];
    expect(await rehearse(ownNode(stoppedUrl), { own: true })).toEqual(refusal);
    expect(await rehearse(otherNode(ownNode(stoppedUrl)), { members })).toEqual(refusal);
  });
});

test('a wait ends long before its timeout if the certificate lacks the address, and says why', async () => {
  reissue(onlyName);
  const shown: string[] = [];
  const context = {
    reach: createMemberReach(otherNode()),
    etcd: () => Promise.resolve({ url: stoppedUrl, credentials: {} }),
    progress: (text: string) => shown.push(text),
    signal: AbortSignal.timeout(20_000),
  };
  const why = await waitUntilMembersServe([member], context, 3_600_000);
  expect(why).toMatch(/^etcd1 cannot be queried: .*127\.0\.0\.1/);
  expect(shown.at(-1)).toBe(`waiting for the members: ${why}`);
}, 30_000);

test("a wait for quorum doesn't retry if the certificate is at fault", async () => {
  using client = new MemberClient({ url, credentials: { ca: readFileSync(join(foreignPki, 'ca.crt')) } });
  const context = { node: 'n1', progress: () => undefined, signal: AbortSignal.timeout(3_000) };
  await expect(listMembersWithRetry(client, context)).rejects.toMatchObject({ reason: 'etcd-silent' });
});

test('an agent relays no call that writes', () => {
  const call = { path: '/etcdserverpb.KV/Put', message: '', timeoutMs: 1 };
  expect(() => decode(relayRequest, { member: 'etcd1', call }, { what: 'it' })).toThrow();
});
