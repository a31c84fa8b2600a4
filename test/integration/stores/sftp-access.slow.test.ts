/**
 * Tests the ways to authenticate to an SSH server, using the built plugin with its own home directory, a real sshd and
 * a real ssh-agent.
 */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from '@jest/globals';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { openStore } from '../../../core/backups/store/open-store.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { listed } from '../../support/suites/store.ts';
import { makeKey, startSftp } from './sftp-server.ts';
import type { SftpServer } from './sftp-server.ts';

const passwordUser = { name: 'vault', password: 'correct horse' };
const { signal } = new AbortController();
const home = temporaryFolder();
let server: SftpServer;
beforeAll(async () => {
  server = await startSftp({ passwordUser });
  mkdirSync(join(server.directory, 'files/here'));
}, 120_000);
afterAll(() => server.stop());
/** Start each test with an empty ~/.ssh. */
beforeEach(() => {
  rmSync(join(home, '.ssh'), { recursive: true, force: true });
  mkdirSync(join(home, '.ssh'), { mode: 0o700 });
});

const inSsh = (name: string, text: string) => writeFileSync(join(home, '.ssh', name), text, { mode: 0o600 });
const host = () => `[${server.address}]:${server.port}`;
const knowTheServer = () => inSsh('known_hosts', `${host()} ${server.hostKey}\n`);
const list = (environment: NodeJS.ProcessEnv = {}) =>
  runPlugin(['snapshot', 'list', server.url('here')], {
    environment: { HOME: home, PATH: '/usr/bin:/bin', ...environment },
  });
const listedNothing = { code: 0, stderr: expect.stringContaining('has no snapshots') as unknown };

describe('known_hosts', () => {
  beforeEach(() => inSsh('id_ed25519', server.privateKey));
  const rsa = () => readFileSync(join(server.directory, 'host_rsa.pub'), 'utf8');

  test.each<[string, () => string]>([
    ['by its name', () => `${host()} ${server.hostKey}`],
    ['by a pattern, beside others', () => `other,[127.0.0.*]:* ${server.hostKey}`],
    ['with only its RSA key', () => `${host()} ${rsa()}`],
    ['without a port, as ssh does', () => `${server.address} ${server.hostKey}`],
  ])('trusts a server that is listed %s', async (_how, line) => {
    inSsh('known_hosts', `# a comment\nelsewhere ssh-ed25519 AAAA\n${line()}\n`);
    expect(await list()).toMatchObject(listedNothing);
  });

  test('trusts a server that is listed in the hashed form of ssh-keyscan -H', async () => {
    const text = execFileSync('ssh-keyscan', ['-H', '-p', String(server.port), server.address], { stdio: 'pipe' });
    expect(text.toString()).toMatch(/^\|1\|/m);
    inSsh('known_hosts', text.toString());
    expect(await list()).toMatchObject(listedNothing);
  });

  test.each<[string, (other: string) => string, RegExp]>([
    ['a different key is listed', (other) => `${host()} ${other}`, /host key of \S+ has changed/],
    ['its key was revoked', () => `@revoked ${host()} ${server.hostKey}`, /was revoked/],
    ['it is not listed', (other) => `elsewhere ${other}`, /cannot tell whether(.|\n)*--host-key SHA256:/],
    ['it is listed with another port', () => `[${server.address}]:2 ${server.hostKey}`, /cannot tell whether/],
  ])('refuses a server when %s', async (_what, line, said) => {
    await makeKey(join(home, '.ssh/other'), 'ed25519');
    inSsh('known_hosts', `${line(readFileSync(join(home, '.ssh/other.pub'), 'utf8').trim())}\n`);
    expect(await list()).toMatchObject({ code: 5, stderr: expect.stringMatching(said) as unknown });
  });
});

test("accepts a pinned fingerprint of any of the server's keys", async () => {
  const of = (name: string) => execFileSync('ssh-keygen', ['-lf', join(server.directory, name)], { encoding: 'utf8' });
  const open = async (fingerprint: string) => {
    const credentials = { kind: 'sftp', privateKey: server.privateKey } as const;
    const definition = { url: server.url('here'), credentials, options: { hostKeys: [fingerprint] } };
    const store = await openStore(definition, { signal, onNode: true });
    return await listed(store).finally(() => store.close());
  };
  for (const name of ['host.pub', 'host_rsa.pub']) expect(await open(of(name).split(' ')[1] ?? '')).toEqual([]);
  await expect(open(of('user.pub').split(' ')[1] ?? '')).rejects.toMatchObject({ reason: 'store-host-key' });
});

describe('login', () => {
  beforeEach(knowTheServer);

  test('uses ssh-agent for a key with a passphrase', async () => {
    const locked = await makeKey(join(home, '.ssh/id_ed25519'), 'ed25519', 'open sesame');
    expect(locked).toContain('OPENSSH PRIVATE KEY');
    await server.authorize(readFileSync(join(home, '.ssh/id_ed25519.pub'), 'utf8'));
    const without = await list();
    expect(without).toMatchObject({ code: 1, stderr: expect.stringContaining('ssh-add') as unknown });

    const socket = join(home, 'agent');
    const agent = spawn('ssh-agent', ['-D', '-a', socket], { stdio: ['ignore', 'pipe', 'ignore'] });
    try {
      await once(agent.stdout, 'data');
      const environment = { HOME: home, PATH: '/usr/bin:/bin', SSH_AUTH_SOCK: socket };
      // ssh-add has no terminal, so it asks this program.
      writeFileSync(join(home, 'ask'), "#!/bin/sh\necho 'open sesame'\n", { mode: 0o700 });
      execFileSync('ssh-add', ['-q', join(home, '.ssh/id_ed25519')], {
        env: { ...environment, SSH_ASKPASS: join(home, 'ask'), SSH_ASKPASS_REQUIRE: 'force' },
      });
      expect(await list(environment)).toMatchObject(listedNothing);
    } finally {
      agent.kill();
      await once(agent, 'exit');
    }
  });

  test('uses a key file when ssh-agent is gone', async () => {
    inSsh('id_ed25519', server.privateKey);
    expect(await list({ SSH_AUTH_SOCK: '/nowhere' })).toMatchObject(listedNothing);
  });

  test('reports what was tried when nothing works', async () => {
    expect(await list()).toMatchObject({ code: 1, stderr: expect.stringMatching(/no credentials/) as unknown });
    await makeKey(join(home, '.ssh/id_rsa'), 'rsa');
    const { code, stderr } = await list({ SSH_AUTH_SOCK: '/nowhere' });
    expect({ code, stderr }).toMatchObject({ code: 1, stderr: expect.stringMatching(/authorized_keys/) as unknown });
    expect(stderr).toMatch(/ssh-agent at SSH_AUTH_SOCK/);
  });

  test('uses a password from a file, and never prints it', async () => {
    const open = async (text: string) => {
      const path = join(home, 'password');
      writeFileSync(path, text, { mode: 0o600 });
      const url = server.url('by-password').replace(`${server.user}@`, `${passwordUser.name}@`);
      const credentials = { kind: 'node-file', path } as const;
      const store = await openStore(
        { url, credentials, options: { hostKeys: [server.hostKey] } },
        { signal, onNode: true },
      );
      return await listed(store).finally(() => store.close());
    };
    expect(await open(`${passwordUser.password}\n`)).toEqual([]);
    const refused = await open('hunter2').catch((error: unknown) => error);
    expect(refused).toMatchObject({ reason: 'store-credentials-refused' });
    expect(JSON.stringify(refused) + String(refused)).not.toContain('hunter2');
  });
});
