import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { ReachedPeers } from '../../../agent/access/reached-peers.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const directory = temporaryFolder();
const peer = { name: 'cp2', port: 2378 };

async function startAgent(): Promise<ReachedPeers> {
  const reached = new ReachedPeers(new AccessStateStore(directory));
  await reached.load();
  return reached;
}

test.each<[string, boolean[], boolean]>([
  ['is off', [false, false, false], true],
  ['shuts down its agent before its etcd', [true, false, true], true],
  ['runs etcd behind a closed port', [true, true], false],
])('after a restart, an agent knows whether a fence reaches a node that %s', async (_, etcdStates, isReached) => {
  const reached = await startAgent();
  await reached.onReached(peer);
  for (const [hour, isEtcdUp] of etcdStates.entries()) await reached.onUnreached(peer, isEtcdUp, hour * 3_600_000);
  expect((await startAgent()).has(peer)).toBe(isReached);
});

test('a damaged file, or another port, means that the node was not reached', async () => {
  writeFileSync(join(directory, 'reached.json'), '[{"na');
  const reached = await startAgent();
  expect(reached.has(peer)).toBe(false);
  await reached.onReached(peer);
  expect(reached.has({ ...peer, port: 4001 })).toBe(false);
});
