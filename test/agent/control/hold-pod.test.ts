import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { beforeEach, expect, jest, test } from '@jest/globals';
import { holdPodWithoutRuntime } from '../../../agent/control/hold-pod.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { etcdPod as pod } from './etcd-pod.ts';

let folder: string;
const run = jest.fn<(argv: readonly string[]) => Promise<string>>(() => Promise.resolve(''));
const read = (path: string) => readFile(join(folder, path), 'utf8').catch(() => undefined);
const copy = { ...pod, file: `${pod.file}.bak`, aside: `${pod.aside}.bak` };
const hold = () => holdPodWithoutRuntime([pod, copy], { root: new HostFilesystem(folder), node: 'cp1', run });

async function write(path: string, text: string): Promise<void> {
  await mkdir(dirname(join(folder, path)), { recursive: true });
  await writeFile(join(folder, path), text);
}

beforeEach(async () => {
  folder = temporaryFolder();
  await write(pod.file, 'kind: Pod');
  await write('/proc/7/comm', 'kubectl-etcd\n');
});

test('moves the manifest aside and restarts the kubelet, also when repeated', async () => {
  await hold();
  await hold();
  expect([await read(pod.file), await read(pod.aside)]).toEqual([undefined, 'kind: Pod']);
  expect(run.mock.calls.slice(-2).map(([argv]) => argv.join(' '))).toEqual([
    'systemctl reset-failed kubelet.service',
    'systemctl try-restart kubelet.service',
  ]);
});

test('leaves the manifest in place while etcd still runs', async () => {
  await write('/proc/42/comm', 'etcd\n');
  await expect(hold()).rejects.toMatchObject({ reason: 'data-in-use' });
  expect(await read(pod.file)).toBe('kind: Pod');
});

test('never overwrites the manifest that it has moved aside', async () => {
  await hold();
  await write(pod.file, 'another');
  await expect(hold()).rejects.toMatchObject({ reason: 'manifest-came-back' });
  expect(await read(pod.aside)).toBe('kind: Pod');
});

test('moves a copy of the manifest too before it restarts the kubelet', async () => {
  await write(copy.file, 'a copy');
  let atRestart;
  run.mockImplementationOnce(async () => {
    atRestart = [await read(pod.file), await read(copy.file), await read(copy.aside)];
    return '';
  });
  await hold();
  expect(atRestart).toEqual([undefined, undefined, 'a copy']);
});
