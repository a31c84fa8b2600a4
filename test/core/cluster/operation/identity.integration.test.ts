/** Compares the predicted IDs of a restored cluster with those that etcd's tools assign and a real etcd lists. */
import { afterAll, describe, expect, test } from '@jest/globals';
import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import fc from 'fast-check';
import {
  restoredClusterIdentity,
  formatInitialClusterFlag,
  clusterIdentity,
} from '../../../../core/cluster/operation/identity.ts';
import * as v from 'valibot';
import { directoryOfEtcd } from '../../../lab/etcd-packages.ts';
import { etcdVersions } from '../../../lab/where.ts';
import { freePorts } from '../../../support/local/free-ports.ts';
import { killAndWait } from '../../../support/local/kill-and-wait.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const running: ChildProcess[] = [];
afterAll(() => Promise.all(running.map(killAndWait)));

const fixtures = resolve(import.meta.dirname, '../../data/snapshot/fixtures');
const environment = { ...process.env, ETCDCTL_API: '3' };

/** Restores and starts each member. @returns the cluster ID, then `NAME ID URL,URL` for each member that etcd lists. */
async function listedByEtcd(
  version: (typeof etcdVersions)[number],
  members: readonly { readonly name: string; readonly peerUrls: readonly string[] }[],
  clientPorts: readonly number[],
): Promise<string[]> {
  const bin = await directoryOfEtcd(version);
  const tool = join(bin, version === '3.4' ? 'etcdctl' : 'etcdutl');
  const snapshot = join(fixtures, version === '3.4' ? 'etcd-3.4.db' : 'etcd-3.5.db');
  const cluster = formatInitialClusterFlag(members);
  for (const [at, { name, peerUrls }] of members.entries()) {
    const data = join(work, version, name);
    const urls = `--initial-advertise-peer-urls=${peerUrls.join(',')}`;
    const all = [`--initial-cluster=${cluster}`, '--initial-cluster-token=r-7kq2m', `--name=${name}`, urls];
    execFileSync(tool, ['snapshot', 'restore', snapshot, `--data-dir=${data}`, ...all], {
      env: environment,
      stdio: 'pipe',
    });
    const client = `http://127.0.0.1:${clientPorts[at] ?? 0}`;
    const own = [`--data-dir=${data}`, `--listen-client-urls=${client}`, `--advertise-client-urls=${client}`];
    const peers = `--listen-peer-urls=${peerUrls.join(',')}`;
    running.push(
      spawn(join(bin, 'etcd'), [...own, peers, ...all, '--initial-cluster-state=existing'], { stdio: 'ignore' }),
    );
  }
  const ask = () =>
    execFileSync(
      join(bin, 'etcdctl'),
      [`--endpoints=http://127.0.0.1:${clientPorts[0] ?? 0}`, 'member', 'list', '-w', 'fields'],
      { env: environment, encoding: 'utf8', stdio: 'pipe' },
    );
  const endMs = Date.now() + 20_000;
  for (;;) {
    try {
      const listed = readFieldsOf(ask());
      // Each member publishes its name shortly after it starts.
      if (listed.every((line) => !line.startsWith(' '))) return listed;
      if (Date.now() > endMs) return listed;
      await sleep(200);
    } catch (error) {
      if (Date.now() > endMs) throw error;
      await sleep(200);
    }
  }
}

function readFieldsOf(text: string): string[] {
  const hex = (decimal: string | undefined) => BigInt(decimal ?? 0).toString(16);
  const members = text.split(/^(?="ID" )/m).slice(1);
  return [
    `cluster ${hex(/"ClusterID" : (\d+)/.exec(text)?.[1])}`,
    ...members
      .map((member) => {
        const urls = [...member.matchAll(/"PeerURL" : "([^"]+)"/g)].map(([, url]) => url);
        return `${/"Name" : "([^"]*)"/.exec(member)?.[1] ?? ''} ${hex(/"ID" : (\d+)/.exec(member)?.[1])} ${urls.sort().join(',')}`;
      })
      .sort(),
  ];
}

describe.each(etcdVersions)('etcd %s', (version) => {
  test('predicts the cluster and member IDs that a restore gives three members, one with several peer URLs', async () => {
    const ports = await freePorts(8);
    const url = (at: number) => `http://127.0.0.1:${ports[at] ?? 0}`;
    const members = [
      { name: 'n1', peerUrls: [url(0)] },
      // Reverse the URLs to check that we sort them as etcd does.
      { name: 'n2', peerUrls: [url(1), url(2), url(3)].sort().reverse() },
      { name: 'n3', peerUrls: [url(4)] },
    ];
    const said = restoredClusterIdentity(members, 'r-7kq2m');
    expect(await listedByEtcd(version, members, ports.slice(5))).toEqual([
      `cluster ${said.clusterId}`,
      ...said.members.map(({ name, id, peerUrls }) => `${name} ${id} ${[...peerUrls].sort().join(',')}`),
    ]);
  });
});

const url = fc
  .tuple(fc.nat(255), fc.integer({ min: 1, max: 65_535 }))
  .map(([host, port]) => `https://10.0.0.${host}:${port}`);
const members = fc.uniqueArray(
  fc.record({
    name: fc.string({ minLength: 1, maxLength: 8 }),
    peerUrls: fc.uniqueArray(url, { minLength: 1, maxLength: 3 }),
  }),
  { minLength: 1, maxLength: 5, selector: ({ name }) => name },
);

test('the predicted IDs depend on the cluster token, but not on the order of members or URLs', () => {
  fc.assert(
    fc.property(members, fc.string(), (some, token) => {
      const said = restoredClusterIdentity(some, token);
      expect(v.is(clusterIdentity, said)).toBe(true);
      const turned = restoredClusterIdentity(
        some.toReversed().map(({ name, peerUrls }) => ({ name, peerUrls: peerUrls.toReversed() })),
        token,
      );
      expect(turned.clusterId).toBe(said.clusterId);
      expect(new Map(turned.members.map(({ name, id }) => [name, id]))).toEqual(
        new Map(said.members.map(({ name, id }) => [name, id])),
      );
      expect(restoredClusterIdentity(some, `${token}2`).clusterId).not.toBe(said.clusterId);
    }),
  );
});

test('lists a member once per peer URL in --initial-cluster', () => {
  const identity = restoredClusterIdentity(
    [
      { name: 'a', peerUrls: ['https://1:1', 'https://2:1'] },
      { name: 'b', peerUrls: ['https://3:1'] },
    ],
    't',
  );
  expect(formatInitialClusterFlag(identity.members)).toBe('a=https://1:1,a=https://2:1,b=https://3:1');
});
