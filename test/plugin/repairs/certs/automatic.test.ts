import { expect, test } from '@jest/globals';
import type { CertificateReport } from '../../../../core/protocol/inspection.ts';
import { assertClusterHealthy, isRenewalDue } from '../../../../plugin/repairs/certs/automatic.ts';
import {
  agentSilent,
  certificate,
  certificates,
  details,
  exits,
  inDays,
  inspected,
  now,
} from '../../diagnosis/inspections.ts';

type Facts = Partial<NonNullable<CertificateReport['facts']>>;
const valid = (from: number, until: number): Facts => ({ notBefore: inDays(from), notAfter: inDays(until) });
const changed = (role: CertificateReport['role'], facts: Facts): CertificateReport => {
  const usual = certificate('etcd-peer');
  return { ...usual, role, facts: usual.facts && { ...usual.facts, subject: 'CN=ca', issuer: 'CN=ca', ...facts } };
};

test.each<[string, CertificateReport['role'], Facts, Facts, boolean]>([
  ['is not due with 91 days left', 'etcd-peer', valid(-274, 91), {}, false],
  ['is due with 89 days left', 'etcd-peer', valid(-276, 89), {}, true],
  ['is not due for a new one-month certificate', 'etcd-peer', valid(-1, 29), {}, false],
  ['is due in the last week of a one-month certificate', 'etcd-peer', valid(-23, 7), {}, true],
  [
    'is not due for a certificate that expires together with its CA',
    'etcd-peer',
    valid(-276, 89),
    valid(-3000, 89),
    false,
  ],
  ["is not due if the CA's key is missing", 'etcd-peer', valid(-276, 89), { key: 'missing' }, false],
  ['is not due for a certificate from another CA', 'apiserver', { ...valid(-276, 89), issuer: 'CN=other' }, {}, false],
  [
    'is not due for a kubelet certificate, which the kubelet rotates itself',
    'kubelet-client',
    valid(-276, 89),
    {},
    false,
  ],
])('automatic renewal %s', (_, role, own, ca, isDue) => {
  const reports = [changed(role, own), changed('etcd-ca', { ...valid(-300, 3000), key: 'matches', ...ca })];
  expect(isRenewalDue(details(0, { certificates: reports }), now)).toBe(isDue);
});

test('automatic renewal is never due for certificates that are skipped because they share a key', () => {
  const ca = changed('kubernetes-ca', { ...valid(-300, 3000), key: 'matches' });
  const server = { ...changed('apiserver', valid(-276, 89)), file: '/pki/server.crt', keyFile: '/pki/shared.key' };
  const client = { ...server, role: 'apiserver-kubelet-client' as const, file: '/pki/client.crt' };
  const isDue = (...controlPlane: CertificateReport[]) => isRenewalDue(details(0, { controlPlane }), now);
  expect(isDue({ ...ca, keyFile: '/pki/ca.key' }, server)).toBe(true);
  expect(isDue({ ...ca, keyFile: '/pki/ca.key' }, server, client)).toBe(false);
});

test('automatic renewal proceeds on a healthy cluster', () => {
  expect(() => assertClusterHealthy(inspected())).not.toThrow();
});

test.each([
  ['a silent agent', inspected([{}, agentSilent]), 'cp2: its agent does not answer'],
  ['a member that is down', inspected([{}, {}, exits('crash')]), 'member cp3 does not serve'],
  ['a wrong clock', inspected([], { ofNodes: [{ clock: { aheadMs: -1e9, withinMs: 1 } }] }), 'cp1: its clock'],
  [
    'an expired certificate',
    inspected([{}, { certificates: certificates(changed('etcd-peer', valid(-366, -1))) }]),
    'is unusable',
  ],
])('automatic renewal refuses a cluster with %s', (_, inspection, why) => {
  expect(() => assertClusterHealthy(inspection)).toThrow(why);
});
