/** Tests changes to the register, with a single agent on a real disk. */
import { beforeEach, expect, test } from '@jest/globals';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { emptyRegistry, maxStoresOrSchedules } from '../../../core/cluster/access/register.ts';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { createInstallationClient } from '../../../agent/access/installation.ts';
import { PeerAgentClient } from '../../../agent/access/peers.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const { signal } = new AbortController();
const authority = createCertificateAuthority({ clusterName: 'prod' });
const at = (daysAgo: number) => new Date(Date.now() - daysAgo * 24 * 3_600_000).toISOString();
let directory: string;

async function opened(): Promise<AgentIdentity> {
  const access = new AgentIdentity({ node: 'cp1', store: new AccessStateStore(directory) });
  await access.open();
  return access;
}

async function agent() {
  const access = await opened();
  await access.adopt({ ...authority, register: emptyRegistry });
  const peers = new PeerAgentClient({
    node: 'cp1',
    register: () => access.register,
    credentials: () => access.credentials(),
  });
  return { access, installation: createInstallationClient({ access, peers }) };
}

/** As many names as the limit allows. */
const names = Array.from({ length: maxStoresOrSchedules }, (_, index) => `s${index}`);

beforeEach(() => void (directory = temporaryFolder()));

test.each(['stores', 'schedules'] as const)(
  'limits the number of %s, also after a restart, and stops counting those removed long ago',
  async (kind) => {
    const { access, installation } = await agent();
    const removed = { version: 2, name: 'gone', removed: true };
    const most = names.slice(1).map((name) => ({ version: 1, name }));
    await access.merge({ ...emptyRegistry, [kind]: [...most, { ...removed, at: at(80) }] });
    const refused = installation.put(kind, 'one-more', () => ({ name: 'one-more' }), signal);
    await expect(refused).rejects.toMatchObject({ reason: 'too-many-definitions', exit: 5 });
    // Existing definitions can still be changed, and removed ones re-added.
    await installation.put(kind, 's1', () => ({ name: 's1', url: 's3://other' }), signal);
    await installation.put(kind, 'gone', () => ({ name: 'gone' }), signal);
    expect((await opened()).register[kind]).toHaveLength(maxStoresOrSchedules);
    // Simulate the state on disk some months later.
    const later = { ...access.register, [kind]: [...most, { ...removed, at: at(91) }] };
    await new AccessStateStore(directory).writeRegister(later);
    const again = await agent();
    await again.installation.put(kind, 'one-more', () => ({ name: 'one-more' }), signal);
    expect((await opened()).register[kind]?.map(({ name }) => name).sort()).toEqual(
      [...names.slice(1), 'one-more'].sort(),
    );
  },
);

test('keeps the register readable when two agents add a store concurrently and exceed the limit', async () => {
  const { access } = await agent();
  await access.merge({ ...emptyRegistry, stores: [...names, 'one-more'].map((name) => ({ version: 1, name })) });
  expect((await opened()).isEnrolled).toBe(true);
  expect((await opened()).register.stores).toHaveLength(maxStoresOrSchedules + 1);
});

test('refuses to write a register that it could not read back', async () => {
  const { access } = await agent();
  const { register } = access;
  const nodes = [{ version: 1, name: 'not a name', addresses: [], port: 1 }];
  await expect(access.merge({ ...register, nodes })).rejects.toMatchObject({ reason: 'protocol-mismatch' });
  await expect(access.adopt({ ...authority, register: { ...register, nodes } })).rejects.toThrow('cannot understand');
  expect((await opened()).isEnrolled).toBe(true);
  expect(access.register).toEqual(register);
});
