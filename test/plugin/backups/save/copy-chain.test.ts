import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { fileExistsRefusal } from '../../../../core/backups/store/store-failure.ts';
import { maxParallelFetches } from '../../../../core/backups/unpack/join-links.ts';
import { copyChain, explainLeftovers } from '../../../../plugin/backups/save/copy-chain.ts';
import { DirectStore } from '../../../../plugin/stores/store-connections.ts';
import { MemoryStore } from '../../../support/suites/memory-store.ts';

test('copies several backups at a time, completes them in order, and stops at the first failure', async () => {
  const link = fc.record({ turns: fc.nat(4), fails: fc.nat(20).map((number) => number === 7) });
  await fc.assert(
    fc.asyncProperty(fc.array(link, { minLength: 1, maxLength: 25, size: 'max' }), async (links) => {
      const completed: number[] = [];
      let [running, mostRunning] = [0, 0];
      const outcome = await copyChain(links, {
        onTurn: (index) => expect(completed).toHaveLength(index),
        copy: async ({ turns, fails }, { index, wait }) => {
          mostRunning = Math.max(mostRunning, (running += 1));
          try {
            for (let turn = 0; turn <= turns; turn += 1) await nextTurn();
            if (fails) throw new Error(`backup ${index}`);
            await wait();
            completed.push(index);
            return index;
          } finally {
            running -= 1;
          }
        },
      }).catch(String);
      const failed = links.findIndex(({ fails }) => fails);
      expect(completed).toEqual([...links.keys()].slice(0, failed < 0 ? undefined : failed));
      expect(outcome).toEqual(failed < 0 ? completed : `Error: backup ${failed}`);
      expect([running, mostRunning]).toEqual([0, Math.min(links.length, maxParallelFetches)]);
    }),
    { seed: 1, numRuns: 50 },
  );
});

test('names all files that a killed copy has left, and no others', async () => {
  const { signal } = new AbortController();
  const store = new MemoryStore();
  const [first = '', second = '', other = ''] = [1, 2, 3].map((day) => `prod-2026110${day}T080000Z.inc`);
  for (const name of [first, second, other]) await store.write(name, ReadableStream.from([]), {}, signal);
  const options = { target: new DirectStore(store), title: 'offsite', signal };
  const error = fileExistsRefusal(store.url, first);
  expect(await explainLeftovers(error, { ...options, names: [first, second] })).toMatchObject({
    next: expect.stringContaining(`kubectl etcd snapshot delete offsite ${first} ${second};`),
  });
  const onNode = Object.assign(new DirectStore(store), { node: 'cp1' as never });
  expect(await explainLeftovers(error, { ...options, target: onNode, names: [first] })).toMatchObject({
    next: expect.stringContaining(`from that folder on cp1: ${first};`),
  });
  expect(await explainLeftovers(error, { ...options, names: [] })).toBe(error);
});
