/** Logins that work with ssh must give us a root shell. Each case has its own sshd, with a user who needs real sudo. */
import { execFileSync, spawn } from 'node:child_process';
import { generateKeyPairSync, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { build } from 'esbuild';
import { SshLoginPool, type SshLogin } from '../../plugin/connect/ssh/logins.ts';
import { Terminal } from '../../plugin/report/terminal.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll, testRows } from '../support/local/tier.ts';
import { makeKey, startSftp, type SftpServer } from './stores/sftp-server.ts';

const password = String.raw`it's a "$ecret" \n`;
const { platform, env } = process;
const caseMs = 120_000;
let work: string;
let stack: AsyncDisposableStack;
const file = (name: string) => join(work, name);
const read = (name: string) => readFileSync(file(name), 'utf8');
const write = (name: string, text: string, mode = 0o600) => writeFileSync(file(name), text, { mode });
const sh = (line: string) => execFileSync('/bin/sh', ['-ec', line], { cwd: work, env, encoding: 'utf8' });

beforeEach(() => {
  work = temporaryFolder();
  chmodSync(work, 0o755);
  stack = new AsyncDisposableStack();
});
afterEach(async () => {
  Object.defineProperties(process, { platform: { value: platform }, env: { value: env } });
  await stack.disposeAsync();
});

interface Site {
  readonly user?: string;
  readonly sshd?: readonly string[];
  readonly sudoers?: string;
  /** Lines of ssh_config. WORK stands for the case's folder. */
  readonly config?: readonly string[];
  readonly prepare?: (server: SftpServer) => unknown;
  readonly isWindows?: boolean;
  readonly environment?: NodeJS.ProcessEnv;
  /** Every question that the user sees for two nodes, with the answer. */
  readonly dialog?: readonly (readonly [RegExp, string])[];
}

async function setUp(site: Site): Promise<SftpServer> {
  const { user = 'jane', sshd = [], config = [], sudoers = 'ALL ALL=(ALL) NOPASSWD: ALL' } = site;
  for (const name of ['ca', 'host']) await makeKey(file(name), 'ed25519');
  sh('ssh-keygen -q -s ca -I host -h -n 127.0.0.1 host.pub');
  const server = await startSftp({
    passwordUser: { name: user, password, shell: '/bin/bash', sudoers: `Defaults !fqdn\n${sudoers}` },
    settings: [`TrustedUserCAKeys ${file('ca.pub')}`, ...sshd.map((line) => line.replace('WORK', work))],
  });
  stack.defer(() => server.stop());
  chmodSync(join(server.directory, 'authorized_keys'), 0o644);
  write('key', server.privateKey);
  write('known', `[127.0.0.1]:${server.port} ${server.hostKey}\n`);
  const lines = ['Host cp*', ...config, 'Host *', 'HostName 127.0.0.1', `Port ${server.port}`, 'IdentityFile WORK/key'];
  lines.push('UserKnownHostsFile WORK/known', 'GlobalKnownHostsFile /dev/null', 'IdentityAgent WORK/agent');
  write('config', lines.join('\n').replaceAll('WORK', work));
  write('ssh', `#!/bin/sh\nexec /usr/bin/ssh -F ${file('config')} "$@"\n`, 0o755);
  await site.prepare?.(server);
  process.env = { PATH: `${work}:${env['PATH']}`, TMPDIR: work, ...site.environment };
  if (site.isWindows === true) Object.defineProperty(process, 'platform', { value: 'win32' });
  return server;
}

/** A user at a terminal who gives these answers, and then only presses Enter. */
function loginsWith(answers: readonly string[]): { readonly logins: SshLoginPool; readonly asked: string[] } {
  const tty = () => Object.assign(new PassThrough(), { isTTY: true });
  const [stdin, stderr, asked] = [tty(), tty(), [] as string[]];
  stderr.setEncoding('utf8').on('data', (text: string) => {
    if (text.endsWith('\n')) return;
    const answer = answers[asked.push(text) - 1] ?? '';
    setImmediate(() => stdin.write(`${answer}\n`));
  });
  const terminal = new Terminal({ stdin, stdout: tty(), stderr, env: {} });
  return { logins: stack.use(new SshLoginPool({ terminal, signal: new AbortController().signal })), asked };
}

/** Holds three sessions at once, as doctor does, and checks that data, errors and exit codes arrive unchanged. */
async function expectRootShell({ root }: SshLogin): Promise<void> {
  const held = [await root.open(['cat']), await root.open(['cat'])];
  const bytes = randomBytes(500_000);
  for (const stream of held) stream.write(bytes);
  await Promise.all(held.map((stream) => once(stream, 'readable')));
  const ran = await root.run(['/bin/sh', '-c', 'id -u\necho "it\'s over" >&2; exit 3']);
  expect(ran).toEqual({ code: 3, stdout: '0\n', stderr: "it's over\n" });
  for (const stream of held) expect((await buffer(stream.end())).equals(bytes)).toBe(true);
  await expect(buffer(await root.open(['/bin/sh', '-c', 'echo full >&2; exit 1']))).rejects.toMatchObject({
    why: 'full',
  });
}

const noKey = () => rmSync(file('key'));
const lockKey = () => sh('ssh-keygen -q -p -N sesame -f key');
const certify = () => sh("rm key; ssh-keygen -q -t ed25519 -N '' -f key; ssh-keygen -q -s ca -I jane -n jane key.pub");
function moveKeyToAgent(asUser = ''): void {
  const pid = /SSH_AGENT_PID=(\d+)/.exec(sh(`${asUser} ssh-agent -a ${file('agent')}`))?.[1];
  stack.defer(() => void process.kill(Number(pid)));
  sh('SSH_AUTH_SOCK=agent ssh-add -q key; rm key*');
}
const greet = ({ files }: SftpServer) => writeFileSync(join(files, '.bashrc'), 'printf "Authorized use only\\n> "\n');
const sudoWithPassword = 'ALL ALL=(ALL) ALL';
const typesPassword = [/^Password of jane@/, password] as const;

testRows<readonly [string, Site]>({
  usual: [
    ['a user certificate', { prepare: certify }],
    [
      'a greeting from .bashrc, and requiretty',
      { prepare: greet, sudoers: 'Defaults requiretty\nALL ALL=(ALL) NOPASSWD: ALL' },
    ],
    [
      'MaxSessions 2, and one password for ssh and sudo',
      { sshd: ['MaxSessions 2'], prepare: noKey, sudoers: sudoWithPassword, dialog: [typesPassword] },
    ],
    [
      'a password and MaxSessions 2, on Windows',
      { isWindows: true, sshd: ['MaxSessions 2'], prepare: noKey, dialog: [typesPassword] },
    ],
  ],
  others: [
    [
      'a user certificate in the agent',
      {
        prepare: () => {
          certify();
          moveKeyToAgent();
        },
      },
    ],
    [
      'a user certificate and KUBECTL_ETCD_SSH_CLIENT=ssh, on Windows',
      { isWindows: true, prepare: certify, environment: { KUBECTL_ETCD_SSH_CLIENT: 'ssh' } },
    ],
    [
      'a key and a sudo password, on Windows',
      { isWindows: true, sudoers: sudoWithPassword, dialog: [[/^\[sudo]/, password]] },
    ],
    [
      'a host that is known only by its CA',
      {
        sshd: ['HostKey WORK/host', 'HostCertificate WORK/host-cert.pub'],
        config: ['StrictHostKeyChecking yes'],
        prepare: () => write('known', `@cert-authority * ${read('ca.pub')}`),
      },
    ],
    [
      'a PKCS#8 key',
      {
        prepare: (server) => {
          const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
          write('key', String(privateKey.export({ type: 'pkcs8', format: 'pem' })));
          return server.authorize(sh('ssh-keygen -y -f key'));
        },
      },
    ],
    ['an @ in the user name', { user: 'jane@corp.example' }],
    [
      'requiretty, use_pty and a sudo password',
      { sudoers: `Defaults requiretty,use_pty\n${sudoWithPassword}`, dialog: [[/^\[sudo]/, password]] },
    ],
    ['a mistyped password', { prepare: noKey, dialog: [[/^Password/, 'typo'], typesPassword] }],
    [
      'a password through PAM',
      {
        sshd: ['UsePAM yes', 'KbdInteractiveAuthentication yes', 'PasswordAuthentication no'],
        prepare: noKey,
        dialog: [typesPassword],
      },
    ],
    ['a passphrase', { prepare: lockKey, dialog: [[/passphrase/, 'sesame']] }],
    ['an unknown host key', { prepare: () => write('known', ''), dialog: [[/SHA256:[^]*yes\/no/, 'yes']] }],
    ['a password at a jump host', { config: ['ProxyJump jane@bastion'], prepare: noKey, dialog: [typesPassword] }],
    [
      'a password at a jump host, on Windows',
      { isWindows: true, config: ['ProxyJump jane@bastion'], prepare: noKey, dialog: [typesPassword] },
    ],
    [
      'a password behind a ProxyCommand',
      { config: ['ProxyCommand ssh -W %h:%p jane@bastion'], prepare: noKey, dialog: [typesPassword] },
    ],
    [
      'settings for interactive use',
      {
        config: [
          'RequestTTY force',
          'RemoteCommand tmux',
          'ControlMaster auto',
          'ControlPath WORK/own',
          'ControlPersist yes',
        ],
      },
    ],
    [
      'a connection that the user has open',
      {
        config: ['ControlPath WORK/own'],
        prepare: () => {
          sh('./ssh -fMN jane@cp1 > /dev/null 2>&1; rm key');
          stack.defer(() => void sh('./ssh -q -O exit jane@cp1'));
        },
      },
    ],
  ],
})(
  'logs in with %s',
  async (_title, site) => {
    const { user = 'jane', dialog = [] } = site;
    await setUp(site);
    const { logins, asked } = loginsWith(dialog.map(([, answer]) => answer));
    const [first] = await Promise.all([logins.logIn(`${user}@cp1`), logins.logIn(`${user}@cp2`)]);
    await expectRootShell(first);
    expect(asked).toEqual(dialog.map(([question]) => expect.stringMatching(question)));
  },
  caseMs,
);

testRows<readonly [string, Site, string]>({
  usual: [],
  others: [
    ['gives no password', { prepare: noKey }, 'ssh-refused'],
    ['does not confirm the host key', { prepare: () => write('known', '') }, 'ssh-host-key'],
  ],
})(
  'gives up if the user %s',
  async (_title, site, reason) => {
    await setUp(site);
    const { logins, asked } = loginsWith([]);
    await expect(logins.logIn('jane@cp1')).rejects.toMatchObject({ reason, exit: 5 });
    expect(asked).toHaveLength(1);
    await expectNothingLeft();
  },
  caseMs,
);

testRows<readonly [string, Site]>({
  usual: [],
  others: [
    ['plain sudo', {}],
    ['a greeting and requiretty', { prepare: greet, sudoers: 'Defaults requiretty\nALL ALL=(ALL) NOPASSWD: ALL' }],
  ],
})('with %s, a command can clean up after a closed stream or a lost connection', async (_title, site) => {
  await setUp(site);
  const { root } = await loginsWith([]).logins.logIn('jane@cp1');
  const start = async () => {
    const stream = await root.open([
      '/bin/sh',
      '-c',
      'touch "$0"; echo; cat; rm "$0"',
      file('kubectl-etcd-ssh.remote'),
    ]);
    await once(
      stream.on('error', () => undefined),
      'readable',
    );
    return stream;
  };
  (await start()).destroy();
  while (existsSync(file('kubectl-etcd-ssh.remote'))) await sleep(50);

  const stream = await start();
  process.kill(Number.parseInt(leftovers().find((line) => line.includes('ControlMaster=yes')) ?? ''), 'SIGKILL');
  await expect(buffer(stream)).rejects.toMatchObject({ reason: 'ssh-command-failed' });
  await expectNothingLeft();
  await expect(root.run(['true'])).rejects.toMatchObject({ reason: 'ssh-unreachable' });
});

test.each([
  ['is missing', noKey, /no such identity: \S+key/],
  ['has a passphrase', lockKey, /key has a passphrase/],
])(
  'without a terminal, says that the key %s',
  async (_title, prepare, why) => {
    await setUp({ prepare });
    const terminal = new Terminal({
      stdin: new PassThrough(),
      stdout: new PassThrough(),
      stderr: new PassThrough(),
      env: {},
    });
    const loginPool = stack.use(new SshLoginPool({ terminal, signal: new AbortController().signal }));
    await expect(loginPool.logIn('jane@cp1')).rejects.toMatchObject({
      reason: 'ssh-refused',
      why: expect.stringMatching(why),
    });
  },
  caseMs,
);

test(
  "never reuses a passphrase if ssh is too old to mark the server's questions",
  async () => {
    await setUp({ prepare: lockKey });
    write('ssh', read('ssh').replace('exec', '[ "$1" != -V ] || { echo OpenSSH_8.4p1 >&2; exit; }\nexec'));
    const { logins, asked } = loginsWith(['sesame', 'sesame']);
    await Promise.all([logins.logIn('jane@cp1'), logins.logIn('jane@cp2')]);
    expect(asked).toEqual([expect.stringContaining('passphrase'), expect.stringContaining('passphrase')]);
  },
  caseMs,
);

test(
  'accepts an ssh:// URL',
  async () => {
    const { port } = await setUp({ config: ['Port 1'] });
    const { root } = await loginsWith([]).logins.logIn(`ssh://jane@cp1:${port}`);
    expect((await root.run(['printenv', 'SUDO_USER'])).stdout).toBe('jane\n');
  },
  caseMs,
);

/** The folders of this case's logins, and the ssh processes that use them. */
function leftovers(): string[] {
  const folders = readdirSync(work).filter((name) => name.startsWith('kubectl-etcd-ssh.'));
  return [...folders, ...sh(`pgrep -af '${work}/[k]ubectl-etcd-ssh' || :`).split('\n').filter(Boolean)];
}

async function expectNothingLeft(): Promise<void> {
  for (let tries = 0; tries < 100 && leftovers().length > 0; tries += 1) await sleep(100);
  expect(leftovers()).toEqual([]);
}

/** Starts test/support/local/log-in.ts, and returns once it has logged in. */
async function startProgram(before: string, destination: string): Promise<{ kill: () => void; who: string }> {
  const entryPoints = [join(import.meta.dirname, '../support/local/log-in.ts')];
  await build({
    entryPoints,
    outfile: file('log-in.cjs'),
    bundle: true,
    platform: 'node',
    loader: { '.sh': 'text' },
    external: ['cpu-features', '*.node'],
  });
  const line = `${before} ${process.execPath} ${file('log-in.cjs')} ${destination} 2>&1`;
  const child = spawn('/bin/sh', ['-c', line], { env: { PATH: '/usr/sbin:/usr/bin:/bin' } });
  const said = String(await once(child.stdout, 'data'));
  const [, pid, who = said] = /^(\d+) (.*)\n$/.exec(said) ?? [];
  const kill = () => {
    if (existsSync(`/proc/${pid}`)) process.kill(Number(pid), 'SIGKILL');
  };
  stack.defer(kill);
  return { kill, who };
}

test(
  "under sudo, logs in with the caller's agent and known hosts, and leaves nothing behind when killed",
  async () => {
    const { pid, files, port } = await setUp({});
    const asJane = `nsenter -t ${pid} -m setpriv --reuid jane --regid 64777 --clear-groups`;
    sh(`mkdir ${files}/.ssh; cp known ${files}/.ssh/known_hosts; chown -R --reference ${files} ${files} .`);
    moveKeyToAgent(asJane);
    const { kill, who } = await startProgram(
      `SSH_AUTH_SOCK=${file('agent')} ${asJane} sudo TMPDIR=${work}`,
      `jane@127.0.0.1:${port}`,
    );
    expect(who).toBe('root jane');
    // The folder, the shared connection and the command.
    expect(leftovers()).toHaveLength(3);
    kill();
    await expectNothingLeft();
  },
  caseMs,
);

testAll(
  "under sudo, still logs in with root's keys",
  async () => {
    const { pid } = await setUp({});
    chmodSync(file('config'), 0o644);
    const sudo = `nsenter -t ${pid} -m setpriv --reuid jane sudo env PATH=${work}`;
    expect((await startProgram(sudo, 'jane@cp1')).who).toBe('root jane');
  },
  caseMs,
);

testAll(
  "under sudo, reports the caller's changed host key if root doesn't know the host",
  async () => {
    const { pid, port } = await setUp({ config: ['UserKnownHostsFile WORK/known-%u', 'User other'] });
    chmodSync(file('config'), 0o644);
    write('known-jane', `[127.0.0.1]:${port} ${read('host.pub')}`, 0o644);
    const sudo = `nsenter -t ${pid} -m setpriv --reuid jane sudo env PATH=${work}`;
    expect((await startProgram(sudo, 'cp1')).who).toMatch(/the host key of \S+ has changed/);
  },
  caseMs,
);

testRows<readonly [string, Site, RegExp]>({
  usual: [],
  others: [
    ['a key that others can read', { prepare: () => chmodSync(file('key'), 0o644) }, /chmod 600 \S+key/],
    ['a user certificate on Windows', { isWindows: true, prepare: certify }, /set KUBECTL_ETCD_SSH_CLIENT=ssh/],
  ],
})(
  'tries no second client after a refusal, and names the way in with %s',
  async (_title, site, advice) => {
    await setUp({ ...site, sshd: ['PasswordAuthentication no'] });
    await expect(loginsWith([]).logins.logIn('jane@cp1')).rejects.toMatchObject({
      reason: 'ssh-refused',
      next: expect.stringMatching(advice),
    });
  },
  caseMs,
);

testRows<readonly [string, () => unknown]>({
  usual: [],
  others: [
    ['a default key', () => sh('mv key .ssh/id_ed25519')],
    ['a key in the agent', () => moveKeyToAgent()],
  ],
})(
  'logs in without an ssh program, with %s',
  async (_title, placeKey) => {
    const { port } = await setUp({});
    mkdirSync(file('.ssh'));
    sh('mv known .ssh/known_hosts');
    placeKey();
    const variables = `HOME=${work} PATH=/nowhere SSH_AUTH_SOCK=${file('agent')}`;
    expect((await startProgram(variables, `jane@127.0.0.1:${port}`)).who).toBe('root jane');
  },
  caseMs,
);
