import { beforeEach, expect, jest, test } from '@jest/globals';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { dayMs, createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { isSameAuthority, readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let directory: string;
beforeEach(() => void (directory = temporaryFolder()));

test.each<[what: string, clockDays: number, renewed: boolean]>([
  ['keeps its certificate a day after it was issued', 1, false],
  ['keeps its certificate if the clock is set back by an hour', -1 / 24, false],
  ['renews its certificate if the clock was days ahead at startup and has been corrected', -3, true],
  ['renews its certificate when it is close to expiry', 300, true],
])('an agent %s', async (_what, clockDays, renewed) => {
  const access = new AgentIdentity({ node: 'cp1', store: new AccessStateStore(directory) });
  await access.adopt({ ...createCertificateAuthority({ clusterName: 'prod' }), register: emptyRegistry });
  const { certificate } = access.credentials();
  access.renewIfDue(Date.now() + clockDays * 24 * 3_600_000);
  expect(access.credentials().certificate !== certificate).toBe(renewed);
});

test.each([7, 9.99, 11, 45])(
  'extends the CA after %d years, and leaves no trace if the clock was wrong',
  async (years) => {
    const original = createCertificateAuthority({ clusterName: 'prod' });
    const store = new AccessStateStore(directory);
    const access = new AgentIdentity({ node: 'cp1', store });
    await access.adopt({ ...original, register: emptyRegistry });
    const laterMs = Date.now() + years * 365 * dayMs;
    const clock = jest.spyOn(Date, 'now').mockReturnValue(laterMs);
    const extended = access.issuer().certificate;
    clock.mockRestore();
    expect(readCertificate(extended).notAfter.getTime()).toBeGreaterThan(laterMs + 1_200 * dayMs);
    expect(isSameAuthority(extended, original.certificate)).toBe(true);
    expect(access.renewsInMs(laterMs)).toBeGreaterThan(200 * dayMs);
    expect(access.state({ listening: true, problem: undefined }).authority).toMatchObject({
      certificate: extended,
      fingerprint: readCertificate(original.certificate).fingerprint,
    });
    expect(access.issuer()).toEqual(original);
    expect(await store.certificate()).toBe(original.certificate);
  },
);
