/** Runs a new node's fetch in a real shell. A script stands in for `kubectl exec`, and folders for the other nodes. */
import { beforeEach, expect, test } from '@jest/globals';
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { machine } from 'node:os';
import { join } from 'node:path';
import script from '../../../../plugin/deliver/pods/fetch-program.sh';
import { putFile } from '../../../support/local/put-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

type Files = Readonly<Record<string, string>>;

const sha256 = (text: string) => createHash('sha256').update(text).digest('hex');
const withList = (files: Files): Files => {
  const lines = Object.entries(files).map(([name, text]) => `${sha256(text)}  ${name}\n`);
  return { ...files, SHA256SUMS: lines.join('') };
};
const genuine = withList({ empty: '', 'modules/a.mjs': '12\n\0binary', node: '#!/bin/sh\necho v24\n' });

let work: string;
beforeEach(() => {
  work = temporaryFolder();
  write('bin', {
    chroot: '#!/bin/sh\nshift\nexec "$@"\n',
    kubectl: `#!/bin/bash
shift 6
[ "$1" = exec ] || exec ls ${work}/pods
pod=$2
shift 3
exec "\${@//new\\/program/pods/$pod}"
`,
  });
  write('host', { 'etc/kubernetes/admin.conf': '' });
  mkdirSync(join(work, 'new/program'), { recursive: true });
});

function write(folder: string, files: Files): void {
  for (const [name, text] of Object.entries(files)) putFile(join(work, folder, name), text, { mode: 0o755 });
}

function fetchProgram(architecture = machine()) {
  const checksums = [`${architecture}:${sha256(genuine['SHA256SUMS'] ?? '')}`, 's390x:0'];
  const { stdout, stderr } = spawnSync('sh', ['-c', script, 'sh', join(work, 'new/program'), '1.0', ...checksums], {
    env: { PATH: `${work}/bin:/usr/bin:/bin`, KUBECTL_ETCD_HOST_ROOT: join(work, 'host'), NODE_NAME: 'cp4' },
    encoding: 'utf8',
  });
  return { said: stdout + stderr, programs: readdirSync(join(work, 'new/program')) };
}

test('copies the program from the first pod whose files match the checksums', () => {
  write('pods/a-waiting', { nothing: '' });
  write('pods/b-own-list/1.0', withList({ node: 'forged' }));
  write('pods/c-altered/1.0', { ...genuine, node: 'forged' });
  write('pods/d-genuine/1.0', genuine);
  expect(fetchProgram()).toEqual({ said: expect.stringContaining('from d-genuine'), programs: ['1.0'] });
  for (const [name, text] of Object.entries(genuine)) {
    expect(readFileSync(join(work, 'new/program/1.0', name), 'utf8')).toBe(text);
  }
  expect(execFileSync(join(work, 'new/program/1.0/node'), { encoding: 'utf8' })).toBe('v24\n');
});

test('leaves nothing behind if no pod has the genuine program', () => {
  write('pods/altered/1.0', { ...genuine, node: 'forged' });
  expect(fetchProgram()).toEqual({ said: expect.stringContaining('no other pod has it'), programs: [] });
});

test('does nothing while an install is sending the program', () => {
  write('pods/genuine/1.0', genuine);
  write(`new/program/.arriving.${process.pid}`, { node: '' });
  expect(fetchProgram()).toEqual({ said: '', programs: [`.arriving.${process.pid}`] });
});

test('says why a worker, or a node of a new architecture, gets nothing', () => {
  write('pods/genuine/1.0', genuine);
  expect(fetchProgram('riscv64')).toEqual({ said: expect.stringContaining(`no ${machine()} node`), programs: [] });
  rmSync(join(work, 'host/etc'), { recursive: true });
  expect(fetchProgram()).toEqual({ said: expect.stringContaining("no administrator's kubeconfig"), programs: [] });
});

test('has nothing that Kubernetes would expand in a command', () => {
  expect(script).not.toMatch(/\$\$|\$\([A-Z_]+\)/);
});
