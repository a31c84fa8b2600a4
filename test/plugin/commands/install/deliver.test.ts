/** The program's way to a node, with the shell and the tools that are there: only the node's disk is a folder here. */
import { afterEach, beforeEach, describe, expect, test } from '@jest/globals';
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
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
import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Duplex } from 'node:stream';
import { gzipSync } from 'node:zlib';
import { arriveCommand, deliver } from '../../../../plugin/commands/install/deliver.ts';
import type { PackedProgram } from '../../../../plugin/commands/install/packed-program.ts';
import { ProgramStock } from '../../../../plugin/commands/install/program-stock.ts';

let work: string;
let built: string;
let disk: string;
beforeEach(async () => {
  work = await mkdtemp(join(tmpdir(), 'kubectl-etcd-deliver-'));
  [built, disk] = [join(work, 'built'), join(work, 'disk/program')];
  mkdirSync(join(built, 'modules'), { recursive: true });
  for (const name of [
    'kubectl-etcd',
    'kubectl-etcd-agent',
    'kubectl-etcd.cjs',
    'kubectl-etcd-agent.cjs',
    'modules/chunk.mjs',
    'package.json',
  ])
    writeFileSync(join(built, name), name);
  writeFileSync(join(built, 'node-linux-riscv.gz'), 'of no use to this node');
  nodeSays('echo v24.0.0');
});
afterEach(() => rm(work, { recursive: true, force: true }));

/** Somewhat large, and hard to pack: it travels in several pieces. */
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
  await using stock = await ProgramStock.open(built);
  const { name } = stock.program;
  const [shell = '', ...argv] = arriveCommand(name, disk);
  const child = spawn(shell, argv, { stdio: ['pipe', 'pipe', 'ignore'] });
  const stream = Duplex.from({ readable: child.stdout, writable: child.stdin });
  const ended = once(child, 'close');
  let sentBytes = 0;
  try {
    const sentAny = await deliver({
      node: 'cp1',
      stream,
      programFor: async (machine) => swap(await stock.for(machine)),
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

test('it arrives whole, with Node.js, and able to run', async () => {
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

test('again: nothing is sent', async () => {
  await send();
  expect(await send()).toMatchObject({ sentAny: false, sentBytes: 0 });
});

test('a Node.js that was packed beforehand is sent as it is', async () => {
  const node = readFileSync(join(built, 'node'));
  const architecture = process.arch === 'arm64' ? 'arm64' : 'x64';
  writeFileSync(join(built, `node-linux-${architecture}.gz`), gzipSync(node));
  await rm(join(built, 'node'));
  const { name } = await send();
  expect(readFileSync(join(disk, name, 'node')).equals(node)).toBe(true);
});

test('another version with the same Node.js: that one is not sent again, nor kept twice', async () => {
  const first = await send();
  appendFileSync(join(built, 'kubectl-etcd.cjs'), 'newer');
  const second = await send();
  expect(second.name).not.toBe(first.name);
  expect(second.sentBytes).toBeLessThan(first.sentBytes / 10);
  expect(programs()).toEqual([first.name, second.name].sort());
  expect(statSync(join(disk, second.name, 'node')).ino).toBe(statSync(join(disk, first.name, 'node')).ino);
});

test('one that the disk has damaged is replaced', async () => {
  const { name } = await send();
  truncateSync(join(disk, name, 'kubectl-etcd.cjs'), 3);
  expect((await send()).sentAny).toBe(true);
  expect(readFileSync(join(disk, name, 'kubectl-etcd.cjs'), 'utf8')).toBe('kubectl-etcd.cjs');
});

describe('nothing is left of one that did not arrive', () => {
  test('the connection broke', async () => {
    const broken = send((child, bytes) => {
      if (bytes > 200_000) child.stdin?.destroy();
    });
    await expect(broken).rejects.toMatchObject({ reason: 'program-not-delivered', node: 'cp1' });
    expect(programs()).toEqual([]);
  });

  test('the shell was killed: the next one clears up', async () => {
    const broken = send((child, bytes) => {
      if (bytes > 200_000) child.kill('SIGKILL');
    });
    await expect(broken).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(programs()).toHaveLength(1);
    const { name } = await send();
    expect(programs()).toEqual([name]);
  });

  test('another program came than the one that was announced', async () => {
    const elsewhere = join(work, 'elsewhere');
    await cp(built, elsewhere, { recursive: true });
    appendFileSync(join(elsewhere, 'kubectl-etcd.cjs'), 'altered');
    await using stock = await ProgramStock.open(elsewhere);
    const other = await stock.for(machine);
    const swapped = send(undefined, (announced) => Object.assign(announced, { all: () => other.all() }));
    await expect(swapped).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(programs()).toEqual([]);
  });

  test('it cannot run there', async () => {
    nodeSays('exit 1');
    await expect(send()).rejects.toMatchObject({ reason: 'program-not-delivered' });
    expect(programs()).toEqual([]);
  });
});

test('a kind of machine for which there is no Node.js is named', async () => {
  await using stock = await ProgramStock.open(built);
  await expect(stock.for('riscv64')).rejects.toMatchObject({ reason: 'no-node-for-machine', exit: 5 });
});

test('a plugin without the agent beside it says so', async () => {
  await rm(join(built, 'kubectl-etcd-agent.cjs'));
  await expect(ProgramStock.open(built)).rejects.toMatchObject({ reason: 'no-node-program', exit: 5 });
  expect(existsSync(disk)).toBe(false);
});
