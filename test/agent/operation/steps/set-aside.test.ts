/**
 * Interrupts the set-aside step at every call that changes the disk. No file may be lost, and newer files must never
 * mix with the old ones.
 */
import { afterAll, describe, expect, jest, test } from '@jest/globals';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import type { DataDirectories } from '../../../../core/cluster/operation/locations.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { everything } from '../../../support/local/tier.ts';
import { Killed, stoppable } from './stoppable-files.ts';

// Trying every pair of interruptions takes thousands of file operations, so only `--all` does.
// Other runs try every third pair.
const stride = everything ? 1 : 3;
jest.setTimeout(180_000);

const stop = stoppable();
const { moveOldMemberDataStep } = await import('../../../../agent/operation/steps/set-aside.ts');

const folder = mkdtempSync(existsSync('/dev/shm') ? '/dev/shm/aside-' : '/tmp/aside-');
afterAll(() => rmSync(folder, { recursive: true, force: true }));

interface Node {
  readonly log: 'inside' | 'own' | 'mount';
  /** The number of old WAL files; undefined if there is no member. */
  readonly old: number | undefined;
  /** The number of WAL files that exist without a member. */
  readonly orphans?: number;
}

const nodes: readonly (readonly [string, Node])[] = [
  ['the default layout', { log: 'inside', old: 1 }],
  ['no member directory', { log: 'inside', old: undefined }],
  ['a separate WAL directory', { log: 'own', old: 3 }],
  ['a separate WAL directory and no member directory', { log: 'own', old: undefined, orphans: 2 }],
  ['a WAL directory that is a mount point', { log: 'mount', old: 2 }],
];

let count = 0;

class Scene {
  readonly root = join(folder, String((count += 1)));
  readonly places: DataDirectories;
  readonly node: Node;

  constructor(node: Node) {
    this.node = node;
    const besideWal = node.log === 'own' ? '/wal-kubectl-etcd/j-2345' : '/wal/.kubectl-etcd/j-2345';
    this.places = {
      dataDir: '/etcd',
      besideData: '/etcd-kubectl-etcd/j-2345',
      ...(node.log === 'inside' ? {} : { walDir: '/wal', besideWal }),
    };
    mkdirSync(join(this.root, 'etcd'), { recursive: true });
    this.put('/proc/locks', '');
    this.put('/etcd/notes', 'foreign');
    if (node.log !== 'inside') this.put('/wal/lost+found/1', 'foreign');
    if (node.old !== undefined) this.member('old', node.old);
    for (let at = 0; at < (node.orphans ?? 0); at += 1) this.put(`/wal/${at}.wal`, 'old');
  }

  /** Creates the files that etcd would write. */
  member(owner: 'old' | 'new', logs: number): void {
    this.put('/etcd/member/snap/db', owner);
    const at = this.node.log === 'inside' ? '/etcd/member/wal' : '/wal';
    for (let each = 0; each < logs; each += 1) this.put(`${at}/${each}.wal`, owner);
  }

  put(path: string, text: string): void {
    putFile(join(this.root, path), text);
  }

  files(at = ''): [path: string, text: string][] {
    return readdirSync(join(this.root, at), { withFileTypes: true })
      .flatMap((entry): [string, string][] => {
        const path = join(at, entry.name);
        return entry.isDirectory() ? this.files(path) : [[path, readFileSync(join(this.root, path), 'utf8')]];
      })
      .sort(([one], [other]) => (one < other ? -1 : 1));
  }

  /** The files that etcd would see. */
  inPlace(): [string, string][] {
    return this.files().filter(([path, text]) => /^etcd\/|^wal\/[^.]/.test(path) && text !== 'foreign');
  }

  aside(): [string, string][] {
    return this.files().filter(([path]) => /kubectl-etcd/.test(path));
  }

  /** @returns whether the step finished. */
  async run(way: 'apply' | 'undo', after = Infinity): Promise<boolean> {
    stop.after = after;
    stop.done = [];
    const context = { node: 'cp1', root: new HostFilesystem(this.root), stateDirectory: this.root } as StepContext;
    const hadMember = this.node.old !== undefined;
    try {
      await moveOldMemberDataStep[way]({ kind: 'set-aside', places: this.places, hadMember }, context);
      return true;
    } catch (error) {
      if (error instanceof Killed) return false;
      throw error;
    } finally {
      stop.after = Infinity;
    }
  }
}

describe.each(nodes)('setting the data aside on a node with %s:', (_, node) => {
  const oldFiles = new Scene(node).inPlace().length;

  test("moves all of etcd's files out of the data and WAL directories", async () => {
    const scene = new Scene(node);
    await scene.run('apply');
    expect(scene.inPlace()).toEqual([]);
    expect(scene.aside()).toHaveLength(oldFiles);
    expect(scene.files().filter(([, text]) => text === 'foreign').length).toBeGreaterThan(0);
  });

  test('resumes after an interruption at any file operation', async () => {
    for (let after = 0; ; after += 1) {
      const scene = new Scene(node);
      const ended = await scene.run('apply', after);
      expect(scene.files().filter(([, text]) => text === 'old')).toHaveLength(oldFiles);
      await scene.run('apply');
      expect(scene.inPlace()).toEqual([]);
      expect(scene.aside()).toHaveLength(oldFiles);
      if (ended) break;
      expect(after).toBeLessThan(40);
    }
  });

  test('can be undone when both apply and undo are interrupted at any file operation', async () => {
    const before = new Scene(node).files();
    let ended = false;
    for (let after = 0; !ended; after += 1) {
      for (let back = after % stride; ; back += stride) {
        const scene = new Scene(node);
        ended = await scene.run('apply', after);
        const undone = await scene.run('undo', back);
        await scene.run('undo');
        expect(scene.files()).toEqual(before);
        if (undone) break;
      }
    }
  });

  test("undo moves a new etcd's data aside and restores the old data, even if interrupted", async () => {
    const before = new Scene(node).inPlace();
    for (let back = 0; ; back += 1) {
      const scene = new Scene(node);
      await scene.run('apply');
      scene.member('new', 2);
      const undone = await scene.run('undo', back);
      expect(scene.files().filter(([, text]) => text === 'new')).toHaveLength(3);
      await scene.run('undo');
      expect(scene.inPlace()).toEqual(before);
      expect(scene.aside().map(([, text]) => text)).toEqual(['new', 'new', 'new']);
      await scene.run('undo');
      expect(scene.inPlace()).toEqual(before);
      if (undone) break;
    }
  });
});

test('refuses to apply once the undo has begun', async () => {
  const scene = new Scene({ log: 'inside', old: 1 });
  await scene.run('apply');
  scene.member('new', 1);
  await scene.run('undo');
  await expect(scene.run('apply')).rejects.toMatchObject({ reason: 'being-rolled-back', exit: 5 });
});

test('fails if the member directory vanished after planning, instead of assuming that it was set aside', async () => {
  const scene = new Scene({ log: 'inside', old: 1 });
  rmSync(join(scene.root, 'etcd/member'), { recursive: true });
  await expect(scene.run('apply')).rejects.toMatchObject({ reason: 'data-lost' });
});
