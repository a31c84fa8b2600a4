/** Checks that we log in as ssh does, using real sshd servers, ssh's own configuration parser and a real ssh-agent. */
import { execFileSync } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { afterAll, beforeAll, beforeEach, describe, expect, test } from '@jest/globals';
import { SshDialer } from '../../plugin/connect/ssh/logins.ts';
import { Prompter } from '../../plugin/connect/ssh/prompter.ts';
import { RootShell } from '../../plugin/connect/ssh/root-shell.ts';
import { Terminal } from '../../plugin/report/terminal.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { makeKey, startSftp, type SftpServer } from './stores/sftp-server.ts';

const usualPath = process.env['PATH'] ?? '';
const work = temporaryFolder();
let cp1: SftpServer;
let bastion: SftpServer;
beforeAll(async () => {
  [cp1, bastion] = await Promise.all([startSftp(), startSftp()]);
  // ssh takes its home directory from the user database rather than HOME, so pass the configuration with -F.
  mkdirSync(join(work, 'bin'));
  writeFileSync(join(work, 'bin/ssh'), `#!/bin/sh\nexec /usr/bin/ssh -F '${work}/config' "$@"\n`, { mode: 0o755 });
  process.env['PATH'] = `${work}/bin:${usualPath}`;
  for (const [name, server] of Object.entries({ cp1, bastion })) {
    writeFileSync(join(work, name), server.privateKey, { mode: 0o600 });
  }
}, 120_000);
afterAll(async () => {
  process.env['PATH'] = usualPath;
  await Promise.all([cp1.stop(), bastion.stop()]);
});

const place = ({ address, port }: SftpServer) => `[${address}]:${port}`;
beforeEach(() => {
  writeFileSync(join(work, 'known'), `${place(cp1)} ${cp1.hostKey}\n${place(bastion)} ${bastion.hostKey}\n`);
  configure();
});

/** @param lines extra settings for cp1. They take priority, because ssh uses the first value it finds. */
function configure(...lines: string[]): void {
  const host = (name: string, server: SftpServer) =>
    [`Host ${name}`, `HostName ${server.address}`, `Port ${server.port}`, `IdentityFile ${work}/${name}`].join('\n  ');
  const text = ['Host cp1', ...lines, host('cp1', cp1), host('bastion', bastion), 'Host *'];
  writeFileSync(
    join(work, 'config'),
    `${text.join('\n')}\n  UserKnownHostsFile ${work}/known\n  GlobalKnownHostsFile /dev/null\n  IdentityAgent none\n`,
  );
}

async function logIn<Result>(use: (dialer: SshDialer, prompter: Prompter) => Promise<Result>): Promise<Result> {
  const nobody = { stdin: new PassThrough(), stdout: new PassThrough(), stderr: new PassThrough(), env: {} };
  const { signal } = new AbortController();
  const prompter = new Prompter(new Terminal(nobody), signal);
  using dialer = new SshDialer(prompter, signal);
  return await use(dialer, prompter);
}
const whoIsThere = (destination = 'cp1') =>
  logIn(async (dialer) => (await dialer.connect(destination)).run('echo "$SSH_CONNECTION"; exit 3'));
const there = () => ({ code: 3, stdout: expect.stringMatching(new RegExp(` ${cp1.port}\n$`)) as unknown });

test('connects to a host alias from the configuration', async () => {
  expect(await whoIsThere()).toMatchObject(there());
  expect(await whoIsThere(`${cp1.user}@cp1`)).toMatchObject(there());
});

test("transfers bytes unchanged and reports a failed command's stderr", async () => {
  const bytes = randomBytes(3_000_000);
  await logIn(async (dialer, prompter) => {
    const root = await RootShell.on(await dialer.connect('cp1'), prompter);
    const stream = await root.open([
      '/bin/sh',
      '-c',
      `head -c ${bytes.length} | sha256sum; echo "it's over" >&2; exit 4`,
    ]);
    stream.write(bytes);
    let said = '';
    const reading = (async () => {
      for await (const chunk of stream) said += String(chunk);
    })();
    await expect(reading).rejects.toMatchObject({ reason: 'ssh-command-failed', why: "it's over" });
    expect(said).toBe(`${createHash('sha256').update(bytes).digest('hex')}  -\n`);
  });
});

test('reports the stderr of a command that fails while its input is still being sent', async () => {
  await logIn(async (dialer, prompter) => {
    const root = await RootShell.on(await dialer.connect('cp1'), prompter);
    const stream = await root.open(['/bin/sh', '-c', 'echo no space left >&2; exit 1']);
    stream.write(Buffer.alloc(64 * 1024 ** 2));
    await expect(stream.toArray()).rejects.toMatchObject({ reason: 'ssh-command-failed', why: 'no space left' });
  });
});

