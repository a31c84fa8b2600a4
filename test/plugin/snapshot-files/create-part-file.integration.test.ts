import { beforeEach, describe, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, readdirSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createPartFile } from '../../../plugin/snapshot-files/create-part-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let directory: string;
beforeEach(() => void (directory = temporaryFolder()));

const once = { expectedBytes: 10, replace: false };
const path = () => join(directory, 'x.db');

describe('a file that appears only when it is complete', () => {
  test('gets its name only on commit, with mode 0600 and no partial file left behind', async () => {
    {
      await using partFile = await createPartFile(path(), once);
      await partFile.write(Buffer.from('one '));
      await partFile.write(Buffer.from('two'));
      expect(readdirSync(directory)).toEqual(['x.db.part']);
      expect(statSync(partFile.partPath).mode & 0o777).toBe(0o600);
      await partFile.commit({ replace: false });
    }
    expect(readdirSync(directory)).toEqual(['x.db']);
    expect(readFileSync(path(), 'utf8')).toBe('one two');
    expect(statSync(path()).mode & 0o777).toBe(0o600);
  });

  test('leaves nothing behind if abandoned before commit', async () => {
    await expect(
      (async () => {
        await using partFile = await createPartFile(path(), once);
        await partFile.write(Buffer.from('half'));
        throw new Error('the stream was cut');
      })(),
    ).rejects.toThrow('the stream was cut');
    expect(readdirSync(directory)).toEqual([]);
  });

  test('refuses to replace an existing file, even one that appears during the write', async () => {
    writeFileSync(path(), 'theirs');
    await expect(createPartFile(path(), once)).rejects.toMatchObject({ reason: 'file-exists', exit: 5 });
    rmSync(path());
    {
      await using partFile = await createPartFile(path(), once);
      writeFileSync(path(), 'theirs');
      await expect(partFile.commit({ replace: false })).rejects.toMatchObject({ reason: 'file-exists' });
    }
    expect(readFileSync(path(), 'utf8')).toBe('theirs');
    expect(readdirSync(directory)).toEqual(['x.db']);
  });

  test('keeps the old file until the replacement is complete', async () => {
    writeFileSync(path(), 'old');
    await using partFile = await createPartFile(path(), { expectedBytes: 10, replace: true });
    await partFile.write(Buffer.from('new'));
    expect(readFileSync(path(), 'utf8')).toBe('old');
    await partFile.commit({ replace: true });
    expect(readFileSync(path(), 'utf8')).toBe('new');
  });

  test('refuses a second concurrent writer without disturbing the first', async () => {
    await using first = await createPartFile(path(), once);
    await expect(createPartFile(path(), once)).rejects.toMatchObject({ reason: 'part-exists', exit: 5 });
    await first.write(Buffer.from('mine'));
    await first.commit({ replace: false });
    expect(readFileSync(path(), 'utf8')).toBe('mine');
  });

  test("takes over an abandoned part file, whose writer then can't commit the new one", async () => {
    await using suspended = await createPartFile(path(), once);
    await suspended.write(Buffer.from('complete'));
    const anHourAgo = new Date(Date.now() - 3_600_000);
    utimesSync(suspended.partPath, anHourAgo, anHourAgo);
    await using next = await createPartFile(path(), once);
    await next.write(Buffer.from('half'));
    await expect(suspended.commit({ replace: false })).rejects.toMatchObject({ reason: 'file-unwritable' });
    expect(readdirSync(directory)).toEqual(['x.db.part']);
    await next.commit({ replace: false });
    expect(readFileSync(path(), 'utf8')).toBe('half');
  });

  test("a newer save removes only this file's part files, and the older save then fails", async () => {
    const options = { expectedBytes: 10, replace: true, supersedes: true };
    for (const name of ['x.db.part', 'y.db.part', '.y.db.0123456789abcdef.part']) {
      writeFileSync(join(directory, name), '');
    }
    await using first = await createPartFile(path(), options);
    await first.write(Buffer.from('old'));
    await using second = await createPartFile(path(), options);
    await second.write(Buffer.from('new'));
    await expect(first.commit({ replace: true })).rejects.toMatchObject({ reason: 'file-unwritable' });
    await second.commit({ replace: true });
    expect(readdirSync(directory).sort()).toEqual(['.y.db.0123456789abcdef.part', 'x.db', 'y.db.part']);
    expect(readFileSync(path(), 'utf8')).toBe('new');
  });

  test.each(['mkfifo', 'mkdir'])('refuses to replace a path made by %s', async (program) => {
    execFileSync(program, [path()]);
    await expect(createPartFile(path(), { ...once, replace: true })).rejects.toMatchObject({
      what: `${path()} is not a regular file`,
      exit: 5,
    });
  });

  test('rejects a missing directory, and a path that is a directory', async () => {
    await expect(createPartFile(join(directory, 'no/x.db'), once)).rejects.toMatchObject({
      reason: 'directory-missing',
      exit: 5,
    });
    mkdirSync(path());
    await expect(createPartFile(path(), once)).rejects.toMatchObject({ reason: 'file-exists' });
  });

  test('reports lack of space before writing, and cleans up if the disk fills later', async () => {
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64k', 'tmpfs', directory]);
    try {
      await expect(createPartFile(path(), { expectedBytes: 1 << 20, replace: false })).rejects.toMatchObject({
        reason: 'disk-full',
        exit: 5,
      });
      {
        await using partFile = await createPartFile(path(), once);
        await expect(partFile.write(Buffer.alloc(1 << 20))).rejects.toMatchObject({ reason: 'disk-full', exit: 1 });
      }
      expect(readdirSync(directory)).toEqual([]);
    } finally {
      execFileSync('umount', [directory]);
    }
  });

  test('reports a delayed write error, although the kernel reports it to only one fsync', async () => {
    // A 300 MB file system on an 80 MB disk: writes are accepted, then fail when flushed.
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=80m', 'tmpfs', directory]);
    const [disk, mounted] = [join(directory, 'disk'), join(directory, 'mounted')];
    try {
      execFileSync('truncate', ['-s', '300M', disk]);
      execFileSync('mkfs.ext4', ['-q', '-O', '^has_journal', disk]);
      mkdirSync(mounted);
      execFileSync('mount', ['-o', 'loop', disk, mounted]);
      const saved = async () => {
        await using partFile = await createPartFile(join(mounted, 'x.db'), once);
        for (let piece = 1; piece <= 120; piece += 1) await partFile.write(Buffer.alloc(1 << 20, piece));
        await partFile.commit({ replace: false });
      };
      await expect(saved()).rejects.toMatchObject({ reason: 'disk-full', exit: 1 });
      expect(readdirSync(mounted)).toEqual(['lost+found']);
    } finally {
      // Lazily: if another test has just made a mount namespace, its copy of the loop mount keeps the disk open.
      execFileSync('sh', ['-c', `umount ${mounted}; umount --lazy ${directory}`]);
    }
  });
});
