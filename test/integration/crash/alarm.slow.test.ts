/**
 * Fills a real etcd to its quota and repairs it, then restores a snapshot of the full database under the same quota.
 * The cluster must accept writes after both.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { Scene } from './scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';

let scene: Scene;

beforeAll(async () => {
  scene = await Scene.open({ quotaBytes: 8 * 1024 ** 2 });
}, 60_000);
afterAll(() => scene.close());

const etcdctl = (...argv: string[]) => scene.etcdctl('n1', ...argv);
const alarms = () => etcdctl('alarm', 'list').match(/NOSPACE/g) ?? [];

test('clears a NOSPACE alarm on all members, both with defrag and when restoring a snapshot that has the alarm', async () => {
  // Overwrite one key repeatedly, because history is what usually fills a database.
  for (let write = 0; alarms().length === 0; write += 1) {
    if (write === 300) throw new Error('the quota is not reached');
    try {
      etcdctl('put', '/kept', `${write} ${'x'.repeat(100_000)}`);
    } catch {
      // etcd rejects the write once the quota is reached.
    }
  }
  expect(() => etcdctl('put', '/refused', 'x')).toThrow();
  expect(await scene.plugin('snapshot', 'save', 'full.db')).toMatchObject({ code: 0 });

  expect((await scene.plugin('doctor')).stdout).toMatch(/alarm NOSPACE[^]*kubectl etcd defrag/);
  expect(await scene.plugin('alarm', 'list')).toMatchObject({
    code: 3,
    stdout: expect.stringMatching(
      /NOSPACE +the database has reached its quota[^]*Next: kubectl etcd defrag/,
    ) as unknown,
  });
  expect(await scene.plugin('alarm', 'disarm')).toMatchObject({ code: 5 });
  expect(alarms()).not.toEqual([]);
  const cured = await scene.plugin('defrag', '--yes', '--cluster-name', 'local', '-o', 'json');
  expectCode(cured, 0);
  const { defragmented } = JSON.parse(cured.stdout) as { defragmented: { beforeBytes: number; afterBytes: number }[] };
  expect(defragmented).toHaveLength(3);
  for (const { beforeBytes, afterBytes } of defragmented) expect(afterBytes).toBeLessThan(beforeBytes / 4);
  expect(alarms()).toEqual([]);
  etcdctl('put', '/taken', 'x');
  expect(await scene.plugin('defrag')).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/^Nothing to do/) as unknown,
  });

  expect(await scene.plugin('alarm', 'disarm')).toMatchObject({ code: 0, stdout: 'local: no alarms\n' });
  // There is no API server here to compact the history.
  expect(await scene.plugin('compact')).toMatchObject({ code: 2 });
  const compact = ['compact', '--revision', 'latest', '--yes', '--cluster-name', 'local'];
  const { header } = JSON.parse(etcdctl('put', '/taken', 'y', '-w', 'json')) as { header: { revision: number } };
  const readOldValue = () => etcdctl('get', '/taken', `--rev=${header.revision - 1}`, '--print-value-only');
  expect(readOldValue()).toBe('x\n');
  expect((await scene.plugin(...compact)).stdout).toMatch(/^Removed the history of local up to revision \d+/);
  expect(readOldValue).toThrow('Command failed');
  expect((await scene.plugin(...compact)).stdout).toMatch(/^Nothing to do/);

  const dry = await scene.plugin('restore', 'full.db', '--dry-run');
  expect(dry.stdout).toContain('The snapshot has alarm NOSPACE: defragmenting the members clears it.');
  const ran = await scene.plugin('restore', 'full.db', '--yes', '--cluster-name', 'local', '-o', 'json');
  expect(JSON.parse(expectCode(ran, 0).stdout)).toMatchObject({ outcome: 'done', warnings: [] });
  expect(alarms()).toEqual([]);
  for (let write = 0; write < 10; write += 1) etcdctl('put', `/more/${write}`, 'x'.repeat(100_000));
  expect(alarms()).toEqual([]);
  expect(await scene.plugin('status')).toMatchObject({ code: 0 });
}, 180_000);
