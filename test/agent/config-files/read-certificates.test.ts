/** Tests reading a node's certificates, and each kind of problem that they can have. */
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from '@jest/globals';
import { parseFlagsToMap } from '../../../agent/config-files/flags.ts';
import { readMemberConfiguration } from '../../../agent/config-files/options.ts';
import { certificateLocations, inspectCertificateFile } from '../../../agent/config-files/read-certificates.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import type { CertificateRole } from '../../../core/base/protocol/inspection.ts';
import { certificateProblems } from '../../../plugin/cluster/certificate-problems.ts';
import { makeEtcdPki } from '../../support/local/etcd-pki.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const pki = '/etc/kubernetes/pki/etcd';
const yearMs = 365 * 24 * 3_600_000;
beforeAll(() => {
  makeEtcdPki([join(work, 'well'), join(work, 'same')]);
  makeEtcdPki([join(work, 'other')]);
});

/** Reports on a node's certificates after applying `change` to them. */
async function look(change: (folder: string) => void, peerUrl = 'https://127.0.0.1:2380', servers?: string[]) {
  const at = mkdtempSync(join(work, 'node-'));
  const folder = join(at, pki);
  cpSync(join(work, 'well'), folder, { recursive: true });
  change(folder);
  const flags = [
    `--cert-file=${pki}/server.crt`,
    `--key-file=${pki}/server.key`,
    `--trusted-ca-file=${pki}/ca.crt`,
    `--peer-cert-file=${pki}/peer.crt`,
    `--peer-key-file=${pki}/peer.key`,
    `--peer-trusted-ca-file=${pki}/ca.crt`,
    '--listen-client-urls=https://127.0.0.1:2379',
    '--advertise-client-urls=https://127.0.0.1:2379',
    `--initial-advertise-peer-urls=${peerUrl}`,
  ];
  const { etcd, tls } = readMemberConfiguration(parseFlagsToMap(flags), (path) => path);
  const root = new HostFilesystem(at);
  const found = { host: 'static-pod' as const, source: '/m', ...etcd };
  const apiServer = servers && { certFile: '/c', keyFile: '/k', caFile: undefined, servers };
  const places = await certificateLocations({ root, etcd: found, tls, apiServer });
  const reports = await Promise.all(places.map((location) => inspectCertificateFile(location, { root, node: 'cp1' })));
  return new Map(reports.map((report) => [report.role, report]));
}

const copy = (from: string, name: string) => (folder: string) => cpSync(join(work, from, name), join(folder, name));

test('finds no problems in a healthy PKI, and lists the CA once', async () => {
  const reports = await look(() => undefined);
  expect([...reports.keys()]).toEqual(['etcd-server', 'etcd-peer', 'etcd-healthcheck-client', 'etcd-ca']);
  for (const report of reports.values()) expect(certificateProblems(report, Date.now())).toEqual([]);
  expect(reports.get('etcd-server')?.facts).toMatchObject({
    subject: 'CN=n',
    issuer: 'O=kubectl-etcd, CN=kubectl-etcd etcd',
    names: ['n', 'localhost', '127.0.0.1', '0:0:0:0:0:0:0:1'],
    usages: ['server', 'client'],
    key: 'matches',
    signed: true,
    notCovered: [],
  });
});

const cases: [string, (folder: string) => void, CertificateRole, string[]][] = [
  ['a mismatched key', copy('same', 'server.key'), 'etcd-server', ['key']],
  ['a missing key', (folder) => rmSync(join(folder, 'peer.key')), 'etcd-peer', ['key']],
  ['an unparsable key', (folder) => writeFileSync(join(folder, 'peer.key'), 'x'), 'etcd-peer', ['key']],
  ['a missing certificate', (folder) => rmSync(join(folder, 'server.crt')), 'etcd-server', ['missing']],
  [
    'an unparsable certificate',
    (folder) => writeFileSync(join(folder, 'server.crt'), 'x'),
    'etcd-server',
    ['unreadable'],
  ],
  [
    'a different CA with the same name',
    (folder) => cpSync(join(work, 'other', 'ca.crt'), join(folder, 'ca.crt')),
    'etcd-peer',
    ['authority'],
  ],
];
describe("checking a node's etcd certificates", () => {
  test.each(cases)('reports %s', async (_, change, role, troubles) => {
    const report = (await look(change)).get(role);
    expect(report && certificateProblems(report, Date.now()).map(({ trouble }) => trouble)).toEqual(troubles);
  });

  test('reports a certificate that expires soon, has expired or is not valid yet', async () => {
    const report = (await look(() => undefined)).get('etcd-server');
    const troublesAt = (nowMs: number) => report && certificateProblems(report, nowMs).map(({ trouble }) => trouble);
    expect(troublesAt(Date.now() + yearMs - 40 * 86_400_000)).toEqual([]);
    expect(troublesAt(Date.now() + yearMs - 20 * 86_400_000)).toEqual(['soon']);
    expect(troublesAt(Date.now() + yearMs + 60_000)).toEqual(['expired']);
    expect(troublesAt(Date.now() - yearMs)).toEqual(['not-yet-valid']);
  });

  test("reports an address that the certificate doesn't cover", async () => {
    const report = (await look(() => undefined, 'https://10.0.0.11:2380')).get('etcd-peer');
    expect(report?.facts?.notCovered).toEqual(['10.0.0.11']);
  });

  test('accepts either CA during a rotation', async () => {
    const reports = await look((folder) => {
      const both = [join(work, 'other', 'ca.crt'), join(work, 'well', 'ca.crt')].map((file) =>
        readFileSync(file, 'utf8'),
      );
      writeFileSync(join(folder, 'ca.crt'), both.join(''));
    });
    expect(reports.get('etcd-peer')?.facts?.signed).toBe(true);
    expect(reports.get('etcd-ca')?.facts?.fingerprints).toHaveLength(2);
  });
});

test.each(['--cert-file=/server.crt', '--key-file=/server.key'])(
  'offers no pair for renewal if only %s is set',
  async (flag) => {
    const flags = parseFlagsToMap(['--listen-client-urls=https://127.0.0.1:2379', '--data-dir=/data', flag]);
    const { etcd, tls } = readMemberConfiguration(flags, (path) => path);
    const found = { host: 'static-pod' as const, source: '/m', ...etcd };
    expect(
      await certificateLocations({ root: new HostFilesystem(work), etcd: found, tls, apiServer: undefined }),
    ).toEqual([]);
  },
);

test('requires the hosts at which the API server dials this member, but not those of other members', async () => {
  const servers = ['https://localhost:2379', 'https://localhost:12379', 'https://192.0.2.1:2379', ''];
  // A client certificate has no names.
  const withoutNames = (folder: string) => cpSync(join(folder, 'healthcheck-client.crt'), join(folder, 'server.crt'));
  const report = (await look(withoutNames, undefined, servers)).get('etcd-server');
  expect(report?.facts?.notCovered).toEqual(['127.0.0.1', 'localhost']);
});
