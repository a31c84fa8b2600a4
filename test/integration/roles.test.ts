/**
 * Runs every command against a healthy cluster with the restricted roles. Each must show the true state or say which
 * role it needs.
 */
import { describe, expect, test } from '@jest/globals';
import { mkdirSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import type { Command } from 'commander';
import { kubectlEtcd } from '../../plugin/commands/program.ts';
import { Terminal } from '../../plugin/report/terminal.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testEach, testRows } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

const roles = ['read-only', 'backup'] as const;
const yes = '-y --cluster-name local';

/**
 * The command lines each role may run, and their expected output. A role may also run the commands of the roles before
 * it.
 */
const allowed: Readonly<Record<(typeof roles)[number], Readonly<Record<string, RegExp>>>> = {
  'read-only': {
    status: /3 of 3 healthy .* LATEST VERIFIED BACKUP/,
    doctor: /3 of 3 members vote|^WARNING/m,
    'member list': /(?: (?:leader|voter) +yes\n.*){3}/,
    top: /3 of 3 members answer/,
    check: /same data +passed[^]*\nwrites +unknown +the access file of \S+ does not allow this/,
    'alarm list': /no alarms/,
    'alarm disarm': /no alarms/,
    'certs check': /certificates are fine/,
    'config get': /quota-backend-bytes/,
    'logs n1 --tail 1': /"msg"/,
    'schedule list': /^main /m,
    'schedule status': /1 of 1 schedules on time/,
    'access list': /^tester@local +good/m,
    'access show': /(?: answers .*\n.*){3}/,
    version: /^n3 +\d/m,
    'snapshot verify a.db': /intact/,
    'snapshot keys a.db': /./,
  },
  backup: {
    'snapshot save b.db': /Saved b\.db/,
    'snapshot diff a.db': /Brought back: +nothing/,
    'schedule run main': /Saved .* to nas/,
    'get /k': /value: v/,
    'ls /': /\/k/,
    'history --deleted': /No deletions/,
    usage: /live/,
    'watch --for 1s': /0 writes/,
  },
};

const onlyForAdmins = [
  ...[
    'save nas',
    'save node:///backups --no-encryption',
    'list',
    'list node:///backups',
    'copy a.db nas',
    'import a.db nas',
  ].map((line) => `snapshot ${line}`),
  ...['verify', 'status', 'objects', 'keys', 'usage'].map((name) => `snapshot ${name} latest`),
  'snapshot get latest cm/a',
  'snapshot open a.db',
  'snapshot restore latest --data-dir restored',
  'snapshot put-back cm/a --snapshot latest',
  `snapshot delete nas a.db ${yes}`,
  `snapshot prune --keep-last 1 ${yes}`,
  ...['add other node:///backups', 'list', 'test', 'test node:///backups', `remove nas ${yes}`].map(
    (line) => `store ${line}`,
  ),
  'schedule set main --keep-last 1',
  'schedule remove main',
  'drill',
  'drill a.db',
  'bundle show latest',
  'bundle extract latest pki',
  `restore a.db ${yes}`,
  `recover ${yes}`,
  ...['rejoin', 'add', 'replace', 'remove', 'start'].map((name) => `member ${name} n2 ${yes}`),
  'member move-leader n2',
  'member promote n2',
  'operation list',
  'operation show r-7kq2m',
  ...['resume', 'rollback', 'abandon'].map((name) => `operation ${name} r-7kq2m ${yes}`),
  'kept list',
  `kept delete --all ${yes}`,
  `put /k w ${yes}`,
  `del /k ${yes}`,
  `defrag n1 ${yes}`,
  `compact --revision latest ${yes}`,
  `config repair n1 ${yes}`,
  `config set log-level=warn ${yes}`,
  `readdress ${yes}`,
  'member fence',
  'salvage --node n1 --dry-run',
  `certs renew ${yes}`,
  'certs auto off',
  'certs kubeconfig',
  'certs workers',
  'certs publish --dry-run',
  'access save more.json',
  'access revoke tester@local',
  `access replace-ca ${yes}`,
];

/** The refusals that the second tier checks: commands that would destroy data, widen access or reveal keys. */
const mostDangerous = [
  'snapshot save',
  'snapshot delete',
  'store add',
  'schedule set',
  'bundle extract',
  'restore',
  'recover',
  'member remove',
  'operation rollback',
  'kept delete',
  'put',
  'del',
  'certs kubeconfig',
  'access save',
];

/** Commands that need no access file: they use the API server, SSH or --endpoints, or make no connection. */
const withoutAccessFile = ['undelete', 'install', 'uninstall', 'rebuild', 'member update', 'completion'];
const outageOrDrasticAdvice =
  /quorum is lost|QUORUM LOST|does not answer|do not answer|no member|--dead|etcd (?:restore|recover|rebuild|member rejoin)/;

function helpsOf(command: Command, path: readonly string[] = []): [path: string, help: string][] {
  if (command.commands.length === 0) return [[path.join(' '), command.helpInformation()]];
  return command
    .createHelp()
    .visibleCommands(command)
    .flatMap((command) => helpsOf(command, [...path, command.name()]));
}

const terminal = new Terminal({
  stdin: new PassThrough(),
  stdout: new PassThrough(),
  stderr: new PassThrough(),
  env: {},
});
const helps = new Map(
  helpsOf(
    kubectlEtcd({ terminal, environment: {}, signal: new AbortController().signal, run: () => Promise.resolve() }),
  ),
);
const commandOf = (line: string) => [...helps.keys()].find((path) => `${line} `.startsWith(`${path} `)) ?? '';

let work: string;
let cluster: LocalCluster;
const plugin = (line: string) =>
  runPlugin(line.split(' '), { environment: { ...cluster.environment, HOME: work }, cwd: work });

useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  mkdirSync(join(work, 'store'));
  for (const line of [
    `put /k v ${yes}`,
    `store add nas node://${work}/store --no-encryption`,
    'schedule set main --every 1d --store nas',
    'schedule run main',
    'snapshot save a.db',
    ...roles.map((role) => `access save ${role}.json --name ${role} --role ${role}`),
  ]) {
    expectCode(await plugin(line), 0);
  }
});

