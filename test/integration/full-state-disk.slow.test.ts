/** An agent whose state directory is on a full disk goes on with its backups, and knows them again after a restart. */
import { execFileSync } from 'node:child_process';
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, jest, test } from '@jest/globals';
import { parseManifest } from '../../core/data/snapshot/manifest.ts';
import { base64, callEtcd } from '../support/local/call-etcd.ts';
import { done } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { until } from '../support/local/until.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

jest.setTimeout(180_000);

let cluster: LocalCluster;
let work: string;
let mountPoint: string | undefined;
const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });

afterAll(() => {
  if (mountPoint !== undefined) execFileSync('umount', ['--lazy', mountPoint]);
});
useLocalCluster({ members: 1, tls: true }, (ready) => ({ cluster, work } = ready));

function incrementTicksSince(sinceMs: number): number[] {
  return readdirSync(join(work, 'store'))
    .filter((file) => /\.inc\b.*\.json$/.test(file))
    .map((file) => parseManifest(readFileSync(join(work, 'store', file), 'utf8'), file))
    .map(({ schedule }) => Date.parse(schedule?.tick ?? ''))
    .filter((tickMs) => tickMs > sinceMs);
}

async function problemKinds(): Promise<string[]> {
  const { stdout } = await plugin('schedule', 'status', '-o', 'json');
  return (JSON.parse(stdout) as { problems: { kind: string }[] }).problems.map(({ kind }) => kind);
}

test("a full state disk is named, doesn't slow the increments, and raises no question", async () => {
  const state = join(cluster.member('n1').directory, 'state');
  await cluster.killAgent('n1');
  cpSync(state, join(work, 'state'), { recursive: true });
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4m,mode=700', 'tmpfs', state]);
  mountPoint = state;
  execFileSync('cp', ['-a', `${work}/state/.`, state]);
  await cluster.restartAgent('n1');
  const write = async () =>
    (await callEtcd<{ header: { revision: string } }>(cluster.member('n1'), 'kv/put', { key: base64('key') })).header;
  await write();
  done(await plugin('store', 'add', 'disk', `node://${work}/store`, '--no-encryption'));
  done(await plugin('schedule', 'set', 'main', '--cron', '0 0 29 2 *', '--increments', '10s'));
  done(await plugin('schedule', 'run', 'main'));

  expect(() => writeFileSync(join(state, 'filler'), Buffer.alloc(4 << 20))).toThrow(/ENOSPC/);
  const fullSinceMs = Date.now();
  await until(() => incrementTicksSince(fullSinceMs).length >= 3, { timeoutMs: 45_000, why: () => 'no increments' });
  const [first = 0, ...later] = incrementTicksSince(fullSinceMs);
  expect(later.slice(0, 2)).toEqual([first + 10_000, first + 20_000]);
  expect(done(await plugin('schedule', 'status')).stdout).toMatch(/cannot save the history[^]*no space left/i);
  expect((await plugin('schedule', 'run', 'main')).stdout).toMatch(/^Saved /);

  // After a compaction, etcd's data can no longer show that those backups are ours.
  await cluster.killAgent('n1');
  await write();
  await callEtcd(cluster.member('n1'), 'kv/compaction', { revision: (await write()).revision, physical: true });
  await cluster.restartAgent('n1');
  expect(await problemKinds()).toContain('work-held-back');
  expect((await problemKinds()).filter((kind) => /set-back|other-writer/.test(kind))).toEqual([]);
});
