/** Counts how often the program is uploaded from the user's machine. The cases build on each other. */
import { readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from '@jest/globals';
import { run, until } from '../lab/command.ts';
import { bridge } from '../lab/where.ts';
import { done } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { expireKeptProgram, keptProgramFolder } from './kept-program.ts';
import { useOwnLab } from './own-lab.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import { caseTimeoutMs } from './stage.ts';
import type { Stranger } from './stranger.ts';

let user: Stranger;
let ssh: SshToNodes;
const inputFile = () => join(user.work, 'ssh-input');
useOwnLab(
  (usual) => ({ ...usual, count: 3 }),
  async (ready, cleanup) => {
    user = ready;
    ssh = cleanup.use(await sshToNodes(user));
    // Record the input of every command that arrives over SSH.
    for (const node of user.names) {
      const script = join(user.work, 'bin', node);
      const record = `#!/bin/bash\nexec < <(exec tee -a '${inputFile()}' 2> /dev/null)\n`;
      await writeFile(script, record + (await readFile(script, 'utf8')));
    }
  },
);

const story = (title: string, play: () => Promise<void>) => testAll(title, play, caseTimeoutMs);
const onAll = (line: string) => Promise.all(user.names.map((node) => user.shell(node, line)));
const expireAll = () => Promise.all(user.names.map((node) => expireKeptProgram(user, node)));
const keptCounts = async () => (await onAll(`ls -A ${keptProgramFolder} 2> /dev/null | wc -l`)).map(Number);
const copiesIn = (bytes: number) => Math.round(bytes / 52e6);

async function bytesOverSsh(command: string): Promise<number> {
  await writeFile(inputFile(), '');
  done(
    await user.plugin([command, '--ssh', 'deploy@ssh-cp1,deploy@ssh-cp2,deploy@ssh-cp3'], {
      environment: { PATH: ssh.PATH },
    }),
  );
  return (await stat(inputFile())).size;
}

/** Asks `ip`, because /sys/class/net shows the machine's own interfaces, not those of the lab's network namespace. */
async function bytesSentToLab(): Promise<number> {
  const links = await run(['ip', '-json', '-stats', 'link', 'show', bridge.name]);
  const [link] = JSON.parse(links) as [{ stats64: { tx: { bytes: number } } }];
  return link.stats64.tx.bytes;
}

async function bytesThroughApi(...argv: string[]): Promise<number> {
  const before = await bytesSentToLab();
  done(await user.plugin(argv));
  return (await bytesSentToLab()) - before;
}

async function expectNoListener(): Promise<void> {
  const listeners = async () => (await onAll("pgrep -af 'agent.cjs [s]hare|[.]arriving'; true")).join('');
  await until('the listener to end', async () => (await listeners()) || true, { timeoutMs: 10_000 });
}

story('over SSH, the first command sends one copy, and the second sends none', async () => {
  expect(copiesIn(await bytesOverSsh('status'))).toBe(1);
  await expectNoListener();
  expect(await bytesOverSsh('doctor')).toBeLessThan(1e6);
  expect(await keptCounts()).toEqual([1, 1, 1]);
});

story('a damaged or deleted archive is replaced, unless /run is short of space', async () => {
  await user.shell('cp1', `truncate -s 30M ${keptProgramFolder}/*`);
  await user.shell('cp2', `rm -r ${keptProgramFolder}`);
  await expireKeptProgram(user, 'cp3');
  await user.shell('cp3', 'mount -o remount,size=140M /run');
  expect(copiesIn(await bytesOverSsh('status'))).toBe(1);
  await user.shell('cp3', 'mount -o remount,size=20% /run');
  expect(await keptCounts()).toEqual([1, 1, 0]);
  await user.shell('cp1', `gzip -t < $(echo ${keptProgramFolder}/*)`);
});

story('each node gets an upload if a firewall drops the connections between them', async () => {
  const rule = 'INPUT ! -i lo -p tcp --syn --dport 32768:65535 -j DROP';
  await expireAll();
  await onAll(`iptables -I ${rule}`);
  const sentBytes = await bytesOverSsh('status');
  await onAll(`iptables -D ${rule}`);
  expect(copiesIn(sentBytes)).toBe(3);
});

story('temporary pods send one copy, which install reuses and uninstall removes', async () => {
  await expireAll();
  expect(copiesIn(await bytesThroughApi('status', '--temporary-pods'))).toBe(1);
  expect(copiesIn(await bytesThroughApi('install', '--name', 'prod'))).toBe(0);
  expect(await keptCounts()).toEqual([1, 1, 1]);
  done(await user.plugin(['uninstall', '--yes', '--cluster-name', 'prod']));
  expect(await keptCounts()).toEqual([0, 0, 0]);
});

story('install sends one copy, through pods and over SSH, and keeps no archive', async () => {
  expect(copiesIn(await bytesThroughApi('install', '--name', 'prod'))).toBe(1);
  await expectNoListener();
  done(await user.plugin(['uninstall', '--yes', '--cluster-name', 'prod']));
  expect(copiesIn(await bytesOverSsh('install'))).toBe(1);
  await expectNoListener();
  expect(await keptCounts()).toEqual([0, 0, 0]);
});