test('the role tables list every command', () => {
  const lines = [...roles.flatMap((role) => Object.keys(allowed[role])), ...onlyForAdmins, ...withoutAccessFile];
  expect(new Set(lines.map(commandOf))).toEqual(new Set(helps.keys()));
});

describe.each(roles)('with the role %s', (role) => {
  const run = (line: string) => plugin(`${line.replace('node://', `node://${work}`)} --access ${role}.json`);
  const expectDocumented = (line: string, code: number | null) =>
    expect(helps.get(commandOf(line))).toMatch(new RegExp(`^ {2}${code} {2}`, 'm'));
  const isBackup = role === 'backup';

  testRows({ usual: Object.entries(allowed[role]), others: isBackup ? Object.entries(allowed['read-only']) : [] })(
    '%s works and shows the real state',
    async (line, state) => {
      const { code, stdout, stderr } = await run(line);
      expect(stdout).toMatch(state);
      expect(stdout + stderr).not.toMatch(outageOrDrasticAdvice);
      // `check` and `doctor` also measure this machine's speed, which can affect their exit code.
      expect(['check', 'doctor'].includes(line) ? [0, 3] : [0]).toContain(code);
      if (line === 'top') expect(stdout.includes('Top writers are not shown')).toBe(!isBackup);
    },
    90_000,
  );

  // Without --all, each role tries only commands of the next higher role.
  testEach(
    [...onlyForAdmins, ...(isBackup ? [] : Object.keys(allowed.backup))],
    isBackup ? onlyForAdmins.filter((line) => mostDangerous.includes(commandOf(line))) : Object.keys(allowed.backup),
  )(
    '%s is refused with an error that names the role',
    async (line) => {
      const { code, stdout, stderr } = await run(line);
      expect(stderr).toMatch(
        new RegExp(`error: the access file of ${role} does not allow this\\n[^]*its role is ${role}`),
      );
      expect(stdout + stderr).not.toMatch(outageOrDrasticAdvice);
      expect(code).toBe(5);
      expectDocumented(line, code);
    },
    90_000,
  );
});

test('names the role in the error if the role may not reach a store through the agents', async () => {
  await using server = createServer((socket) => socket.destroy());
  const environment = {
    HOME: work,
    PATH: process.env['PATH'],
    AWS_ENDPOINT_URL: `http://127.0.0.1:${await listenLocally(server)}`,
    AWS_ACCESS_KEY_ID: 'test-id',
    AWS_SECRET_ACCESS_KEY: 'test-secret',
  };
  const argv = ['snapshot', 'list', 's3://backups/local', '--access', 'read-only.json'];
  expect((await runPlugin(argv, { environment, cwd: work })).stderr).toContain('read-only does not allow this');
}, 90_000);

test('a read-only access file still shows a real outage', async () => {
  const follower = /^\w+ +(n\d) .* voter /m.exec((await plugin('member list')).stdout)?.[1];
  await cluster.killEtcd(follower ?? '');
  expect(await plugin('status --access read-only.json')).toMatchObject({
    code: 3,
    stdout: expect.stringContaining('2 of 3 healthy'),
  });
  const { stdout } = await plugin('member list --access read-only.json');
  expect(stdout).toMatch(new RegExp(` ${follower} .* no: `));
  expect(stdout.match(/ yes$/gm)).toHaveLength(2);
}, 90_000);
