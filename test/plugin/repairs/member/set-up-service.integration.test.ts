import { spawnSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync } from 'node:fs';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { expect, test } from '@jest/globals';
import { readTar } from '../../../../core/base/files/archive/read-tar.ts';
import { writeTar } from '../../../../core/base/files/archive/write-tar.ts';
import { withOwnersByName } from '../../../../plugin/repairs/member/service-files.ts';
import setUpService from '../../../../plugin/repairs/member/set-up-service.sh';
import { withFiles } from '../../../../plugin/deliver/send-files.ts';
import { PrivateTempDirectory } from '../../../../plugin/snapshot-files/private-folder.ts';

test.each([
  ['cp', 'second'],
  ['mv', 'first'],
])(
  'after an interruption between two calls of %s, the certificate and its key come from the %s run',
  async (command, kept) => {
    await using work = await PrivateTempDirectory.create(0);
    const pki = work.file('pki');
    const run = async (content: string, prelude = '') => {
      const texts = {
        accounts: '',
        folders: '',
        owners: '',
        contexts: '',
        unit: 'sample',
        [`root${pki}/cert`]: content,
        [`root${pki}/key`]: content,
      };
      const files = Object.entries(texts).map(([path, text]) => ({
        path,
        mode: 0o600,
        sizeBytes: text.length,
        bytes: [Buffer.from(text)],
      }));
      const { script, input } = withFiles(setUpService.replaceAll('/var/lib/kubectl-etcd', work.path), files);
      const bareMachine = 'systemctl() { [ "$1" != is-active ]; }; pidof() { false; }';
      return spawnSync('/bin/sh', ['-c', [bareMachine, prelude, script].join('\n')], { input: await buffer(input) })
        .status;
    };
    const stopsAtSecondFile = `${command}() { case " $*" in *" ${pki}/"*) [ -z "\${seen:-}" ] || exit 9; seen=yes;; esac; command ${command} "$@"; }`;
    expect(await run('first', stopsAtSecondFile)).toBe(9);
    for (const content of ['second', 'third']) {
      expect(await run(content)).toBe(0);
      expect(readdirSync(pki).map((name) => readFileSync(`${pki}/${name}`, 'utf8'))).toEqual([kept, kept]);
    }
  },
);

/** The commands with which the script creates accounts and sets owners on a machine that has no accounts yet. */
async function ownershipCommands(lists: (folder: string) => Record<string, string>, key: { uid: number; gid: number }) {
  await using work = await PrivateTempDirectory.create(0);
  mkdirSync(work.file('disk/lost+found'), { recursive: true });
  mkdirSync(work.file('used/member'), { recursive: true });
  const entries = [
    ...Object.entries({ contexts: '', unit: 'sample', ...lists(work.path) }).map(([path, text]) => ({
      path,
      mode: 0o600,
      bytes: Buffer.from(text),
    })),
    { path: `root${work.path}/peer.key`, mode: 0o640, ...key, bytes: Buffer.from('key') },
  ];
  const archive = readTar(writeTar(Readable.from(entries), { modifiedAt: new Date() }));
  const { script, input } = withFiles(
    setUpService.replaceAll('/var/lib/kubectl-etcd', work.path),
    withOwnersByName(archive, work.file('data')),
  );
  const machine = [
    'systemctl() { [ "$1" != is-active ]; }; pidof() { false; }; id() { echo etcd; }',
    'made=; getent() { case "$made" in *" $1:$2 "*) ;; *) made="$made $1:$2 "; false ;; esac; }',
    ...['groupadd', 'useradd', 'usermod', 'chown'].map((name) => `${name}() { echo ${name} "$@"; }`),
  ];
  const ran = spawnSync('/bin/sh', ['-c', [...machine, script].join('\n')], { input: await buffer(input) });
  expect(ran.stderr.toString()).toBe('');
  return ran.stdout
    .toString()
    .trim()
    .replace(/ \S*\//g, ' ')
    .split('\n');
}

const addsEtcd = ['groupadd --system etcd', 'useradd --system --gid etcd --no-create-home --shell nologin etcd'];

test.each<[string, (folder: string) => Record<string, string>, { uid: number; gid: number }, string[]]>([
  [
    'gives files to accounts of the same name, whatever their numbers',
    (folder) => ({ accounts: 'etcd 997 etcd 995\n', folders: `700 997 995 ${folder}/data\n` }),
    { uid: 997, gid: 995 },
    [...addsEtcd, 'chown etcd:etcd data', 'chown etcd:etcd peer.key'],
  ],
  [
    'keeps a supplementary group through which etcd reads its key',
    () => ({ accounts: 'etcd 997 etcd 995\n', groups: 'ssl-cert 110 etcd\n', folders: '' }),
    { uid: 0, gid: 110 },
    [...addsEtcd, 'groupadd --system ssl-cert', 'usermod --append --groups ssl-cert etcd', 'chown 0:ssl-cert peer.key'],
  ],
  [
    'gives the file of a nameless user to root',
    () => ({ accounts: '', folders: '' }),
    { uid: 1000, gid: 1000 },
    ['chown 0:0 peer.key'],
  ],
  [
    'keeps the number of an etcd that runs without a name',
    (folder) => ({ accounts: '', folders: `700 1001 1001 ${folder}/data\n` }),
    { uid: 1001, gid: 1001 },
    ['chown 1001:1001 data', 'chown 1001:1001 peer.key'],
  ],
  [
    "takes over a new disk's mount point, but not a folder that is in use",
    (folder) => ({
      accounts: 'etcd 997 etcd 995\n',
      folders: `700 997 995 ${folder}/disk\n700 997 995 ${folder}/used\n`,
    }),
    { uid: 0, gid: 0 },
    [...addsEtcd, 'chown etcd:etcd disk', 'chown 0:0 peer.key'],
  ],
])('%s', async (_, lists, key, expected) => {
  expect(await ownershipCommands(lists, key)).toEqual(expected);
});
