/** Makes the samples of chains: full snapshots with small and merged increments. */
import { mkdirSync, readdirSync, renameSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Change, Moment } from './check-chains.ts';
import { consent } from './cluster.ts';
import { manifestsIn, replacedIn } from './manifests.ts';
import { secondPasses } from './make-backups.ts';
import { cluster, plugin } from './make-cluster.ts';
import { root, until } from './processes.ts';

const names = ['chain', 'sealed-chain'] as const;
const mergeEveryMs = 4 * 60_000;
const shortLived = '/registry/configmaps/shop/short-lived';

/**
 * Makes a plain and an encrypted chain. Each has a full snapshot, a merged increment, small ones, a later merged one
 * that replaces them, and another small one. `moments.json` records etcd's contents along the way, and
 * `changes.json` the history of one object. The schedules end up paused, so no agent extends or prunes the chains later.
 */
export async function increments(recipient: string): Promise<void> {
  const setBoth = async (...flags: readonly string[]) => {
    for (const name of names) await plugin(['schedule', 'set', name, ...flags]);
  };
  const changes: Change[] = [];
  const change = async (event: Change['event']) => {
    const metadata = { name: 'short-lived', namespace: 'shop' };
    const value = JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { event } });
    await cluster.etcdctl('n1', ...(event === 'deleted' ? ['del', shortLived] : ['put', shortLived, value]));
    changes.push({ event, revision: await revisionNow() });
  };

  for (const name of names) {
    const seal = name === 'chain' ? ['--compress', 'none', '--no-encryption'] : ['--encrypt-to', recipient];
    await plugin(['store', 'add', name, `node://${root}/${name}-store`, ...seal]);
    const keep = ['--keep-last', '2', '--jitter', '1s'];
    await plugin(['schedule', 'set', name, '--cron', '0 0 29 2 *', '--store', name, ...keep]);
    await plugin(['schedule', 'run', name]);
  }
  const moments = [await savedMoment()];

  await change('created');
  await setBoth('--increments', '10s');
  await savedMoment();
  const mergedMs = Date.now();
  await change('changed');
  moments.push(await savedMoment(), await momentWithinIncrement());

  // Pause until the next merge is due, so that the samples don't fill up with empty increments.
  await setBoth('--suspend');
  await change('deleted');
  await plugin(['put', '/plain/changed', 'first', ...consent]);
  await cluster.etcdctl('n1', 'put', '/plain/passing', 'für eine\nMinute');
  await until('the time to merge', () => Date.now() > mergedMs + mergeEveryMs, 2 * mergeEveryMs);
  await setBoth('--no-suspend');
  moments.push(await savedMoment());

  await plugin(['put', '/plain/changed', 'second', ...consent]);
  await plugin(['del', '/plain/passing', ...consent]);
  moments.push(await savedMoment());
  await setBoth('--suspend');

  for (const name of names) {
    if (replacedIn(`${name}-store`).length === 0) throw new Error(`no increment in ${name}-store was merged`);
  }
  writeFileSync(join(root, 'moments.json'), `${JSON.stringify(moments, null, 1)}\n`);
  writeFileSync(join(root, 'changes.json'), `${JSON.stringify(changes, null, 1)}\n`);
  // Collect the files in which `put` and `del` saved the old values.
  mkdirSync(join(root, 'old-values'));
  const kept = join(root, 'home/.kube/kubectl-etcd/kept');
  for (const path of readdirSync(kept, { recursive: true, encoding: 'utf8' })) {
    if (path.endsWith('.value')) renameSync(join(kept, path), join(root, 'old-values', basename(path)));
  }
}

/** Waits until both stores have a backup of the current revision. */
async function savedMoment(): Promise<Moment> {
  const now = await revisionNow();
  await until(
    `a backup of revision ${now}`,
    () => names.every((name) => manifestsIn(`${name}-store`).some(({ revision }) => revision === now)),
    150_000,
  );
  return await momentNow();
}

/** A state at which no backup ends, so only an increment's marks can find it. Call it right after a backup. */
async function momentWithinIncrement(): Promise<Moment> {
  await cluster.etcdctl('n1', 'put', '/plain/brief', 'between two backups');
  const revision = await revisionNow();
  await sleep(1_000);
  const moment = await momentNow();
  await sleep(2_000);
  await cluster.etcdctl('n1', 'del', '/plain/brief');
  await savedMoment();
  if (names.some((name) => manifestsIn(`${name}-store`).some((manifest) => manifest.revision === revision))) {
    throw new Error(`a backup ends at revision ${revision}; make the samples again, on a quiet machine`);
  }
  return moment;
}

async function momentNow(): Promise<Moment> {
  await secondPasses();
  return { time: new Date().toISOString().replace(/\.\d+/, ''), contents: await cluster.contents('n1') };
}

export async function revisionNow(): Promise<number> {
  const { header } = JSON.parse(await cluster.etcdctl('n1', 'get', '/plain/text', '-w', 'json')) as {
    header: { revision: number };
  };
  return header.revision;
}
