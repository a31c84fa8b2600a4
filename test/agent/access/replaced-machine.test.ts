/** Two machines have the name cp3: the one that a recovery has left out, and an empty one that has taken its place. */
import { expect, test } from '@jest/globals';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { activeFences, type AgentRegistry, emptyRegistry } from '../../../core/cluster/access/register.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const authority = createCertificateAuthority({ clusterName: 'prod' });
const fence = { node: 'cp3', operation: 'v-2345', at: '2026-11-21T00:00:00.000Z', by: 'anna' };
const fenced = { ...emptyRegistry, fences: [fence] };

async function enroll(node: string, register: AgentRegistry): Promise<AgentIdentity> {
  const access = new AgentIdentity({ node, store: new AccessStateStore(temporaryFolder()) });
  await access.adopt({ ...authority, register });
  return access;
}

async function sync(first: AgentIdentity, second: AgentIdentity): Promise<void> {
  await first.merge(second.register);
  await second.merge(first.register);
}

async function replaceMachine(): Promise<{ survivor: AgentIdentity; newMachine: AgentIdentity }> {
  const [survivor, newMachine] = [await enroll('cp2', fenced), await enroll('cp3', fenced)];
  await newMachine.disownFences();
  await sync(survivor, newMachine);
  return { survivor, newMachine };
}

test.each([
  ['has never heard of its fence', emptyRegistry],
  ['knows of its fence', fenced],
])('the fence holds only on the old machine, which %s', async (_, oldRegister) => {
  const oldMachine = await enroll('cp3', oldRegister);
  const { survivor, newMachine } = await replaceMachine();
  await sync(oldMachine, survivor);
  await oldMachine.adopt({ ...authority, register: survivor.register });
  await newMachine.merge(oldMachine.register);
  await sync(newMachine, survivor);
  expect([oldMachine, survivor, newMachine].map(({ register }) => activeFences(register))).toEqual([[fence], [], []]);
});

test("a new machine whose agent is installed again doesn't inherit the fence", async () => {
  const { survivor } = await replaceMachine();
  const enrolledAgain = await enroll('cp3', survivor.register);
  await sync(enrolledAgain, survivor);
  expect(activeFences(enrolledAgain.register)).toEqual([]);
});

test('a rollback lifts the fence on the old machine too', async () => {
  const oldMachine = await enroll('cp3', fenced);
  const { survivor } = await replaceMachine();
  await survivor.merge({ ...emptyRegistry, fences: [{ ...fence, lifted: { at: fence.at, by: 'a rollback' } }] });
  await sync(oldMachine, survivor);
  expect(activeFences(oldMachine.register)).toEqual([]);
});
