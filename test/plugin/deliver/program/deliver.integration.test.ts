/** Delivers the program through a real shell. A temporary folder stands in for the node's disk. */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { cp, rm } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { gzipSync } from 'node:zlib';
import { beforeEach, describe, expect, test } from '@jest/globals';
import { packNode } from '../../../../packaging/pack-node.ts';
import { programReceiverCommand, uploadProgram } from '../../../../plugin/deliver/program/deliver.ts';
import type { PackedProgram } from '../../../../plugin/deliver/program/packed-program.ts';
import { ProgramCache } from '../../../../plugin/deliver/program/program-cache.ts';
import { checkout } from '../../../lab/where.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

let work: string;
let built: string;
let disk: string;
/** Commands that harden the node, in a mount namespace of its own. */
let hardening: string | undefined;
let said: string;
beforeEach(() => {
  hardening = undefined;
  work = temporaryFolder();
  [built, disk] = [join(work, 'built'), join(work, 'disk/program')];
  mkdirSync(join(built, 'modules'), { recursive: true });
  for (const name of [
    'kubectl-etcd',
    'kubectl-etcd-agent',
    'kubectl-etcd.cjs',
    'kubectl-etcd-agent.cjs',
    'modules/chunk.mjs',
    'package.json',
  ]) {
    writeFileSync(join(built, name), name);
  }
  writeFileSync(join(built, 'node-linux-riscv.gz'), 'of no use to this node');
  nodeSays('echo v24.0.0');
});

/** Large and hard to compress, so that it is sent in several chunks. */
const ballast = Array.from({ length: 200_000 }, (_, index) => Math.sin(index).toString(36)).join('\n');
function nodeSays(line: string): void {
  writeFileSync(join(built, 'node'), `#!/bin/sh\n${line}\nexit\n${ballast}`, { mode: 0o755 });
}

const machine = process.arch === 'arm64' ? 'aarch64' : 'x86_64';

interface Sent {
  readonly name: string;
  readonly sentAny: boolean;
  readonly sentBytes: number;
}

async function send(
  meanwhile: (child: ChildProcess, bytes: number) => void = () => undefined,
  swap: (announced: PackedProgram) => PackedProgram = (announced) => announced,
): Promise<Sent> {
  await using programCache = await ProgramCache.open(built);
  const { name } = programCache.program;
  const onNode = hardening === undefined ? [] : ['unshare', '--mount', 'sh', '-ec', `${hardening}\nexec "$@"`, 'sh'];
  const [shell = '', ...argv] = [...onNode, ...programReceiverCommand(name, disk)];
  const child = spawn(shell, argv, { env: { ...process.env, KUBECTL_ETCD_HOST_ROOT: work } });
  said = '';
  child.stderr.on('data', (bytes: Buffer) => (said += bytes.toString()));
  const stream = Duplex.from({ readable: child.stdout, writable: child.stdin });
  const ended = once(child, 'close');
  let sentBytes = 0;
  try {
    const sentAny = await uploadProgram({
      node: 'cp1',
      stream,
      programFor: async (machine) => swap(await programCache.packedFor(machine)),
      onProgress: (bytes) => {
        sentBytes = bytes;
        meanwhile(child, bytes);
      },
    });
    return { name, sentAny, sentBytes };
  } finally {
    child.stdin.destroy();
    await ended;
  }
}
const programs = () => readdirSync(disk).sort();

const without = (tool: string) => `mount --bind /dev/null "$(command -v ${tool})"`;

test.each([
  ['a usual node', undefined],
  ['a node without tar', without('tar')],
  ['a node without tar, whose shell is bash', `${without('tar')}; mount --bind /bin/bash /bin/sh`],
  ['a node without OpenSSL', without('openssl')],
])('delivers all files and Node.js with the right modes to %s', async (_title, commands) => {
  hardening = commands;
  const { name, sentAny } = await send();
  expect(sentAny).toBe(true);
  expect(programs()).toEqual([name]);
  expect(readdirSync(join(disk, name), { recursive: true }).sort()).toEqual([
    'SHA256SUMS',
    'kubectl-etcd',
    'kubectl-etcd-agent',
    'kubectl-etcd-agent.cjs',
    'kubectl-etcd.cjs',
    'modules',
    'modules/chunk.mjs',
    'node',
    'package.json',
  ]);
  expect(readFileSync(join(disk, name, 'node')).equals(readFileSync(join(built, 'node')))).toBe(true);
  const modeOf = (file: string) => statSync(join(disk, name, file)).mode & 0o777;
  expect([modeOf('node'), modeOf('kubectl-etcd-agent'), modeOf('package.json')]).toEqual([0o755, 0o755, 0o644]);
});

