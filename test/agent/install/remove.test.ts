import { beforeEach, expect, test } from '@jest/globals';
import { existsSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { undeployedMarker } from '../../../agent/backup/records.ts';
import { readConfiguration } from '../../../agent/configuration.ts';
import { removeCachedState, removeEndedAgent, removeInstalledAgent } from '../../../agent/install/remove.ts';
import { installedAgentRoutes } from '../../../agent/install/routes.ts';
import { OperationStore } from '../../../agent/operation/store.ts';
import { backupRecordFiles } from '../../../core/backups/record-files.ts';
import { historyFile } from '../../../core/data/snapshot/lineage.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { checkout } from '../../lab/where.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let work: string;
beforeEach(() => void (work = temporaryFolder()));

const leftBy = {
  'a plain install deletes the state directory': [
    'program/current/node',
    'access/register.json',
    'agent.env',
    'installed',
  ],
  'backups have run deletes the state directory': ['backup/runs.jsonl', 'backup/mounted.json'],
  'a restore from a store deletes the state directory': ['fetched/'],
  'all operation records were deleted removes the state directory': ['operations/'],
};

test.each([
  ...Object.entries(leftBy).map(([what, files]) => [what, files, []] as const),
  [
    'an operation that kept data leaves only the operations directory',
    ['agent.env', 'operations/r-2222/plan.json'],
    ['operations'],
  ] as const,
  [
    "someone has stored backups beside the agent's records leaves their folder",
    ['backup/runs.jsonl', 'backup/prod-20261121T081500Z.db.json', 'backup/etcd/old.db'],
    ['backup'],
  ] as const,
])('uninstalling after %s', async (_what, files, kept) => {
  const stateDirectory = join(work, 'var/lib/kubectl-etcd');
  for (const file of files) {
    mkdirSync(dirname(join(stateDirectory, `${file}.`)), { recursive: true });
    if (!file.endsWith('/')) writeFileSync(join(stateDirectory, file), 'x');
  }
  const configuration = readConfiguration({
    NODE_NAME: 'cp1',
    KUBECTL_ETCD_HOST_ROOT: work,
    KUBECTL_ETCD_STATE: stateDirectory,
    KUBECTL_ETCD_SOCKET: join(work, 'run/agent.sock'),
  });
  expect(await removeInstalledAgent(configuration)).toEqual(kept);
  expect(existsSync(stateDirectory)).toBe(kept.length > 0);
  expect(files.filter((file) => existsSync(join(stateDirectory, file)))).toEqual(
    files.filter((file) => /\.db|plan/.test(file)),
  );
});

test('knows every record that the agent keeps in its backup folder', () => {
  const sources = globSync('agent/**/*.ts', { cwd: checkout }).map((file) =>
    readFileSync(join(checkout, file), 'utf8'),
  );
  const named = [...sources.join('').matchAll(/backupRecordsFolder, '(.+?)'/g)].map(([, name]) => name);
  expect(new Set([...named, basename(historyFile), undeployedMarker])).toEqual(new Set(backupRecordFiles));
});

test('an agent that ran in its pod loses its keys, although the node has no service', async () => {
  const stateDirectory = join(work, 'var/lib/kubectl-etcd');
  mkdirSync(join(stateDirectory, 'access'), { recursive: true });
  writeFileSync(join(stateDirectory, 'access/ca.key'), 'x');
  const configuration = readConfiguration({
    NODE_NAME: 'cp1',
    KUBECTL_ETCD_HOST_ROOT: work,
    KUBECTL_ETCD_STATE: stateDirectory,
    KUBECTL_ETCD_SOCKET: join(work, 'run/agent.sock'),
  });
  await removeEndedAgent(configuration, () => undefined);
  expect(existsSync(join(stateDirectory, 'access'))).toBe(false);
});

test('an agent is not removed while an operation needs it', async () => {
  putFile(join(work, 'state/access/ca.key'), 'x');
  const configuration = readConfiguration({
    KUBECTL_ETCD_HOST_ROOT: work,
    KUBECTL_ETCD_STATE: join(work, 'state'),
    KUBECTL_ETCD_SOCKET: join(work, 'run/agent.sock'),
  });
  await new OperationStore(configuration).begin(planOf('all: n1'));
  await expect(removeEndedAgent(configuration, () => undefined)).rejects.toThrow('is not finished');
  const [route] = installedAgentRoutes(configuration, { openOperation: () => Promise.resolve('r-2345') } as never);
  const request = { caller: { by: 'socket' }, query: new URLSearchParams() };
  await expect(route?.handle(request as never)).rejects.toMatchObject({ reason: 'operation-open' });
  expect(existsSync(join(work, 'state/access/ca.key'))).toBe(true);
});

test('a deleted deployment leaves the CA and the history of the backups, but no program', async () => {
  const stateDirectory = join(work, 'state');
  for (const name of ['access', 'backup', 'program', 'ca-bundles', 'tools']) {
    mkdirSync(join(stateDirectory, name), { recursive: true });
  }
  const configuration = readConfiguration({
    KUBECTL_ETCD_HOST_ROOT: work,
    KUBECTL_ETCD_STATE: stateDirectory,
    KUBECTL_ETCD_SOCKET: join(work, 'run/agent.sock'),
  });
  expect(await removeInstalledAgent(configuration, { keepKeys: true })).toEqual(['access', 'backup']);
});

test('removes a folder while the agent is still recording files in it', async () => {
  const folder = join(work, 'state/working');
  mkdirSync(folder, { recursive: true });
  const record = async () => {
    const endMs = performance.now() + 50;
    for (let index = 0; performance.now() < endMs; index += 1) {
      // Fails once the folder is gone.
      writeFileSync(join(folder, `${index}`), 'x');
      await nextTurn();
    }
  };
  await Promise.all([record().catch(() => undefined), removeCachedState(join(work, 'state'))]);
  expect(existsSync(folder)).toBe(false);
});

test.each([
  ['deletes a history that the agent wrote after its keys were removed', [historyFile], false],
  ['keeps the history if the keys were kept', [historyFile, 'access/register.json'], true],
])('the last clean-up %s', async (_, files, isKept) => {
  for (const file of files) putFile(join(work, 'state', file), '{}');
  await removeCachedState(join(work, 'state'));
  expect(existsSync(join(work, 'state', historyFile))).toBe(isKept);
});
