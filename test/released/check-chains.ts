/** Opens the sample chains: full snapshots with small and merged increments. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { contentsOf } from './compare.ts';
import { consent, copyPrivately, readJson } from './cluster.ts';
import type { Contents } from './cluster.ts';
import { replacedIn } from './manifests.ts';
import { root } from './processes.ts';
import { each } from './trial.ts';
import type { Trial } from './trial.ts';

const chains = ['./chain-store', './sealed-chain-store'] as const;

/** etcd's contents right after a backup was saved, or within an increment that has marks. */
export interface Moment {
  readonly time: string;
  readonly contents: Contents;
}

/** One version of the ConfigMap `short-lived`, which exists only in the increments. */
export interface Change {
  readonly event: 'created' | 'changed' | 'deleted';
  readonly revision: number;
}

/** Checks that `latest@TIME` gives etcd's contents at each recorded moment of each chain. */
export async function openChains(trial: Trial): Promise<void> {
  await each(
    chains.flatMap((store) => [
      ...moments().map((moment) => () => expectKeys(trial, `latest@${moment.time}`, store, moment)),
      () => expectKeys(trial, 'latest', withoutReplaced(store), lastTwoMoments()[1]),
      () => trial.json('snapshot list', [store], { said: `snapshot-list-${store.slice(2)}` }),
      async () =>
        trial.same(
          `snapshot verify latest in ${store}`,
          { sound: true },
          await trial.json('snapshot verify', ['latest', ...from(store)]),
        ),
    ]),
    (run) => run(),
  );
}

/**
 * Checks that `history` finds each change of an object. It reads only the increments whose index has the object's key,
 * so a misread index loses changes.
 */
export async function searchChains(trial: Trial): Promise<void> {
  const object = ['configmaps/short-lived', '-n', 'shop', '--since', '100y', '--no-log'];
  await each(chains, async (store) =>
    trial.same(
      `history in ${store}`,
      { versions: readJson('changes.json') as readonly Change[] },
      await trial.json('history', [...object, ...from(store)]),
    ),
  );
}

/** Restores to the middle of one chain, then to the end of the other chain. */
export async function restoreChains(trial: Trial): Promise<void> {
  const [middle, last] = lastTwoMoments();
  for (const [name, store, { contents }] of [
    [`latest@${middle.time}`, chains[0], middle],
    ['latest', chains[1], last],
  ] as const) {
    await trial.json('restore', [name, ...from(store), ...consent]);
    await trial.expectContents(`restore of ${name} in ${store}`, contents);
  }
}

export function lastTwoMoments(): readonly [Moment, Moment] {
  return moments().slice(-2) as [Moment, Moment];
}

function moments(): readonly Moment[] {
  return readJson('moments.json') as readonly Moment[];
}

async function expectKeys(trial: Trial, name: string, store: string, { contents }: Moment): Promise<void> {
  const listed = await trial.json('snapshot keys', [name, ...from(store), '--values']);
  if (listed !== undefined) trial.same(`the contents of ${name} in ${store}`, contents, contentsOf(listed), 'exactly');
}

/** Copies a store without the small increments that a merged one replaces, as pruning would leave it. */
function withoutReplaced(store: string): string {
  const pruned = `${store}-pruned`;
  copyPrivately(join(root, store), join(root, pruned));
  for (const { file } of replacedIn(pruned)) for (const path of [file, `${file}.json`]) rmSync(path);
  return pruned;
}

function from(store: string): string[] {
  return ['--store', store, ...(store.includes('sealed') ? ['--identity', 'key.txt'] : [])];
}
