/** Runs the manifest-editing commands on a manifest written by kubeadm. */
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as line from './recover-lines.ts';

const kubeadms = `spec:
  containers:
  - command:
    - etcd
    - --advertise-client-urls=https://10.99.0.11:2379
    - --initial-cluster=cp1=https://10.99.0.11:2380
    - --name=cp1
    image: etcd
`;
let folder = '';
beforeEach(() => {
  folder = mkdtempSync('/tmp/recover-lines-');
  writeFileSync(join(folder, 'etcd.yaml'), kubeadms);
});
afterEach(() => rmSync(folder, { recursive: true, force: true }));

/** Runs a command in the test directory, leaving out the part that waits for etcd. */
function typed(what: string): void {
  const here = what.replaceAll('/etc/kubernetes/manifests', folder);
  execFileSync('sh', ['-c', here.replace(/ && until [^]*$/, '')]);
}
const manifest = () => readFileSync(join(folder, 'etcd.yaml'), 'utf8');

test('adds --force-new-cluster right after the program name, removes it again, and leaves no extra files', () => {
  typed(line.forceNewCluster);
  expect(manifest()).toBe(kubeadms.replace('- etcd\n', '- etcd\n    - --force-new-cluster\n'));
  expect(readdirSync(folder)).toEqual(['etcd.yaml']);
  typed(line.flagOut);
  expect(manifest()).toBe(kubeadms);
});
