/** Accesses a node's directory through the agent's real routes, in this process and on a real disk. */
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { duplexPair } from 'node:stream';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, jest, test } from '@jest/globals';
import type * as v from 'valibot';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { createInstallationClient } from '../../../agent/access/installation.ts';
import { PeerAgentClient } from '../../../agent/access/peers.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { BackupService } from '../../../agent/backup/backup-service.ts';
import { DrillService } from '../../../agent/backup/drill/drill-service.ts';
import { backupRoutes } from '../../../agent/backup/routes.ts';
import { runBackup } from '../../../agent/backup/run-backup.ts';
import { readConfiguration } from '../../../agent/configuration.ts';
import { NodeOperationService } from '../../../agent/operation/operations.ts';
import { createLocalEtcdAccessor } from '../../../agent/setups/local-etcd.ts';
import { createAgentServer } from '../../../agent/http/server.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import type { AgentRequest } from '../../../core/api/routes/endpoint.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { askAnyAgent } from '../../../plugin/connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { AgentProxiedStore } from '../../../plugin/stores/through-agent.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const node = 'cp1';

function startAgent(stateDirectory: string): { backups: BackupService; connection: ClusterConnection } {
  const configuration = readConfiguration({ NODE_NAME: node, KUBECTL_ETCD_STATE: stateDirectory });
  const access = new AgentIdentity({ node, store: new AccessStateStore(stateDirectory) });
  const peers = new PeerAgentClient({ node, register: () => access.register, credentials: () => access.credentials() });
  const installation = createInstallationClient({ access, peers });
  const etcd = createLocalEtcdAccessor(configuration);
  const log = () => undefined;
  const nobody = () => {
    throw new Error('there is no other node');
  };
  const fences = {
    isEnrolled: () => false,
    all: () => [],
    ownFences: () => [],
    put: nobody,
    disown: nobody,
    onEnrollment: () => undefined,
    onChange: () => undefined,
  };
  const operations = new NodeOperationService({
    configuration,
    etcd,
    fences,
    log,
    requestPeer: nobody,
    recordCluster: nobody,
  });
  const backups = new BackupService({ ...configuration, etcd, operations, installation, log });
  const server = createAgentServer(backupRoutes(backups), node);
  const connection: ClusterConnection = {
    route: 'sockets',
    cluster: { name: 'prod', uid: undefined },
    nodes: [{ name: node, addresses: [], agent: { pod: 'agent-1', ready: true } }],
    open: () => {
      const [here, there] = duplexPair();
      server.emit('connection', there);
      return Promise.resolve(here);
    },
  };
  return { backups, connection };
}

test('deletes more snapshots than an agent accepts in one request', async () => {
  const work = temporaryFolder();
  const directory = join(work, 'backups');
  mkdirSync(directory);
  const names = Array.from({ length: 1050 }, (_, at) => `prod-${at}.db`);
  for (const name of [...names, 'stays.db']) {
    for (const file of [name, `${name}.json`]) writeFileSync(join(directory, file), '{}');
  }
  const { connection } = startAgent(join(work, 'state'));
  const [agent] = connection.nodes;
  if (agent === undefined) throw new Error('no agent');
  const url = `node://${directory}`;
  const store = new AgentProxiedStore({ connection, agent, url, reference: { definition: { url } }, locality: 'node' });
  expect(await store.delete(names, AbortSignal.timeout(60_000))).toEqual(names);
  expect(readdirSync(directory)).toEqual(['stays.db', 'stays.db.json']);
}, 120_000);

