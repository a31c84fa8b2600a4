import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import { expect, test } from '@jest/globals';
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
        contexts: '',
        unit: 'sample',
        [`root${pki}/cert`]: content,
        [`root${pki}/key`]: content,
      };
      const owner = { uid: process.getuid?.(), gid: process.getgid?.() };
      const files = Object.entries(texts).map(([path, text]) => ({
        ...owner,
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
