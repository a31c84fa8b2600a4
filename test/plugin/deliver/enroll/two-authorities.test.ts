import { expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { createCertificateAuthority, issueCertificate } from '../../../../core/cluster/access/certificates.ts';
import { emptyRegistry } from '../../../../core/cluster/access/register.ts';
import { accessApi } from '../../../../core/api/routes/access.ts';
import { enrollNodes } from '../../../../plugin/deliver/enroll/enroll.ts';
import { issueAccessFile } from '../../../../plugin/deliver/enroll/issue-access.ts';

const { signal } = new AbortController();
const wentOn = new Error('the enrollment has gone on to fetch a CA key');

/** Enrolls the agents of cp1, cp2 and so on, which have the CAs with these fingerprints. */
function enrollWith(...fingerprints: readonly (string | undefined)[]) {
  const nodes = fingerprints.map((fingerprint, at) => ({ name: `cp${at + 1}`, agent: {}, fingerprint }));
  const openInPlugin = ({ fingerprint }: (typeof nodes)[number]) => ({
    ask: ({ target }: { readonly target: string }) =>
      target === accessApi.state.request().target
        ? Promise.resolve({ authority: fingerprint && { fingerprint }, register: emptyRegistry })
        : Promise.reject(wentOn),
    [Symbol.dispose]: () => undefined,
  });
  return enrollNodes({
    connection: { nodes, openInPlugin } as never,
    clusterName: 'prod',
    apiServer: undefined,
    signal,
  });
}

test('hands out no CA key if the agents belong to different installations', async () => {
  await expect(enrollWith('ours', 'theirs', 'ours')).rejects.toMatchObject({
    reason: 'two-authorities',
    why: 'cp2: CA theirs; cp1, cp3: CA ours',
  });
});

test("an agent without a CA isn't another installation", async () => {
  await expect(enrollWith('ours', undefined, 'ours')).rejects.toBe(wentOn);
});

const certificateAuthority = createCertificateAuthority({ clusterName: 'prod' });

/** Connects to cp1 and cp2, whose agents give these replies to every request. */
function connectTo(reply: (node: string, request: { readonly json: never }) => object) {
  const openInPlugin = ({ name }: { readonly name: string }) => ({
    ask: (request: never) => Promise.resolve(reply(name, request)),
    [Symbol.dispose]: () => undefined,
  });
  const nodes = ['cp1', 'cp2'].map((name) => ({ name, agent: {} }));
  return { cluster: { name: 'prod' }, nodes, openInPlugin } as never;
}

test("doesn't hand the CA key to a new node that the user hasn't confirmed", async () => {
  const asked: string[] = [];
  const connection = connectTo((node, request) => {
    asked.push(`${node} ${JSON.stringify(request)}`);
    const authority = node === 'cp1' ? { fingerprint: 'ours' } : undefined;
    return { ...emptyRegistry, key: 'the key', authority, register: emptyRegistry };
  });
  const confirmNew = () => Promise.reject(new Failure({ reason: 'not-confirmed', what: 'no' }));
  const { failures } = await enrollNodes({ connection, clusterName: 'prod', apiServer: undefined, confirmNew, signal });
  expect([...failures.keys()]).toEqual(['cp2']);
  expect(asked.join()).not.toContain('the key');
});

test("doesn't pass off an admin certificate as a read-only one", async () => {
  const connection = connectTo((_, { json: { publicKey } }) =>
    issueCertificate({
      authority: certificateAuthority,
      nowMs: Date.now(),
      role: 'plugin',
      name: 'anna',
      publicKey,
      lifeMs: 1_000,
    }),
  );
  const request = { connection, holder: 'anna', lifeSeconds: 1, apiServer: undefined, signal };
  await expect(issueAccessFile({ ...request, role: 'read-only' })).rejects.toMatchObject({
    next: expect.stringContaining('access revoke anna'),
  });
});
