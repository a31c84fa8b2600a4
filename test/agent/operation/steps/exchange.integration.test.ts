/**
 * Interrupts the commit of a restore at every call that changes the disk. No file may be lost, and old and new files
 * must never mix.
 */
import { afterAll, beforeEach, describe, expect, jest, test } from '@jest/globals';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import fc from 'fast-check';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { operationDataPaths, type StepContext } from '../../../../agent/operation/steps/step.ts';
import type { DataDirectories } from '../../../../core/cluster/operation/locations.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { Killed, stoppable } from './stoppable-files.ts';
import { testAll } from '../../../support/local/tier.ts';

// These tests try every pair of interruptions, which takes thousands of file operations.
jest.setTimeout(180_000);

const stop = stoppable();
const { swapDataDirStep } = await import('../../../../agent/operation/steps/exchange.ts');

/** Use a RAM disk: the tests make thousands of fsync calls. */
const folder = mkdtempSync(existsSync('/dev/shm') ? '/dev/shm/exchange-' : '/tmp/exchange-');
afterAll(() => rmSync(folder, { recursive: true, force: true }));

/** The files on a node. Each file's content is "old" or "new" plus its name, so it can be recognized after a move. */
interface Node {
  /** Where the WAL is: inside `member`, in its own directory, or on a mount point that also holds our directory. */
  readonly log: 'inside' | 'own' | 'mount';
  /** The numbers of the old WAL files; undefined if there is no member. */
  readonly old: readonly number[] | undefined;
  readonly built: readonly number[];
}

const nodes: Readonly<Record<string, Node>> = {
  'the default layout': { log: 'inside', old: [0], built: [0] },
  'no member directory': { log: 'inside', old: undefined, built: [0] },
  'a separate WAL directory': { log: 'own', old: [0, 1], built: [0] },
  'a separate WAL directory whose oldest files were purged': { log: 'own', old: [7, 8, 9], built: [0] },
  'a separate WAL directory and no member directory': { log: 'own', old: undefined, built: [0] },
  'a WAL directory that is a mount point': { log: 'mount', old: [0, 1, 2], built: [0, 1] },
  'a WAL mount point and no member directory': { log: 'mount', old: undefined, built: [0] },
};

let count = 0;
let root = '';
let places: DataDirectories;

function walName(number: number): string {
  return `${String(number).padStart(16, '0')}-${String(number * 100).padStart(16, '0')}.wal`;
}

const put = (path: string, text: string) => putFile(join(root, path), text);

/** Creates a node whose new data has been built. */
function setUp({ log, old, built }: Node): void {
  root = join(folder, String((count += 1)));
  const walDir = log === 'inside' ? undefined : '/wal';
  const besideWal = log === 'own' ? '/wal-kubectl-etcd/r-2345' : '/wal/.kubectl-etcd/r-2345';
  places = {
    dataDir: '/etcd',
    besideData: '/etcd-kubectl-etcd/r-2345',
    ...(walDir === undefined ? {} : { walDir, besideWal }),
  };
  mkdirSync(join(root, 'etcd'), { recursive: true });
  // Unrelated files, which must not be moved.
  put('/etcd/notes', 'foreign notes');
  put('/proc/locks', '');
  if (walDir !== undefined) put('/wal/lost+found/1', 'foreign 1');
  const logOf = (inside: string, beside: string) => (log === 'inside' ? inside : beside);
  if (old !== undefined) {
    put('/etcd/member/snap/db', 'old db');
    for (const each of old) put(`${logOf('/etcd/member/wal', '/wal')}/${walName(each)}`, `old ${walName(each)}`);
    put(`${logOf('/etcd/member/wal', '/wal')}/0.tmp`, 'old 0.tmp');
  }
  const beside = operationDataPaths(places);
  const data = `${beside.built}/member`;
  put(`${data}/snap/db`, 'new db');
  for (const each of built) {
    put(`${logOf(`${data}/wal`, beside.builtWal ?? '')}/${walName(each)}`, `new ${walName(each)}`);
  }
}

/** Every file with its content. Ignores empty directories. */
function files(at = ''): Map<string, string> {
  const found = new Map<string, string>();
  for (const entry of readdirSync(join(root, at), { withFileTypes: true })) {
    if (entry.isDirectory()) for (const [path, text] of files(join(at, entry.name))) found.set(path, text);
    else found.set(join(at, entry.name), readFileSync(join(root, at, entry.name), 'utf8'));
  }
  return found;
}