test('a second delivery sends no files', async () => {
  await send();
  expect(await send()).toMatchObject({ sentAny: false, sentBytes: 0 });
});

describe('a Node.js that the build has packed', () => {
  const pack = () => packNode(join(built, 'node'), `node-linux-${process.arch}`, built);

  test('arrives unchanged, and is packed again only if it changes', async () => {
    const [gzip = ''] = await pack();
    const { mtimeMs } = statSync(gzip);
    await pack();
    expect(statSync(gzip).mtimeMs).toBe(mtimeMs);
    nodeSays('echo v24.1.0');
    await pack();
    const node = readFileSync(join(built, 'node'));
    await rm(join(built, 'node'));
    const { name } = await send();
    expect(readFileSync(join(disk, name, 'node')).equals(node)).toBe(true);
  });

  test('is rejected by the node if it differs from its digest', async () => {
    const [gzip = ''] = await pack();
    nodeSays('echo v24.6.6');
    writeFileSync(gzip, gzipSync(readFileSync(join(built, 'node'))));
    await rm(join(built, 'node'));
    await expect(send()).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(said).toContain('it did not arrive as it was sent');
    expect(programs()).toEqual([]);
  });

  test('is ignored if the build was interrupted', async () => {
    const [gzip = '', digest = ''] = await pack();
    truncateSync(gzip, 1_000);
    await rm(digest);
    expect((await send()).sentAny).toBe(true);
  });
});

describe("a Linux archive's own Node.js", () => {
  let gzip: string;
  beforeEach(async () => {
    // Large enough to be compressed in several chunks.
    appendFileSync(join(built, 'node'), ballast.repeat(2));
    [gzip = ''] = await packNode(join(built, 'node'), `node-linux-${process.arch}`, built);
    await rm(gzip);
  });
  const isDelivered = ({ name }: Sent) =>
    readFileSync(join(disk, name, 'node')).equals(readFileSync(join(built, 'node')));

  test('arrives unchanged', async () => {
    expect(isDelivered(await send())).toBe(true);
  });

  test('is preferred to a compressed copy that an older archive left in the folder', async () => {
    writeFileSync(gzip, gzipSync('an older Node.js'));
    expect(isDelivered(await send())).toBe(true);
  });

  test('is rejected by the node if it has changed since the build', async () => {
    writeFileSync(join(built, 'node'), readFileSync(join(built, 'node'), 'utf8').replace('v24.0.0', 'v24.6.6'));
    await expect(send()).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(said).toContain('it did not arrive as it was sent');
    expect(programs()).toEqual([]);
  });
});

test('hard-links an unchanged Node.js instead of resending it', async () => {
  const first = await send();
  appendFileSync(join(built, 'kubectl-etcd.cjs'), 'newer');
  const second = await send();
  expect(second.name).not.toBe(first.name);
  expect(second.sentBytes).toBeLessThan(first.sentBytes / 10);
  expect(programs()).toEqual([first.name, second.name].sort());
  expect(statSync(join(disk, second.name, 'node')).ino).toBe(statSync(join(disk, first.name, 'node')).ino);
});

test('replaces a damaged program', async () => {
  const { name } = await send();
  truncateSync(join(disk, name, 'kubectl-etcd.cjs'), 3);
  expect((await send()).sentAny).toBe(true);
  expect(readFileSync(join(disk, name, 'kubectl-etcd.cjs'), 'utf8')).toBe('kubectl-etcd.cjs');
});

describe('a delivery leaves no partial files on the node when', () => {
  test('the connection broke', async () => {
    const broken = send((child, bytes) => {
      if (bytes > 200_000) child.stdin?.destroy();
    });
    await expect(broken).rejects.toMatchObject({
      reason: 'program-not-delivered',
      node: 'cp1',
      next: 'to try again, run the same command',
    });
    expect(programs()).toEqual([]);
  });

  test('the shell was killed and the next delivery has cleaned up', async () => {
    const broken = send((child, bytes) => {
      if (bytes > 200_000) child.kill('SIGKILL');
    });
    await expect(broken).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(programs()).toHaveLength(1);
    const { name } = await send();
    expect(programs()).toEqual([name]);
  });

  test('the program differs from the announced checksums', async () => {
    const elsewhere = join(work, 'elsewhere');
    await cp(built, elsewhere, { recursive: true });
    appendFileSync(join(elsewhere, 'kubectl-etcd.cjs'), 'altered');
    await using programCache = await ProgramCache.open(elsewhere);
    const other = await programCache.packedFor(machine);
    const swapped = send(undefined, (announced) => Object.assign(announced, { all: () => other.all() }));
    await expect(swapped).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(programs()).toEqual([]);
  });

  test('Node.js cannot run on the node', async () => {
    nodeSays('exit 1');
    await expect(send()).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(programs()).toEqual([]);
  });
});

