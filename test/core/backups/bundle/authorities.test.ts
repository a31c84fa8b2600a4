import { expect, test } from '@jest/globals';
import { X509Certificate } from 'node:crypto';
import { listCaKeys, mergeCaKeys } from '../../../../core/backups/bundle/authorities.ts';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../../core/cluster/access/certificates.ts';
import { caIdentityOf } from '../../../../core/cluster/certificates/identity.ts';

const authority = createCertificateAuthority({ clusterName: 'etcd' });
const unused = createCertificateAuthority({ clusterName: 'unused' });
const leaf = issueCertificate({
  authority,
  publicKey: generatePemKeyPair().publicKey,
  role: 'agent',
  name: 'n',
  dnsName: 'n',
});
const identity = caIdentityOf(new X509Certificate(authority.certificate));

const keysIn = (...texts: string[]) => listCaKeys(new Map(texts.map((text, at) => [`/${at}`, Buffer.from(text)])));

test('records whether a bundle has the key of each CA in use', () => {
  const certificates = [`${unused.certificate}\n${authority.certificate}`, leaf.certificate];
  const [without, withKey] = [keysIn(...certificates, unused.key), keysIn(...certificates, authority.key)];
  expect([without, withKey]).toEqual([{ [identity]: false }, { [identity]: true }]);
  expect(mergeCaKeys([withKey, without])).toEqual(withKey);
});
