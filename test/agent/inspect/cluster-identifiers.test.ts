import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { readClusterIdentifiers } from '../../../agent/inspect/cluster-identifiers.ts';
import { caIdentitiesInPemBundle } from '../../../core/cluster/certificates/cluster-authorities.ts';
import { kubeSystemKey } from '../../../core/data/keyspace/cluster-uid.ts';
import { writeKubeadmPki } from '../../support/local/kubeadm-pki.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let folder: string;
beforeEach(() => void (folder = temporaryFolder()));

const etcd = { find: () => Promise.resolve({ etcd: { dataDir: '/var/lib/etcd' } }) };
const marks = () => readClusterIdentifiers(etcd, { root: new HostFilesystem(folder), node: 'cp1' });
const field = (number: number, ...parts: (Buffer | string)[]) => {
  const bytes = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.from([number * 8 + 2, bytes.length]), bytes]);
};

test("reads the API server's CA, also after its manifest was moved away", async () => {
  expect(await marks()).toEqual({ authorities: [] });
  const authorities = caIdentitiesInPemBundle(writeKubeadmPki(folder, 'cp1', 'none').certificate);
  expect(await marks()).toEqual({ authorities });
  rmSync(join(folder, 'etc/kubernetes/manifests'), { recursive: true });
  expect(await marks()).toEqual({ authorities });
});

test('finds a protobuf namespace that spans two reads, after a damaged copy of it', async () => {
  const metadata = field(1, field(1, 'kube-system'), field(5, '91fe22b0'));
  const value = ['k8s\0', field(1, field(1, 'v1'), field(2, 'Namespace')), field(2, metadata)];
  const key = field(1, kubeSystemKey);
  const database = Buffer.alloc(2 * 1024 * 1024);
  key.copy(database, 5000);
  Buffer.concat([key, Buffer.from([0x10, 4, 0x18, 4, 0x20, 1]), field(5, ...value)]).copy(database, 1024 * 1024 - 20);
  mkdirSync(join(folder, 'var/lib/etcd/member/snap'), { recursive: true });
  writeFileSync(join(folder, 'var/lib/etcd/member/snap/db'), database);
  expect((await marks()).uid).toBe('91fe22b0');
});
