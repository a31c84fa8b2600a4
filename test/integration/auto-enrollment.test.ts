/** Real agents enroll each other through a real etcd. A node is replaced by deleting its agent's state. */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { appendFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import type { AccessState } from '../../core/cluster/access/messages.ts';
import { emptyRegistry, activeNodeRecords, type AgentRegistry } from '../../core/cluster/access/register.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { backupApi } from '../../core/api/routes/backups.ts';
import { emptyHistory } from '../../core/data/snapshot/lineage.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { asking } from '../support/local/ask-agents.ts';
import { startLocalCluster, type LocalCluster, type LocalOptions } from '../support/local/local-cluster.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

jest.setTimeout(90_000);

const allowed = { KUBECTL_ETCD_AUTO_ENROLL: 'true', KUBECTL_ETCD_CLUSTER_NAME: 'local' };
/** Longer than an agent's round, which takes 1.25 s in tests. */
const roundMs = 1_500;

const stack = new AsyncDisposableStack();
afterAll(() => stack.disposeAsync());

async function start(options: Partial<LocalOptions>) {
  const directory = temporaryFolder();
  const etcdDirectory = await directoryOfEtcd();
  const cluster = stack.use(await startLocalCluster({ directory, etcdDirectory, members: 2, tls: true, ...options }));
  const connection = await connectByAccessFile(cluster.socketAccessFile, AbortSignal.timeout(10_000));
  const { ask } = asking(() => connection);
  const restart = async (node: string, environment: NodeJS.ProcessEnv) => {
    await cluster.killAgent(node);
    await cluster.restartAgent(node, environment);
  };
  return {
    cluster,
    ask,
    restart,
    stateOf: (node: string) => ask(node, accessApi.state.request()),
    tell: (node: string, part: Partial<AgentRegistry>) =>
      ask(node, accessApi.mergeRegister.request({ body: { ...emptyRegistry, ...part } })),
    replace: async (node: string, environment: NodeJS.ProcessEnv = allowed) => {
      await cluster.killAgent(node);
      rmSync(join(cluster.member(node).directory, 'state'), { recursive: true });
      await cluster.restartAgent(node, environment);
    },
  };
}

type Stage = Awaited<ReturnType<typeof start>>;

async function until(stage: Stage, node: string, isThere: (state: AccessState) => boolean): Promise<AccessState> {
  const endMs = Date.now() + 40_000;
  while (Date.now() < endMs) {
    const state = await stage.stateOf(node);
    if (isThere(state)) return state;
    await sleep(100);
  }
  throw new Error(readFileSync(join(stage.cluster.member(node).directory, 'agent.log'), 'utf8'));
}

function clientOf(cluster: LocalCluster): MemberClient {
  const { clientUrl: url, directory } = cluster.member('n1');
  const read = (name: string) => readFileSync(join(directory, 'pki', name));
  return new MemberClient({
    url,
    credentials: { ca: read('ca.crt'), certificate: read('peer.crt'), key: read('peer.key') },
  });
}

async function enrollmentKeys(client: MemberClient, revision = 0): Promise<Buffer[]> {
  const range = { from: Buffer.from('kubectl-etcd/'), end: Buffer.from('kubectl-etcd0') };
  return (await client.keys({ ...range, revision, limit: 10, values: true }, 5_000)).kvs;
}

let stage: Stage;
let client: MemberClient;
beforeAll(async () => {
  stage = await start({ etcdTls: true });
  client = stack.use(clientOf(stage.cluster));
}, 120_000);

test('a new node is enrolled only once the enrolled nodes allow it, and gets the schedules and the history', async () => {
  const schedules = [{ version: 1, name: 'main', removed: true }];
  await stage.tell('n1', { schedules });
  await stage.ask('n1', backupApi.mergeHistory.request({ body: { ...emptyHistory, writers: { abcdef012345: 7 } } }));
  await stage.replace('n2');
  while ((await enrollmentKeys(client)).length === 0) await sleep(100);
  await sleep(roundMs);
  expect((await stage.stateOf('n2')).authority).toBeUndefined();

  await stage.restart('n1', allowed);
  const state = await until(stage, 'n2', ({ listening }) => listening);
  expect(state.authority).toEqual((await stage.stateOf('n1')).authority);
  expect(state.register.schedules).toEqual(schedules);
  expect((await stage.ask('n2', backupApi.history.request())).history?.writers).toEqual({ abcdef012345: 7 });
});

test("the exchange leaves no keys behind, and etcd's history doesn't reveal the CA's key", async () => {
  while ((await enrollmentKeys(client)).length > 0) await sleep(100);
  const { key } = await stage.ask('n1', accessApi.getAuthority.request());
  const { header } = await client.status(5_000);
  const revisions = Array.from({ length: header.revision }, (_, index) => index + 1);
  const history = (await Promise.all(revisions.map((revision) => enrollmentKeys(client, revision)))).flat();
  const replies = history.map(String).filter((keyValue) => keyValue.includes('/replies/'));
  expect(replies).not.toEqual([]);
  for (const reply of replies) expect(reply).toContain('age-encryption.org/v1');
  expect(history.join()).not.toContain(key.split('\n')[1]);
});

test('forgets a replaced machine, but not a fenced one or one that Kubernetes still lists', async () => {
  for (const name of ['n1', 'listed']) await client.put(`/registry/minions/${name}`, 'a node', 5_000);
  // Without an address, their agents can't answer.
  const nodes = ['fenced', 'listed', 'replaced'].map((name) => ({ version: 1, name, addresses: [], port: 2378 }));
  const fences = [{ node: 'fenced', operation: 'r-1', at: new Date().toISOString(), by: 'anna' }];
  await stage.tell('n1', { nodes, fences });
  const { register } = await until(stage, 'n1', (state) =>
    state.register.nodes.some(({ removed }) => removed === true),
  );
  expect(activeNodeRecords(register).map(({ name }) => name)).toEqual(['fenced', 'listed', 'n1', 'n2']);
});

test("refuses a newcomer that knows etcd's address and CA, but has no certificate from it", async () => {
  const stranger = await start({ etcdTls: true, members: 1, tls: false });
  const [ours, theirs] = [stage.cluster.member('n1'), stranger.cluster.member('n1')];
  const description = join(theirs.directory, 'etcd.json');
  writeFileSync(description, readFileSync(description, 'utf8').replaceAll(theirs.clientUrl, ours.clientUrl));
  appendFileSync(join(theirs.directory, 'pki/ca.crt'), readFileSync(join(ours.directory, 'pki/ca.crt')));
  await stranger.restart('n1', allowed);
  const state = await until(stranger, 'n1', ({ problem }) => problem !== undefined);
  expect(state.problem).toMatchObject({ reason: 'etcd-silent' });
  expect(state.authority).toBeUndefined();
  expect(await enrollmentKeys(client)).toEqual([]);
});

testAll('refuses a newcomer with the name of a fenced node', async () => {
  await stage.replace('n2', {});
  await stage.tell('n1', { fences: [{ node: 'n2', operation: 'r-2', at: new Date().toISOString(), by: 'anna' }] });
  await stage.restart('n2', allowed);
  const state = await until(stage, 'n2', ({ problem }) => problem !== undefined);
  expect(state.problem).toMatchObject({
    why: 'operation r-2 left out a node named n2, whose etcd must stay stopped',
    next: 'enroll the agent yourself: kubectl etcd install',
  });
  expect(state.authority).toBeUndefined();
});

testAll('refuses everybody if etcd serves clients without a certificate', async () => {
  const open = await start({ etcdTls: false });
  await Promise.all([open.restart('n1', allowed), open.replace('n2')]);
  const state = await until(open, 'n2', ({ problem }) => problem !== undefined);
  expect(state.problem).toMatchObject({ reason: 'etcd-open-to-all' });
  expect(state.authority).toBeUndefined();
});
