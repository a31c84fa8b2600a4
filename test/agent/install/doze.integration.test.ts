import { spawn, spawnSync, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import script from '../../../agent/install/doze.sh';
import { uninstallMarkerPath, markUninstalling } from '../../../agent/install/uninstall-marker.ts';
import { spoolLine, takeSpooledLines } from '../../../agent/http/log.ts';
import { until } from '../../lab/command.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let work: string;
let socket: string;
let program: string;
let agent: ChildProcess;
beforeEach(async () => {
  work = temporaryFolder();
  [socket, program] = [join(work, 'agent.sock'), join(work, 'program')];
  writeFileSync(program, '');
  const listen = "require('net').createServer().listen(process.argv[1], () => console.log())";
  const started = spawn(process.execPath, ['-e', listen, socket]);
  agent = started;
  await once(started.stdout, 'data');
});
afterEach(() => void agent.kill('SIGKILL'));

async function killAgent(): Promise<void> {
  agent.kill('SIGKILL');
  await once(agent, 'exit');
}

/** The PID of the shell's `sleep`, once it has started one for this many seconds. */
async function untilSleeping({ pid = 0 }: ChildProcess, seconds: number): Promise<number> {
  let child = 0;
  const look = () => {
    child = Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8'), 10);
    const argv = spawnSync('cat', [`/proc/${child}/cmdline`], { encoding: 'utf8' }).stdout;
    return Promise.resolve(argv === ['sleep', seconds, ''].join('\0') ? (true as const) : 'it does not sleep');
  };
  await until('the shell to sleep', look, { timeoutMs: 20_000, intervalMs: 10 });
  return child;
}

/** Starts the loop with `echo` in place of Node.js. `skipPause` ends the current five seconds early. */
async function dozing() {
  const shell = spawn('/bin/sh', ['-c', script, 'keeper', socket, uninstallMarkerPath(socket), 'echo', program]);
  const ended = Promise.all([text(shell.stdout), once(shell, 'exit')]).then(([said]) => [said, shell.exitCode]);
  const sleeper = await untilSleeping(shell, 5);
  return { shell, ended, skipPause: () => spawnSync('kill', [String(sleeper)]) };
}

test('wakes the keeper when the agent was killed, although its socket file is still there', async () => {
  const { ended, skipPause } = await dozing();
  await killAgent();
  skipPause();
  expect(await ended).toEqual([`${program} keep awake\n`, 0]);
  expect(existsSync(socket)).toBe(true);
});

test('wakes the keeper when the socket file of a running agent is deleted', async () => {
  const { ended, skipPause } = await dozing();
  rmSync(socket);
  skipPause();
  expect(await ended).toEqual([`${program} keep awake\n`, 0]);
});

test('hands SIGTERM to the keeper, which waits for open streams', async () => {
  const { shell, ended } = await dozing();
  shell.kill('SIGTERM');
  expect(await ended).toEqual([`${program} keep stopping\n`, 0]);
});

test("prints each of the agent's log lines once", async () => {
  const { shell, ended } = await dozing();
  spoolLine({ socketPath: socket, residence: 'unit' }, 'a backup');
  shell.kill('SIGTERM');
  expect((await ended)[0]).toMatch(/^\S+Z a backup\n.* keep stopping\n$/);
  expect(await takeSpooledLines(socket)).toBe('');
});

test('without a pod, only the newest log lines are kept, in order', async () => {
  const lines = Array.from({ length: 1_000 }, (_, at) => String(at).padStart(1_000, 'x'));
  for (const line of lines) spoolLine({ socketPath: socket, residence: 'unit' }, line);
  const kept = (await takeSpooledLines(socket)).match(/x+\d+/g) ?? [];
  expect(kept.length).toBeLessThan(260);
  expect(kept).toEqual(lines.slice(-Math.max(kept.length, 128)));
  expect(await takeSpooledLines(socket)).toBe('');
});

test('exits when the program is deleted', async () => {
  const { ended, skipPause } = await dozing();
  rmSync(program);
  skipPause();
  expect(await ended).toEqual(['', 0]);
});

test('does not bring back an agent that is being uninstalled, and removes the marker with the pod', async () => {
  const { shell, ended, skipPause } = await dozing();
  await markUninstalling(socket);
  await killAgent();
  skipPause();
  await untilSleeping(shell, 10);
  shell.kill('SIGTERM');
  expect(await ended).toEqual(['', 0]);
  expect(existsSync(uninstallMarkerPath(socket))).toBe(false);
});

test('ignores the marker of an uninstall that failed long ago', async () => {
  const { shell, ended } = await dozing();
  await markUninstalling(socket);
  utimesSync(uninstallMarkerPath(socket), 0, 0);
  shell.kill('SIGTERM');
  expect(await ended).toEqual([`${program} keep stopping\n`, 0]);
});

test('given only the socket, reports whether it has the tools to see the agent', async () => {
  const probe = (PATH = process.env['PATH']) =>
    spawnSync('/bin/sh', ['-c', script, 'keeper', socket], { env: { PATH } }).status;
  expect([probe(), probe(work)]).toEqual([0, 1]);
  await killAgent();
  expect(probe()).toBe(1);
});