describe('three nodes', () => {
  const serve = `exec '${process.execPath}' -e 'import("${checkout}/agent/install/share-archive.ts").then((module) => module.shareArchive(process.argv[1], "127.0.0.1", process.stdout))' "$2"`;

  /** @returns how many nodes got an upload. */
  async function sendToAll(shareScript: string, whileSharing?: (program: PackedProgram) => Promise<void>) {
    writeFileSync(join(built, 'kubectl-etcd-agent'), `#!/bin/sh\n${shareScript}\n`);
    await using exits = new AsyncDisposableStack();
    await using programCache = await ProgramCache.open(built);
    const { name } = programCache.program;
    const uploaded = new Set<string>();
    const sendTo = async (node: string) => {
      const [shell = '', ...argv] = programReceiverCommand(name, join(work, node));
      const child = spawn(shell, argv);
      const ended = once(child, 'close').then(() => undefined);
      exits.defer(() => ended);
      const stream = Duplex.from({ readable: child.stdout, writable: child.stdin });
      await uploadProgram({ node, stream, programFor: programCache.packedFor, onProgress: () => uploaded.add(node) });
      expect(readdirSync(join(work, node))).toEqual([name]);
      expect(readFileSync(join(work, node, name, 'node')).equals(readFileSync(join(built, 'node')))).toBe(true);
    };
    await Promise.all(['cp1', 'cp2', 'cp3'].map(sendTo));
    await whileSharing?.(await programCache.packedFor(machine));
    return uploaded.size;
  }

  test('need one upload, and the first serves nothing but the archive', async () => {
    const askForOtherFile = async (endpoint: string) =>
      (await buffer(connect(Number.parseInt(endpoint), '127.0.0.1').end('SHA256SUMS\n'))).length === 0;
    const uploads = await sendToAll(serve, async (program) => {
      expect(await program.copyFromSource(askForOtherFile)).toBe(true);
    });
    expect(uploads).toBe(1);
  }, 30_000);

  test.each([
    ['cannot listen', 'exit 1'],
    ['serves other bytes', `${serve} 3< "\${0%/*}/node"`],
  ])(
    'each get an upload if the first %s',
    async (_title, shareScript) => {
      expect(await sendToAll(shareScript)).toBe(3);
    },
    30_000,
  );
});

describe('a hardened node', () => {
  const refused = async () => {
    await expect(send()).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(programs()).toEqual([]);
    return said.trim().split('\n');
  };

  test('with a noexec mount says so before the transfer, and its advice works', async () => {
    hardening = `mount --bind ${work} ${work}; mount -o remount,bind,noexec ${work}`;
    const [cause, advice] = await refused();
    expect(cause).toContain('is mounted with noexec');
    hardening += `; ${advice}`;
    expect((await send()).sentAny).toBe(true);
  });

  test('reports that gzip is missing', async () => {
    hardening = without('gzip');
    expect(await refused()).toEqual(['the node has no gzip: install it']);
  });

  test('names fapolicyd if it runs and Node.js does not', async () => {
    nodeSays('exit 126');
    expect((await refused()).join()).not.toContain('fapolicyd');
    mkdirSync(join(work, 'run'));
    writeFileSync(join(work, 'run/fapolicyd.pid'), '812');
    expect((await refused()).at(-1)).toMatch(/^echo 'allow perm=any all : dir=\/var\/lib\/kubectl-etcd' >> /);
  });
});

test('rejects an architecture without a Node.js build', async () => {
  await using programCache = await ProgramCache.open(built);
  await expect(programCache.packedFor('riscv64')).rejects.toMatchObject({ reason: 'no-node-for-machine', exit: 5 });
});

test("reports an error if the agent program isn't installed next to the plugin", async () => {
  await rm(join(built, 'kubectl-etcd-agent.cjs'));
  await expect(ProgramCache.open(built)).rejects.toMatchObject({ reason: 'no-node-program', exit: 5 });
  expect(existsSync(disk)).toBe(false);
});
