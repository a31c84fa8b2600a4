import { execFileSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { backupRecordsFolder } from '../../../../agent/backup/records.ts';
import { toolsFolder } from '../../../../agent/etcd-tools/cache-tools.ts';
import {
  agentAccessStateFolder,
  commandSymlinkPath,
  environmentFile,
  installTimeFileName,
  programFolder,
  unitPath,
} from '../../../../agent/install/paths.ts';
import { etcdVersionFileName } from '../../../../agent/operation/tool-cache.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { ClusterNodeInfo } from '../../../../plugin/connect/agent/connection.ts';
import { manualRemovalCommands, removeInstalledAgents } from '../../../../plugin/deliver/pods/uninstall.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

let work: string;
beforeEach(() => void (work = temporaryFolder()));

const withPod = (name: string): ClusterNodeInfo => ({
  name,
  addresses: [],
  agent: { pod: `agent-${name}`, ready: true },
});
const withoutPod = (name: string): ClusterNodeInfo => ({ name, addresses: [] });

test.each<[string, ClusterNodeInfo[], string[]]>([
  [
    'reports a node without an agent pod as failed if other nodes have a pod',
    [withPod('cp1'), withoutPod('cp2')],
    ['cp1', 'cp2'],
  ],
  ['reports no failures if no node has an agent pod', [withoutPod('cp1'), withoutPod('cp2')], []],
])('removing the agents %s', async (_, nodes, named) => {
  const open = () => Promise.reject(new Failure({ reason: 'agent-gone', what: 'it is gone' }));
  const { failures } = await removeInstalledAgents(
    { route: 'sockets' as const, cluster: { name: 'c', uid: undefined }, nodes, open },
    AbortSignal.timeout(5_000),
  );
  expect([...failures.keys()]).toEqual(named);
});

test("the manual commands remove the agent but keep operations' data and people's backups", () => {
  const state = '/var/lib/kubectl-etcd';
  const folders = [programFolder, agentAccessStateFolder, toolsFolder].map((folder) => `${state}/${folder}/x`);
  const files = [
    environmentFile,
    installTimeFileName,
    etcdVersionFileName,
    ...['runs.jsonl', 'mine.db'].map((name) => `${backupRecordsFolder}/${name}`),
  ].map((file) => `${state}/${file}`);
  for (const path of [...folders, ...files, unitPath, commandSymlinkPath, `${state}/operations/r-2222/plan.json`]) {
    putFile(join(work, path), '');
  }
  const here = String(manualRemovalCommands)
    .replace(/^systemctl [^;]*;/, '')
    .replaceAll(/ \/(?=etc|var|usr)/g, ` ${work}/`);
  execFileSync('bash', ['-c', here]);
  const left = readdirSync(work, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  expect(left.map(({ name }) => name).sort()).toEqual(['mine.db', 'plan.json']);
});
