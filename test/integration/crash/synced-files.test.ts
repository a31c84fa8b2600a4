/** Traces the system calls with which files reach the disk. Otherwise only the power cuts of test/vm would notice a missing sync. */
import { beforeAll, expect, test } from '@jest/globals';
import { mkdir, mkdtempDisposable, readFile, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { run } from '../../lab/command.ts';
import { installPackages } from '../../lab/packages.ts';
import { checkout } from '../../lab/where.ts';

beforeAll(() => installPackages(['strace']), 300_000);

const journal = 'operations/r-abcde/journal.jsonl';
const durable = 'core/base/files/durable.ts';
const stream = (replace: boolean) =>
  `AtomicFileWriter.create({ path: 'a', partPath: 'a.part' })
    .then((file) => file.write(Buffer.from('text')).then(() => file.commit({ replace: ${replace} })))`;
const emptyFile = "{ file: 'a', sizeBytes: 0, sha256: crypto.createHash('sha256').digest('hex') }";

// Each case starts in a directory with only an empty journal. A path in the last column stands for its sync.
test.each([
  ['a stream', durable, stream(true), './a.part rename .'],
  ['a stream that must not overwrite', durable, stream(false), './a.part link .'],
  [
    'a file in new directories',
    durable,
    "writeDurably('a/b/c/d', 'text')",
    './a/b/c/.d.part rename ./a/b/c ./a/b ./a .',
  ],
  ['a replaced file', durable, "replaceFile('a', 'text')", './.a.part rename .'],
  [
    'a finished file',
    durable,
    "syncAndRename('operations/r-abcde/journal.jsonl', 'a')",
    './operations/r-abcde/journal.jsonl rename .',
  ],
  [
    'a finished tree',
    durable,
    "syncAndRename('operations', 'a')",
    './operations/r-abcde/journal.jsonl ./operations/r-abcde ./operations rename .',
  ],
  ['a move', durable, "renameDurably('operations/r-abcde/journal.jsonl', 'a/b')", 'rename ./a . ./operations/r-abcde'],
  ['a removal', durable, "removeDurably('operations/r-abcde/journal.jsonl')", 'unlink ./operations/r-abcde'],
  [
    "a journal's record",
    'agent/operation/store.ts',
    "new OperationStore({ stateDirectory: '.', node: 'n1' }).append('r-abcde', {})",
    './operations/r-abcde/journal.jsonl',
  ],
  [
    'a received snapshot',
    'agent/host/fs/receive-file.ts',
    `receiveFile(${emptyFile}, [], { folder: '.' })`,
    './a.part rename .',
  ],
  [
    "the member's record, with one flush",
    'agent/data-guard/known-member.ts',
    "writeLastKnownMember('.', {})",
    /^\S+\.part rename$/,
  ],
  ["a snapshot's manifest", 'core/data/snapshot/manifest.ts', "writeManifest('a', {})", './a.json.part rename .'],
  [
    'an access file',
    'plugin/connect/agent/replace-access-file.ts',
    "replaceAccessFile('a', {})",
    /^\.\/a\S+\.part rename \.( |$)/,
  ],
  [
    'an old value',
    'plugin/backups/kept/keep-file.ts',
    "keepOldValue({ path: 'a', encryptTo: [] }, Buffer.from('text'))",
    './a .',
  ],
  [
    'a backup for kOps',
    'plugin/distributions/deliver.ts',
    "writeEtcdManagerBackup({ name: 'a.db', localPath: '/etc/os-release', onBytes() {} }, {})",
    /^(\S+\.(gz|meta) ){2}\S+\.part rename \.$/,
  ],
])('syncs %s', async (_what, file, call, order) => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'synced-'));
  await mkdir(join(folder.path, 'operations/r-abcde'), { recursive: true });
  await writeFile(join(folder.path, journal), '');
  const script = `import(process.argv[1]).then((module) => ${call.replace(/^(new )?/, '$1module.')})`;
  const strace = [
    'strace',
    '-fy',
    '--seccomp-bpf',
    '-e',
    'trace=fsync,fdatasync,/^(rename|link|unlink)',
    '-o',
    'trace',
  ];
  await run([...strace, process.execPath, '-e', script, join(checkout, file)], { cwd: folder.path });
  const trace = (await readFile(join(folder.path, 'trace'), 'utf8')).replaceAll(folder.path, '.');
  const calls = trace.match(/(?<=sync\(\d+<)[^>]+|(?<=^\d+ +)(?:rename|link|unlink(?!.*\.part"))/gm)?.join(' ');
  if (typeof order === 'string') expect(calls).toBe(order);
  else expect(calls).toMatch(order);
});
