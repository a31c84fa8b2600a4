import { expect, test } from '@jest/globals';
import { RevisionLog } from '../../../../agent/backup/chain/revision-log.ts';
import type { RevisionSample } from '../../../../core/data/snapshot/increment/marks.ts';
import { backupAt } from '../../../support/suites/backup-chains.ts';

type Dependencies = ConstructorParameters<typeof RevisionLog>[0];

/**
 * The marks of the last three seconds, for an agent that has no samples of its own.
 * @param samplesUntil the other agent's samples, given the end of those seconds by its own clock.
 */
async function stepsFromPeer(aheadMs: number, samplesUntil: (endMs: number) => RevisionSample[]): Promise<string> {
  const endMs = Math.floor(Date.now() / 1000) * 1000;
  const ask = () => Promise.resolve({ nowMs: Date.now() + aheadMs, samples: samplesUntil(endMs + aheadMs) });
  const log = new RevisionLog({
    node: 'n1',
    installation: { nodes: () => ['n1', 'n2'], ask },
  } as unknown as Dependencies);
  const { manifest } = backupAt(0, { revision: 10, more: { time: new Date(endMs - 3_000).toISOString() } });
  return (await log.marksAfter(manifest, { revision: 20, timeMs: endMs }, [], new AbortController().signal)).steps;
}

const read = (atMs: number, revision: number) => ({ revision, currentMs: atMs, reachedMs: atMs + 1 });

test.each([0, 90_000, -3_600_000])(
  "converts the samples of an agent whose clock is %d ms ahead to this node's clock",
  async (aheadMs) => {
    const samples = (endMs: number) => [read(endMs - 2_250, 10), read(endMs - 1_750, 14), read(endMs - 250, 14)];
    expect(await stepsFromPeer(aheadMs, samples)).toBe(',,,4,,');
  },
);

test('ignores the last samples of a member that has not found a quorum since', async () => {
  const samples = (endMs: number) => [read(endMs - 2_250, 10), { revision: 14, reachedMs: endMs - 1_750 }];
  expect(await stepsFromPeer(0, samples)).toBe(',,,?,?,?');
});
