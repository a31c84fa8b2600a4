/** `recover --method restore --dry-run` describes the recovery and saves nothing. */
import { expect, test } from '@jest/globals';
import { exitCode } from '../../../../core/base/errors/failure.ts';
import type { ClusterConnection } from '../../../../plugin/connect/agent/connection.ts';
import { defineRepair } from '../../../../plugin/operation/propose.ts';
import { runRepair } from '../../../../plugin/operation/run-repair.ts';
import { draftRecoveryByRestore } from '../../../../plugin/repairs/recover/recover.ts';
import { checkRecoverable } from '../../../../plugin/repairs/recover/refusals.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { known, leftOver, unread, wiped } from '../../repairs/recover/facts.ts';
import { prod } from '../../repairs/restore/facts.ts';
import { openScreen } from '../../report/screen.ts';

/** Fails any attempt to contact an agent. */
const connection: ClusterConnection = {
  route: 'sockets',
  cluster: prod,
  nodes: [],
  open: () => Promise.reject(new Error('an agent was asked')),
};

async function dry(format: 'table' | 'json'): Promise<string> {
  const { terminal, written } = openScreen();
  const nodeStates = [leftOver('cp1', '5000/7.5003'), wiped('cp2'), unread('cp3', 'wal-damaged')];
  const recovery = checkRecoverable(
    { from: undefined, dead: [] },
    clusterWith({ nodes: known, nodeStates, unreachableNodes: new Map() }),
  );
  const context = {
    terminal,
    environment: {},
    signal: new AbortController().signal,
    run: () => Promise.reject(new Error('not asked for')),
  };
  const flags = { dryRun: true, ...(format === 'json' && { output: format }) };
  const input = { flags, context, open: () => Promise.resolve(connection) };
  expect(await runRepair(defineRepair(draftRecoveryByRestore), { recovery, dead: [] }, input)).toBe(exitCode.done);
  await terminal.flush();
  return written.stdout;
}

test('shows the method, the compared members and the planned steps', async () => {
  expect(await dry('table')).toMatch(
    new RegExp(
      [
        'with a restore \\(--method restore\\)',
        '[\\s\\S]*cp1 \\* +5000 +5003 of term 7 +2000 +from its disk',
        '[\\s\\S]*would save the data of cp1 \\(revision 2000;[^)]*\\) to \\S+prod-eu1-recover-\\S+\\.db, then restore it to cp1, cp2, cp3',
        '[\\s\\S]*warning: could not read the data on cp3',
      ].join(''),
    ),
  );
});

test('prints the same plan as JSON', async () => {
  expect(JSON.parse(await dry('json'))).toMatchObject({
    kind: 'recover',
    method: 'restore',
    why: null,
    survivor: 'cp1',
    candidates: [{ node: 'cp1', committed: 5000, revision: 2000, read: 'disk' }],
    nodes: ['cp1', 'cp2', 'cp3'],
  });
});
