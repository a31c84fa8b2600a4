/** Tests replacing the CA on a real disk, including a crash halfway through. */
import { beforeEach, expect, test } from '@jest/globals';
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const [before, after] = [
  createCertificateAuthority({ clusterName: 'prod' }),
  createCertificateAuthority({ clusterName: 'prod' }),
];
const replaces = readCertificate(before.certificate).fingerprint;
const register = { ...emptyRegistry, stores: [{ name: 'offsite', version: 1 }] };
let directory: string;
beforeEach(async () => {
  directory = temporaryFolder();
  await (await opened()).adopt({ ...before, register });
});

async function opened(): Promise<AgentIdentity> {
  const access = new AgentIdentity({ node: 'cp1', store: new AccessStateStore(directory) });
  await access.open();
  return access;
}

test('accepts a new CA only if it names the CA it replaces, and keeps the stores', async () => {
  const access = await opened();
  const other = { ...after, register: emptyRegistry };
  await expect(access.adopt(other)).rejects.toMatchObject({ reason: 'other-authority' });
  const wrong = readCertificate(after.certificate).fingerprint.replace(/^./, 'x');
  await expect(access.adopt({ ...other, replaces: wrong })).rejects.toMatchObject({ reason: 'other-authority' });
  await access.adopt({ ...other, replaces });
  for (const identity of [access, await opened()]) {
    expect(identity.authority()).toEqual(after);
    expect(identity.credentials().authority).toBe(after.certificate);
    expect(identity.register.stores).toEqual(register.stores);
  }
  expect(readdirSync(directory).sort()).toEqual(['ca.crt', 'ca.key', 'register.json']);
});

test.each<[died: string, prepare: () => void, isNew: boolean]>([
  ['before writing the new certificate', () => undefined, false],
  ['before renaming the key', () => writeFileSync(join(directory, 'ca.crt'), after.certificate), true],
])('an agent that dies %s keeps a matching CA certificate and key', async (_, prepare, isNew) => {
  writeFileSync(join(directory, 'ca.key.next'), after.key);
  prepare();
  expect((await opened()).authority()).toEqual(isNew ? after : before);
  // The CA can still be replaced again.
  const third = createCertificateAuthority({ clusterName: 'prod' });
  const now = readCertificate(readFileSync(join(directory, 'ca.crt'), 'utf8')).fingerprint;
  await (await opened()).adopt({ ...third, register: emptyRegistry, replaces: now });
  expect((await opened()).authority()).toEqual(third);
});

test('a reinstalled agent raises the version of its node, but a new CA alone does not', async () => {
  const withNode = { ...register, nodes: [{ name: 'cp1', version: 1, addresses: ['10.0.0.11'], port: 2378 }] };
  const access = await opened();
  await access.adopt({ ...after, register: withNode, replaces });
  expect(access.register.nodes).toEqual(withNode.nodes);

  rmSync(directory, { recursive: true });
  const reinstalled = await opened();
  await reinstalled.adopt({ ...after, register: withNode });
  expect(reinstalled.register.nodes).toEqual([{ ...withNode.nodes[0], version: 2 }]);
});