/** The contents of all files, wherever they are. */
function texts(): string[] {
  return [...files().values()].sort();
}

/** Whether the files that etcd would see are `old` or `new`. They must never be both. */
function owners(under: RegExp): string[] {
  const found = [...files()].flatMap(([path, text]) => (under.test(path) ? [text.split(' ')[0] ?? ''] : []));
  return [...new Set(found)].filter((owner) => owner !== 'foreign');
}

const inData = /^etcd\/member\//;
const inLog = /^wal\/[^/.][^/]*$/;

function context(): StepContext {
  return { node: 'cp1', root: new HostFilesystem(root), stateDirectory: root } as StepContext;
}

/** @returns whether the step finished. */
async function run(way: 'apply' | 'undo', after: number): Promise<boolean> {
  stop.after = after;
  stop.done = [];
  try {
    await swapDataDirStep[way]({ kind: 'exchange', places, hadMember: true }, context());
    return true;
  } catch (error) {
    if (error instanceof Killed) return false;
    throw error;
  } finally {
    stop.after = Infinity;
  }
}

function soundAt(everything: readonly string[]): void {
  expect(texts()).toEqual(everything);
  expect(owners(inData).length).toBeLessThanOrEqual(1);
  expect(owners(inLog).length).toBeLessThanOrEqual(1);
}

function newIsIn({ log }: Node): void {
  expect(owners(inData)).toEqual(['new']);
  if (log !== 'inside') expect(owners(inLog)).toEqual(['new']);
  expect([...files().keys()].filter((path) => path.includes('/kubectl-etcd-new'))).toEqual([]);
}

/** Asserts that exactly the original files are back under their original names. */
function oldIsIn(before: ReadonlyMap<string, string>): void {
  const own = (all: ReadonlyMap<string, string>) =>
    [...all].filter(([path]) => !path.includes('kubectl-etcd')).sort(([one], [other]) => (one < other ? -1 : 1));
  expect(own(files())).toEqual(own(before));
}

beforeEach(() => {
  stop.after = Infinity;
});

describe.each(Object.entries(nodes))('swapping old and new data on a node with %s:', (_name, node) => {
  test('apply and undo are idempotent', async () => {
    setUp(node);
    const before = files();
    const everything = texts();
    for (let round = 0; round < 2; round += 1) {
      expect(await run('apply', Infinity)).toBe(true);
      newIsIn(node);
      soundAt(everything);
    }
    for (let round = 0; round < 2; round += 1) {
      expect(await run('undo', Infinity)).toBe(true);
      oldIsIn(before);
      soundAt(everything);
    }
  });

  test('an undo before apply changes nothing, and apply still works', async () => {
    setUp(node);
    const before = files();
    await run('undo', Infinity);
    expect(files()).toEqual(before);
    await run('apply', Infinity);
    newIsIn(node);
  });

  test('can be finished or undone after an interruption at any point', async () => {
    for (let after = 0, ended = false; !ended; after += 1) {
      for (const next of ['apply', 'undo'] as const) {
        setUp(node);
        const before = files();
        const everything = texts();
        ended = await run('apply', after);
        soundAt(everything);
        expect(await run(next, Infinity)).toBe(true);
        soundAt(everything);
        if (next === 'apply') newIsIn(node);
        else oldIsIn(before);
      }
    }
    expect(stop.done.length).toBeGreaterThanOrEqual(1);
  });

  // The number of pairs grows quickly with the number of files. The property below samples the other layouts.
  const testPairs = node === nodes['the default layout'] ? test : testAll;
  testPairs('can be undone when both apply and undo are interrupted at any point', async () => {
    for (let after = 0, ended = false; !ended; after += 1) {
      for (let undoneAfter = 0, undone = false; !undone; undoneAfter += 1) {
        setUp(node);
        const before = files();
        const everything = texts();
        ended = await run('apply', after);
        undone = await run('undo', undoneAfter);
        soundAt(everything);
        expect(await run('undo', Infinity)).toBe(true);
        oldIsIn(before);
        soundAt(everything);
      }
    }
  });

  test('refuses to apply once the undo has begun', async () => {
    for (let undoneAfter = 1, undone = false; !undone; undoneAfter += 1) {
      setUp(node);
      const before = files();
      await run('apply', Infinity);
      undone = await run('undo', undoneAfter);
      await expect(run('apply', Infinity)).rejects.toMatchObject({ reason: 'being-rolled-back' });
      await run('undo', Infinity);
      oldIsIn(before);
    }
  });

  test("doesn't start if the new data directory is gone", async () => {
    setUp(node);
    rmSync(join(root, operationDataPaths(places).built), { recursive: true });
    const before = files();
    await expect(run('apply', Infinity)).rejects.toMatchObject({ reason: 'data-lost' });
    expect(files()).toEqual(before);
    await run('undo', Infinity);
    expect(files()).toEqual(before);
  });
});

