/** Saves the current data before an operation changes anything. */
import { beforeEach, describe, expect, test } from '@jest/globals';
import { mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { Killed, stoppable } from './stoppable-files.ts';

const stop = stoppable();
const { safetySnapshotStep } = await import('../../../../agent/operation/steps/safeguard.ts');

const work = temporaryFolder();
let count = 0;
let folder = '';
let root = '';
const places = { dataDir: '/etcd', besideData: '/etcd-kubectl-etcd/r-2345' };
const withWal = { ...places, walDir: '/wal', besideWal: '/wal-kubectl-etcd/r-2345' };
const copy = 'before.db.copy';

beforeEach(() => {
  Object.assign(stop, { after: Infinity, done: [] });
  root = join(work, String((count += 1)));
  folder = join(root, 'operation');
  mkdirSync(folder, { recursive: true });
});

const put = (path: string, text: string) => putFile(join(root, path), text);

const context = () =>
  ({
    node: 'n1',
    folder,
    root: new HostFilesystem(root),
    progress: () => undefined,
    signal: new AbortController().signal,
    etcd: () => Promise.reject(new Failure({ reason: 'etcd-silent', what: 'etcd does not answer', node: 'n1' })),
  }) as Partial<ConnectedStepContext> as ConnectedStepContext;

const stepWith = (where: typeof places | typeof withWal) =>
  ({ kind: 'safeguard', file: 'before.db', places: where }) as const;

describe("when etcd doesn't respond, the safety backup", () => {
  test('copies the database and WAL completely or not at all, wherever it is interrupted', async () => {
    const step = stepWith(withWal);
    put('/etcd/member/snap/db', 'the database');
    put('/wal/0.wal', 'the log');
    for (let after = 0, ended = false; !ended; after += 1) {
      Object.assign(stop, { after, done: [] });
      ended = await safetySnapshotStep.apply(step, context()).then(
        () => true,
        (error: unknown) => {
          if (!(error instanceof Killed)) throw error;
          return false;
        },
      );
      stop.after = Infinity;
      expect(readdirSync(folder).filter((name) => name === copy)).toEqual(ended ? [copy] : []);
      expect(after).toBeLessThan(20);
    }
    expect(readdirSync(folder)).toEqual([copy]);
    expect(readFileSync(join(folder, copy, 'member/snap/db'), 'utf8')).toBe('the database');
    expect(readFileSync(join(folder, copy, 'wal/0.wal'), 'utf8')).toBe('the log');
  });

  test('keeps the first copy when repeated, because the data may have changed since', async () => {
    put('/etcd/member/snap/db', 'the database');
    expect(await safetySnapshotStep.apply(stepWith(places), context())).toMatchObject({ file: copy });
    put('/etcd/member/snap/db', 'another');
    await safetySnapshotStep.apply(stepWith(places), context());
    await safetySnapshotStep.undo(stepWith(places), context());
    expect(readFileSync(join(folder, copy, 'member/snap/db'), 'utf8')).toBe('the database');
  });

  test('saves nothing if there is no member directory', async () => {
    expect(await safetySnapshotStep.apply(stepWith(places), context())).toEqual({ nothing: '/etcd has no member' });
    expect(readdirSync(folder)).toEqual([]);
  });

  test('skips data that earlier operations kept in the WAL directory', async () => {
    put('/etcd/member/snap/db', 'the database');
    put('/wal/0.wal', 'the log');
    put('/wal/.kubectl-etcd/r-1111/old-wal/0.wal', 'an older log');
    await safetySnapshotStep.apply(stepWith({ ...withWal, besideWal: '/wal/.kubectl-etcd/r-2345' }), context());
    expect(readdirSync(join(folder, copy, 'wal'))).toEqual(['0.wal']);
  });
});

test('the safety backup copies nothing if it is aborted while querying etcd', async () => {
  put('/etcd/member/snap/db', 'the database');
  const interrupted = { ...context(), signal: AbortSignal.abort(new Error('interrupted')) };
  await expect(safetySnapshotStep.apply(stepWith(places), interrupted)).rejects.toThrow();
  expect(readdirSync(folder)).toEqual([]);
});