describe('the agent leaves the store as it is', () => {
  const files = ['a.db', 'a.db.json'];
  let work: string;
  let agent: ReturnType<typeof startAgent>;
  let store: { definition: { url: string } };
  beforeEach(() => {
    work = temporaryFolder();
    mkdirSync(join(work, 'backups'));
    for (const file of files) writeFileSync(join(work, 'backups', file), '{}');
    store = { definition: { url: `node://${work}/backups` } };
    agent = startAgent(join(work, 'state'));
  });
  afterEach(() => {
    const remaining = readdirSync(join(work, 'backups'));
    expect(remaining).toEqual(files);
  });
  const signal = new AbortController().signal;
  const ask = (request: AgentRequest<v.GenericSchema>) => askAnyAgent(agent.connection, request, signal);
  const remove = (name: string) => ask(storeApi.deleteSnapshots.request({ body: { store, names: [name] } }));
  const cluster = { name: 'prod', uid: 'uid-1' };

  test('if asked to delete a snapshot that is being read', async () => {
    await using opened = await agent.backups.stores.open(store, signal);
    using _reading = agent.backups.stores.hold(opened.store.url, 'a.db');
    await expect(remove('a.db')).rejects.toMatchObject({ reason: 'snapshot-in-use' });
  });

  test("if asked to delete a snapshot that doesn't exist", async () => {
    await expect(remove('b.db')).rejects.toMatchObject({ reason: 'store-file-missing' });
  });

  test('if asked to prune while a restore is open', async () => {
    jest.spyOn(agent.backups, 'findOpenRestore').mockResolvedValue('r-2345');
    const prune = storeApi.prune.request({ body: { store, rules: { last: 1 }, dryRun: false } });
    await expect(ask(prune)).rejects.toMatchObject({ reason: 'operation-open' });
  });

  test("if a schedule would back up another cluster's data", async () => {
    jest.spyOn(agent.backups, 'member').mockResolvedValue({ clusterUid: 'uid-2' } as never);
    const schedule = { name: 'main', tick: new Date().toISOString() };
    expect(await runBackup(agent.backups, { store, cluster, schedule }, signal, () => undefined)).toMatchObject({
      failure: { reason: 'backup-of-other-cluster' },
    });
  });

  test.each([
    ['the agent stops, and records no failure', undefined, []],
    ['its time is up, and records why', new Failure({ reason: 'backup-too-slow', what: '' }), ['backup-too-slow']],
  ])('if a scheduled run ends because %s', async (_, reason, expected) => {
    const { backups } = agent;
    const aborted = AbortSignal.abort(reason);
    const waitForAbort = () => sleep(1_000, undefined as never, { signal: aborted });
    jest.spyOn(backups, 'member').mockImplementation(waitForAbort);
    jest.spyOn(backups, 'whyBlocked').mockImplementation(waitForAbort);
    const schedule = { name: 'main', tick: new Date().toISOString() };
    await runBackup(backups, { store, cluster, schedule }, aborted, () => undefined);
    const drills = new DrillService(backups, backups.dependencies.operations.root);
    await drills.drillStored({ store, snapshot: 'a.db', schedule }, aborted, () => undefined);
    const recorded = backups.records.all.map(({ failure }) => failure?.reason);
    expect(recorded).toEqual([...expected, ...expected]);
  });

  test.each([
    ['not valid yet', 30],
    ['no longer valid', -200 * 365],
  ])("if a backup couldn't be signed, because the CA is %s", async (_, daysBehind) => {
    const { certificate } = createCertificateAuthority({ clusterName: 'prod', nowMs: Date.now() });
    jest
      .spyOn(agent.backups.dependencies.installation, 'credentials')
      .mockReturnValue({ authority: certificate } as never);
    jest.useFakeTimers({
      now: Date.now() - daysBehind * 86_400_000,
      advanceTimers: true,
      doNotFake: ['nextTick', 'setImmediate'],
    });
    const record = await runBackup(agent.backups, { store, cluster }, signal, () => undefined).finally(() =>
      jest.useRealTimers(),
    );
    expect(record).toMatchObject({ failure: { reason: 'cannot-sign-now' } });
  });

  test("if a backup would include the cluster's private keys without encryption", async () => {
    expect(await runBackup(agent.backups, { store, cluster, withPki: true }, signal, () => undefined)).toMatchObject({
      failure: { reason: 'pki-needs-encryption' },
    });
  });
});