const anyNode: fc.Arbitrary<Node> = fc.record({
  log: fc.constantFrom('inside' as const, 'own' as const, 'mount' as const),
  old: fc.option(fc.uniqueArray(fc.nat(9), { maxLength: 4 }), { nil: undefined }),
  built: fc.uniqueArray(fc.nat(9), { minLength: 1, maxLength: 3 }),
});

test('survives any number of interruptions during apply and undo', async () => {
  await fc.assert(
    fc.asyncProperty(
      anyNode,
      fc.array(fc.nat(14), { maxLength: 4 }),
      fc.array(fc.nat(14), { maxLength: 4 }),
      fc.boolean(),
      async (node, stopsThere, stopsBack, wholly) => {
        setUp(node);
        const before = files();
        const everything = texts();
        for (const after of stopsThere) {
          await run('apply', after);
          soundAt(everything);
        }
        if (wholly) {
          await run('apply', Infinity);
          newIsIn(node);
        }
        for (const after of stopsBack) {
          await run('undo', after);
          soundAt(everything);
        }
        await run('undo', Infinity);
        oldIsIn(before);
        soundAt(everything);
        rmSync(root, { recursive: true });
      },
    ),
    { numRuns: 100 },
  );
});

test('refuses to put the new database next to the old WAL if the new WAL is gone', async () => {
  setUp({ log: 'own', old: [0], built: [0] });
  rmSync(join(root, 'wal-kubectl-etcd'), { recursive: true });
  const before = files();
  await expect(run('apply', Infinity)).rejects.toMatchObject({ reason: 'data-lost' });
  expect(files()).toEqual(before);
});

test("doesn't treat an unreadable WAL directory as empty", async () => {
  setUp({ log: 'own', old: [0], built: [0] });
  cpSync(join(root, 'wal'), join(root, 'elsewhere'), { recursive: true });
  rmSync(join(root, 'wal'), { recursive: true });
  writeFileSync(join(root, 'wal'), 'not a folder');
  const everything = texts();
  await expect(run('apply', Infinity)).rejects.toThrow('ENOTDIR');
  expect(texts()).toEqual(everything);
});

test("doesn't overwrite the data of an etcd that was started by hand halfway through", async () => {
  setUp({ log: 'inside', old: [0], built: [0] });
  for (let after = 0; !existsSync(join(root, places.besideData, 'old/member')); after += 1) await run('apply', after);
  put('/etcd/member/snap/db', 'another db');
  const everything = texts();
  await expect(run('apply', Infinity)).rejects.toMatchObject({ reason: 'data-came-back' });
  await expect(run('undo', Infinity)).rejects.toMatchObject({ reason: 'data-came-back' });
  expect(texts()).toEqual(everything);
});

/** Runs `action` while the member's database is locked, as a running etcd would lock it. */
async function whileHeld(action: () => Promise<void>): Promise<void> {
  const db = join(root, 'etcd/member/snap/db');
  const holder = spawn('flock', ['--no-fork', db, 'sh', '-c', 'echo held; exec sleep 60'], {
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  try {
    await once(holder.stdout, 'data');
    writeFileSync(join(root, 'proc/locks'), readFileSync('/proc/locks'));
    const before = files();
    await action();
    expect(files()).toEqual(before);
  } finally {
    holder.kill('SIGKILL');
    await once(holder, 'close');
  }
}

const inUse = {
  reason: 'data-in-use',
  why: expect.stringMatching(/^process \d+ has locked/) as unknown,
  // Killing a static pod's process doesn't free the data for long.
  next: expect.stringContaining('move it out of the manifest folder') as unknown,
};

test('moves nothing if a process has locked the database, and names that process', async () => {
  setUp({ log: 'own', old: [0], built: [0] });
  await whileHeld(async () => {
    await expect(run('apply', Infinity)).rejects.toMatchObject(inUse);
    await run('undo', Infinity);
  });
});

test("doesn't move new data away while it is in use", async () => {
  setUp({ log: 'own', old: [0], built: [0] });
  await run('apply', Infinity);
  await whileHeld(async () => {
    await expect(run('undo', Infinity)).rejects.toMatchObject(inUse);
  });
});
