import { beforeEach, expect, test } from '@jest/globals';
import { createHash, randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  DistributionRestoreService,
  receiveSnapshot,
  deletePartialFile,
} from '../../../agent/distributions/restore-service.ts';
import type { DetectedEtcdConfig } from '../../../agent/setups/driver.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const snapshot = randomBytes(300_000);
const file = {
  name: 'prod.db',
  sizeBytes: snapshot.length,
  sha256: createHash('sha256').update(snapshot).digest('hex'),
};
let work: string;
let stateDirectory: string;
beforeEach(() => {
  work = temporaryFolder();
  stateDirectory = join(work, 'state');
});

async function* sent(bytes: Buffer, broken = false): AsyncGenerator<Buffer, void, undefined> {
  for (let at = 0; at < bytes.length; at += 64_000) yield await Promise.resolve(bytes.subarray(at, at + 64_000));
  if (broken) throw new Error('the caller disconnected');
}
const arrive = (path: string, bytes: AsyncIterable<Buffer>) =>
  receiveSnapshot({ path, hostPath: '/snapshots/prod.db', file, bytes, node: 'cp1', stateDirectory });

test('stores an uploaded snapshot with mode 0600, and accepts the same upload again', async () => {
  const path = join(work, 'snapshots/prod.db');
  await arrive(path, sent(snapshot));
  await arrive(path, sent(snapshot));
  expect(readFileSync(path).equals(snapshot)).toBe(true);
  expect(statSync(path).mode & 0o777).toBe(0o600);
  expect(readdirSync(join(work, 'snapshots'))).toEqual(['prod.db']);
  expect(readdirSync(stateDirectory)).toEqual([]);
});

test.each([
  ['cut off', () => sent(snapshot, true), 'the caller disconnected'],
  ['altered in transit', () => sent(Buffer.alloc(snapshot.length)), 'the received snapshot differs'],
  ['longer than announced', () => sent(Buffer.concat([snapshot, snapshot])), 'the received snapshot differs'],
])('leaves no file or new directory if the upload is %s', async (_, bytes, message) => {
  mkdirSync(join(work, 'own'));
  await expect(arrive(join(work, 'own/prod/snapshot_prod.db'), bytes())).rejects.toThrow(message);
  expect(readdirSync(join(work, 'own'))).toEqual([]);
  expect(readdirSync(stateDirectory)).toEqual([]);
});

test('refuses to overwrite a different file with the same name', async () => {
  const path = join(work, 'prod.db');
  for (const other of ['short', 'x'.repeat(snapshot.length)]) {
    writeFileSync(path, other);
    await expect(arrive(path, sent(snapshot))).rejects.toMatchObject({
      reason: 'file-exists',
      exit: 5,
      what: expect.stringMatching(/: \/snapshots\/prod\.db$/),
    });
    expect(readFileSync(path, 'utf8')).toBe(other);
  }
});

test('deletes only its own partial file after being killed mid-transfer', async () => {
  const path = join(work, 'snapshots/prod.db');
  const held = Promise.withResolvers<undefined>();
  const arriving = Promise.withResolvers<undefined>();
  async function* stuck(): AsyncGenerator<Buffer, void, undefined> {
    yield snapshot.subarray(0, 1000);
    arriving.resolve(undefined);
    await held.promise;
    throw new Error('killed');
  }
  const receiving = arrive(path, stuck());
  await arriving.promise;
  expect(existsSync(`${path}.part`)).toBe(true);
  writeFileSync(join(work, 'snapshots/etcd-snapshot-cp1-1700000000'), 'its own');
  await deletePartialFile(stateDirectory);
  expect(readdirSync(join(work, 'snapshots'))).toEqual(['etcd-snapshot-cp1-1700000000']);
  held.resolve(undefined);
  await expect(receiving).rejects.toThrow('killed');
  await deletePartialFile(stateDirectory);
});

function serviceOf(managedBy: string | undefined): DistributionRestoreService {
  const etcd = { managedBy, source: '/etc/etcd.yaml', dataDir: '/var/lib/rancher/k3s/server/db/etcd' };
  const detect = () => Promise.resolve({ etcd } as DetectedEtcdConfig);
  return new DistributionRestoreService({ node: 'cp1', hostRoot: work, stateDirectory }, detect);
}

test.each([
  [undefined, 'no installer manages'],
  ['kops', 'does not use snapshots from this node'],
])('refuses a snapshot, and writes nothing, if the installer is %s', async (installer, what) => {
  await expect(serviceOf(installer).receive(file, sent(snapshot))).rejects.toMatchObject({
    reason: 'handover-refused',
    what: expect.stringContaining(what),
  });
  expect(readdirSync(work)).toEqual([]);
});

test('refuses a second snapshot only while the first is arriving', async () => {
  const service = serviceOf('k3s');
  const [started, cutOff] = [Promise.withResolvers<undefined>(), Promise.withResolvers<Buffer>()];
  async function* stalled(): AsyncGenerator<Buffer, void, undefined> {
    started.resolve(undefined);
    yield await cutOff.promise;
  }
  const first = service.receive(file, stalled());
  await Promise.race([started.promise, first]);
  await expect(service.receive(file, sent(snapshot))).rejects.toMatchObject({ reason: 'handover-refused' });
  cutOff.reject(new Error('the caller disconnected'));
  await expect(first).rejects.toThrow('the caller disconnected');
  await expect(service.receive(file, stalled())).rejects.toThrow('the caller disconnected');
});
