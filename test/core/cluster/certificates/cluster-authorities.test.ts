import { readFileSync } from 'node:fs';
import { expect, test } from '@jest/globals';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../../core/cluster/access/certificates.ts';
import { extendCaValidity } from '../../../../core/cluster/certificates/authority.ts';
import {
  caIdentitiesInPemBundle,
  caIdentitiesInEtcdValue,
  serverInEtcdValue,
} from '../../../../core/cluster/certificates/cluster-authorities.ts';

const ours = createCertificateAuthority({ clusterName: 'kubernetes' });
const published = (name: string, data: Record<string, string>) =>
  caIdentitiesInEtcdValue(`/registry/configmaps/kube-system/${name}`, Buffer.from(JSON.stringify({ data })));

test('a published CA matches the file on the node, even after the CA was extended', () => {
  const onNode = caIdentitiesInPemBundle(extendCaValidity(ours));
  expect(onNode).toHaveLength(1);
  expect(published('kube-root-ca.crt', { 'ca.crt': ours.certificate })).toEqual(onNode);
  expect(published('extension-apiserver-authentication', { 'client-ca-file': ours.certificate })).toEqual(onNode);
});

test('a CA with the same name and another key does not match', () => {
  const other = createCertificateAuthority({ clusterName: 'kubernetes' });
  expect(caIdentitiesInPemBundle(other.certificate)).not.toEqual(caIdentitiesInPemBundle(ours.certificate));
});

test('the root of a chain is ignored, because other clusters may share it', () => {
  const { publicKey } = generatePemKeyPair();
  const below = issueCertificate({ authority: ours, publicKey, role: 'agent', name: 'a', dnsName: 'a' }).certificate;
  expect(caIdentitiesInPemBundle(below + ours.certificate)).toEqual(caIdentitiesInPemBundle(below));
});

test('a damaged bundle has no CAs', () => {
  expect(caIdentitiesInPemBundle('-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----')).toEqual([]);
});

test("reads the API servers' address from kubeadm's cluster-info, and from no other ConfigMap", () => {
  const value = readFileSync(new URL('../../../released/data/0.4.0/control-plane/cluster-info.json', import.meta.url));
  expect(serverInEtcdValue('/registry/configmaps/kube-public/cluster-info', value)).toMatch(/^https:\/\/[\w.]+:\d+$/);
  expect(serverInEtcdValue('/registry/configmaps/default/cluster-info', value)).toBeUndefined();
});
