import { chmodSync, writeFileSync } from 'node:fs';
import { expect, test } from '@jest/globals';
import { parseFlagsToMap } from '../../../agent/config-files/flags.ts';
import { readMemberConfiguration } from '../../../agent/config-files/options.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { findSecurityExposure, unauthenticatedListeners } from '../../../agent/inspect/exposure.ts';
import { clusterOf } from '../../../plugin/cluster/cluster.ts';
import { insecureListenersRule, looseFilePermissionsRule } from '../../../plugin/diagnosis/rules/security.ts';
import { nodeStateOf } from '../repairs/restore/facts.ts';
import { asText } from '../../support/local/as-text.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { certificate, certificates, found as findingOf, inspected, rulesIn } from './inspections.ts';

test.each([
  ['--listen-client-urls=http://127.0.0.1:2379', []],
  ['--listen-client-urls=http://0.0.0.0:2379 --client-cert-auth', ['etcd-without-tls']],
  ['--listen-client-urls=https://10.0.0.1:2379 --trusted-ca-file=/ca', []],
  ['--listen-peer-urls=https://10.0.0.1:2380 --client-cert-auth', ['etcd-without-client-certificates']],
  ['--listen-peer-urls=https://10.0.0.1:2380 --peer-client-cert-auth=true', []],
])('for an etcd with the flags %s, reports the findings %j', (flags, rules) => {
  const exposure = { listeners: unauthenticatedListeners(parseFlagsToMap(flags.split(' '))), readable: [] };
  expect([insecureListenersRule(inspected([{ exposure }]))].flat().map(({ rule }) => rule)).toEqual(rules);
});

test.each([
  ['reports a world-readable key', 0o755, 0o644, 1],
  ['accepts a world-readable key in a private folder', 0o700, 0o644, 0],
  ['accepts a key that only its owner and group can read', 0o755, 0o640, 0],
])('%s', async (_, folderMode, fileMode, times) => {
  const folder = temporaryFolder();
  const key = `${folder}/server.key`;
  writeFileSync(key, '');
  chmodSync(key, fileMode);
  chmodSync(folder, folderMode);
  const member = readMemberConfiguration(new Map(), (path) => path);
  const found = { ...member, etcd: { ...member.etcd, host: 'process', source: '' } as const };
  const { readable } = await findSecurityExposure(found, [key], new HostFilesystem('/'));
  expect(readable).toHaveLength(times);
});

test('says who can read which files, and how to stop them', () => {
  const readable = [
    { path: '/wal', holds: 'data' as const },
    { path: '/a.key', holds: 'key' as const, group: 'staff' },
  ];
  expect(asText(looseFilePermissionsRule(inspected([{ exposure: { listeners: [], readable } }])))).toMatchObject([
    { what: "every user on cp1 can read etcd's data", commands: [{ run: 'chmod o-rwx /wal' }] },
    { what: "the group staff on cp1 can read etcd's private keys", commands: [{ run: 'chmod go-rwx /a.key' }] },
  ]);
});

const pki = '/etc/kubernetes/pki/etcd';

test('names the manifest and the right values', () => {
  const listeners = [{ url: 'https://10.0.0.1:2380', serves: 'peers', lacks: 'certificate' } as const];
  const cluster = inspected([{ exposure: { listeners, readable: [] } }]);
  expect(findingOf(cluster, 'etcd-without-client-certificates').commands.join()).toContain(
    `--peer-client-cert-auth=true --peer-trusted-ca-file=${pki}/ca.crt in /etc/kubernetes/manifests/etcd.yaml`,
  );
});

test.each([
  ['ca.key', true],
  ['server.key', false],
])('advises a new CA if everybody could read %s: %s', (name, expected) => {
  const exposure = { listeners: [], readable: [{ path: `${pki}/${name}`, holds: 'key' as const }] };
  const ca = { ...certificate('etcd-ca'), keyFile: `${pki}/ca.key` };
  const { commands } = findingOf(inspected([{ exposure, certificates: certificates(ca) }]), 'files-readable');
  expect(commands.join().includes("replace etcd's CA")).toBe(expected);
});

test.each([
  [['etcd-ca'], []],
  [['etcd-ca', 'another'], []],
  [['etcd-ca', 'kubernetes-ca'], ['warning etcd-trusts-kubernetes-ca cp1']],
  [['kubernetes-ca'], ['info etcd-trusts-kubernetes-ca cp1']],
])('if etcd trusts %j, reports %j', (fingerprints, expected) => {
  const cluster = inspected([
    { certificates: certificates(certificate('etcd-ca', { fingerprints })) },
    { controlPlane: [certificate('kubernetes-ca')] },
  ]);
  expect(rulesIn(cluster).filter((rule) => rule.includes('trusts'))).toEqual(expected);
});

test.each([
  ['two members', 2, 'CN=x', []],
  ['one member', 1, 'CN=x', ['info ca-key-at-risk cp1']],
  ['no member', 0, 'CN=x', ['warning ca-key-at-risk']],
  ['no member, and another CA has signed it', 0, 'CN=company', ['info ca-key-at-risk']],
])("the key of etcd's CA is on %s", (_, holders, issuer, expected) => {
  const key = { role: 'etcd-ca', certFile: '/ca.crt', keyFile: '/ca.key', fingerprint: 'f' };
  const nodes = [0, 1, 2].map((at) => ({
    certificates: certificates(certificate('etcd-ca', { issuer })),
    sharedKeys: [
      {
        ...key,
        ...(at < holders ? { missing: [], publicKeys: ['a', 'a'] } : { missing: ['/ca.key'], publicKeys: ['a'] }),
      },
    ],
  }));
  expect(rulesIn(inspected(nodes)).filter((rule) => rule.includes('at-risk'))).toEqual(expected);
});

test.each([
  [
    'differ',
    ['a', 'b', 'b'],
    'critical',
    /configurations differ[^]*cp1: \/enc.yaml[^]*cp2, cp3: \/enc.yaml[^]*keys of all files/,
  ],
  ['are the same', ['a', 'a', 'a'], 'warning', /^the API server cannot read/],
])("reports unreadable Secrets if the nodes' encryption files %s", (_, hashes, severity, text) => {
  const objects = [{ key: '/registry/secrets/a/b', resource: 'secrets', why: 'no key', lacksKey: true }];
  const cluster = inspected([], { ofNodes: [{ unreadableObjects: { objects, count: 1, isComplete: true } }] });
  const encryption = { file: '/enc.yaml', resources: [] };
  const nodes = cluster.nodes.map((node, at) => ({
    ...node,
    state: nodeStateOf(node.name, { encryption, encryptionSha256: hashes[at] }),
  }));
  const finding = findingOf(clusterOf({ ...cluster, nodes }), 'objects-unreadable');
  expect(finding.severity).toBe(severity);
  expect([finding.what, ...finding.evidence, ...finding.commands].join('\n')).toMatch(text);
});