describe('through a jump host', () => {
  test('connects with ProxyJump', async () => {
    configure('  ProxyJump bastion');
    expect(await whoIsThere()).toMatchObject(there());
  });

  test('connects with ProxyCommand', async () => {
    configure('  ProxyCommand ssh -W %h:%p bastion');
    expect(await whoIsThere()).toMatchObject(there());
  });

  test('refuses a jump host with an unknown key', async () => {
    configure('  ProxyJump bastion');
    writeFileSync(join(work, 'known'), `${place(cp1)} ${cp1.hostKey}\n`);
    await expect(whoIsThere()).rejects.toMatchObject({ reason: 'ssh-host-key', exit: 5 });
  });
});

describe('a host key', () => {
  test('is refused and not recorded if it is unknown and there is no terminal', async () => {
    writeFileSync(join(work, 'known'), '');
    await expect(whoIsThere()).rejects.toMatchObject({ reason: 'ssh-host-key' });
    expect(readFileSync(join(work, 'known'), 'utf8')).toBe('');
  });

  test('is recorded under accept-new, in a form that ssh accepts', async () => {
    rmSync(join(work, 'known'));
    configure('  StrictHostKeyChecking accept-new');
    expect(await whoIsThere()).toMatchObject(there());
    configure('  StrictHostKeyChecking yes');
    expect(execFileSync(join(work, 'bin/ssh'), ['-o', 'BatchMode=yes', 'cp1', 'echo in']).toString()).toBe('in\n');
    expect(await whoIsThere()).toMatchObject(there());
  });

  test('is refused if it has changed, even under accept-new', async () => {
    writeFileSync(join(work, 'known'), `${place(cp1)} ${bastion.hostKey}\n`);
    configure('  StrictHostKeyChecking accept-new');
    await expect(whoIsThere()).rejects.toMatchObject({
      reason: 'ssh-host-key',
      what: expect.stringContaining('has changed'),
    });
  });
});

describe('a client key', () => {
  test('is selected from ssh-agent by its public key under IdentitiesOnly', async () => {
    const socket = join(work, 'agent');
    const [, pid = ''] = /SSH_AGENT_PID=(\d+)/.exec(execFileSync('ssh-agent', ['-a', socket]).toString()) ?? [];
    try {
      const environment = { ...process.env, SSH_AUTH_SOCK: socket };
      // Load more keys than the server allows login attempts.
      for (let other = 0; other < 7; other += 1) await makeKey(join(work, `other${other}`), 'ed25519');
      const add = (name: string) =>
        execFileSync('ssh-add', ['-q', join(work, name)], { env: environment, stdio: 'ignore' });
      for (let other = 0; other < 7; other += 1) add(`other${other}`);
      add('cp1');
      writeFileSync(join(work, 'named.pub'), execFileSync('ssh-keygen', ['-y', '-f', join(work, 'cp1')]));
      writeFileSync(
        join(work, 'config'),
        `Host cp1\n  HostName ${cp1.address}\n  Port ${cp1.port}\n  IdentityAgent ${socket}\n  IdentitiesOnly yes\n` +
          `  IdentityFile ${work}/named\n  UserKnownHostsFile ${work}/known\n`,
      );
      expect(existsSync(join(work, 'named'))).toBe(false);
      expect(await whoIsThere()).toMatchObject(there());
    } finally {
      process.kill(Number(pid));
    }
  });

  test('that is rejected gives an error that names the user', async () => {
    configure(`  IdentityFile ${work}/bastion`, '  User nobody-we-know');
    await expect(whoIsThere()).rejects.toMatchObject({
      reason: 'ssh-refused',
      what: expect.stringContaining('nobody-we-know'),
    });
  });
});

test('reports an unreachable host', async () => {
  writeFileSync(join(work, 'config'), 'Host cp1\n  HostName 127.0.0.1\n  Port 1\n');
  await expect(whoIsThere()).rejects.toMatchObject({ reason: 'ssh-unreachable' });
});

test.each([
  '',
  '-oProxyCommand=x',
  'root@-oProxyCommand=x',
  '-F@cp1',
  '%2DF@cp1',
  'root@$(id)@cp1',
  'a%3Bb@cp1',
  'a b',
  'root@cp1/x',
  'root@cp1:x',
  'cp1:99999',
  'cp1:0',
  'ssh://-F@cp1',
])('rejects the destination %j', async (destination) => {
  await expect(whoIsThere(destination)).rejects.toMatchObject({ reason: 'bad-ssh-destination', exit: 2 });
});

test('fails if ssh cannot parse its configuration', async () => {
  writeFileSync(join(work, 'config'), 'Nonsense yes\n');
  await expect(whoIsThere()).rejects.toMatchObject({ reason: 'ssh-config-unreadable', exit: 2 });
});
