/** Probes real servers at a dead member's address: one that is frozen, and others with various certificates. */
import { expect, test } from '@jest/globals';
import { AsnConvert } from '@peculiar/asn1-schema';
import { Certificate } from '@peculiar/asn1-x509';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import { DeadMemberMonitor, hasOtherCa } from '../../../agent/operation/dead-member-monitor.ts';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../core/cluster/access/certificates.ts';
import { distinguishedNameOf, signCertificate } from '../../../core/cluster/access/sign-certificate.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';

test.concurrent.each([
  ['has just returned', 0],
  ['has returned, but is slow', 500],
])(
  'a repeated check ends before a new probe would, and notices a member that %s',
  async (_, responseDelayMs) => {
    let isBack = false;
    await using server = createServer((socket) => {
      socket.on('error', () => undefined).resume();
      if (!isBack) return;
      setTimeout(() => socket.end('HTTP/1.0 200 OK\r\n\r\n'), responseDelayMs);
      socket.once('close', () => server.emit('responded'));
    });
    const url = `http://127.0.0.1:${await listenLocally(server)}`;
    const monitor = new DeadMemberMonitor();
    expect(await monitor.respondsAt(url)).toBe(false);

    // The second monitor has its own server. Otherwise we couldn't tell which monitor has had a response.
    const silentServer = createServer((socket) => socket.on('error', () => undefined).resume()).unref();
    const silentUrl = `http://127.0.0.1:${await listenLocally(silentServer)}`;
    const firstCheck = new DeadMemberMonitor().respondsAt(silentUrl).then(() => 'the new probe ended first');
    expect(await Promise.race([firstCheck, monitor.respondsAt(url)])).toBe(false);
    silentServer.close();

    isBack = true;
    if (responseDelayMs > 0) await once(server, 'responded');
    expect(await monitor.respondsAt(url)).toBe(true);
  },
  20_000,
);

const yearsAgo = (years: number) => Date.now() - years * 365 * 86_400_000;
const authorityOf = (clusterName: string, years: number) =>
  createCertificateAuthority({ clusterName, nowMs: yearsAgo(years) });

/** Our CA, signed again by a root that we don't have. */
function intermediateAuthority() {
  const [root, { certificate, key }] = [authorityOf('root', 1), authorityOf('ours', 0.5)];
  const own = new X509Certificate(certificate);
  const { subject, extensions } = AsnConvert.parse(own.raw, Certificate).tbsCertificate;
  const signed = signCertificate({
    issuer: distinguishedNameOf([], 'root'),
    subject,
    publicKey: String(own.publicKey.export({ type: 'spki', format: 'pem' })),
    signingKey: root.key,
    authority: new X509Certificate(root.certificate),
    notBefore: own.validFromDate,
    notAfter: own.validToDate,
    extensions: extensions?.filter(({ critical }) => critical) ?? [],
  });
  return { certificate: signed.certificate, key };
}

const ours = intermediateAuthority();
test.each([
  ['a member whose CA is an intermediate', ours, 0, false],
  ['a member that has missed a change of the CA', authorityOf('former', 2), 0.8, false],
  ["another cluster's machine", authorityOf('other', 2), 0, true],
])('recognizes %s', async (_, authority, years, isOther) => {
  const { key, publicKey } = generatePemKeyPair();
  const { certificate } = issueCertificate({ authority, publicKey, role: 'agent', name: 'n2', nowMs: yearsAgo(years) });
  await using server = createTlsServer({ cert: certificate, key }, (socket) =>
    socket.on('error', () => undefined).resume(),
  );
  const url = `https://127.0.0.1:${await listenLocally(server)}`;
  expect(await hasOtherCa(url, { ca: Buffer.from(ours.certificate) })).toBe(isOther);
});
