/** Keeps second implementations out of the source, where the first one has a safeguard that is easy to forget. */
import { posix } from 'node:path';
import { expect, test } from '@jest/globals';
import { files, read } from './sources.ts';

test("every restart of the kubelet first resets systemd's start limit", () => {
  const restarts = files.flatMap((file) =>
    [...read(file).matchAll(/systemctl\W+(?:try-)?(?:re)?start\b[\w ',-]*\bkubelet/g)].map(({ index, input }) => ({
      file,
      statement: input.slice(input.lastIndexOf(';\n', index), index),
    })),
  );
  expect(restarts.length).toBeGreaterThan(3);
  expect(restarts.filter(({ statement }) => !/withStartLimitReset\(|reset-failed/.test(statement))).toEqual([]);
});

/** The files that rename or sync by themselves, and why they can't use core/base/files/durable.ts. */
const ownRenamesAndSyncs = {
  'agent/backup/drill/write-database.ts': 'writes a scratch file',
  'agent/control/static-pod-control.ts': 'hides a manifest for a moment',
  'agent/data-dir/raise-commit.ts': 'changes a log in place',
  'agent/data-guard/block-start.ts': "must get ahead of etcd's next start, and syncs afterwards",
  'agent/etcd-tools/build-data.ts': "flushes another program's output",
  'agent/etcd-tools/patch.ts': 'writes into a tree that is synced and renamed as a whole',
  'agent/http/log.ts': 'rotates a log',
  'agent/operation/steps/exchange-certificates.ts': 'renames several files back to back',
  'agent/operation/steps/exchange.ts': 'probes whether a rename works',
  'agent/operation/steps/move-data.ts': 'renames several files back to back',
  'core/backups/compact.ts': 'writes a scratch file',
  'core/cluster/etcd/database-copy.ts': 'flushes a scratch file',
  'core/base/files/durable.ts': 'is the implementation',
  'core/base/files/rename-without-overwrite.ts': 'is part of the implementation',
  'core/base/files/sequential-file-writer.ts': 'is part of the implementation',
  'core/cluster/restore/built-in-restore.ts': 'writes into a tree that is synced and renamed as a whole',
  'plugin/keys/indexed-keys.ts': 'writes a cache with checksums',
  'plugin/repairs/restore/output-directory.ts': 'renames several files back to back',
};

test('files are renamed and synced only by core/base/files/durable.ts, apart from the listed exceptions', () => {
  const renames = /import \{[^}]*\brename(?:Sync)?\b[^}]*\} from 'node:fs|\b(?:fs|promises)\.rename/;
  const syncs = /\.(?:data)?sync\(\)|\bf(?:data)?sync(?:Sync)?\(|\bflush: true/;
  const found = files.filter((file) => renames.test(read(file)) || syncs.test(read(file)));
  expect(found.sort()).toEqual(Object.keys(ownRenamesAndSyncs).sort());
});

test("steps reach other members only through their context, which the preflight's rehearsal uses too", () => {
  const steps = files.filter((file) => file.startsWith('agent/operation/steps/'));
  expect(steps.length).toBeGreaterThan(10);
  const ownWays = /peerMemberEndpoint|whyNotServing|createMemberReach|ownEndpointOf/;
  expect(steps.filter((file) => ownWays.test(read(file)))).toEqual([]);
});

test('commands send only requests that read, and leave changes to the modules below', async () => {
  const sent: { readonly from: string; readonly name: string; readonly method: string | undefined }[] = [];
  for (const from of files.filter((file) => file.startsWith('plugin/commands/'))) {
    const imported = [...read(from).matchAll(/'([./]+\/core\/[^']+\.ts)'/g)].map(([, to = '']) =>
      posix.join(from, '..', to),
    );
    for (const to of imported.filter((file) => read(file).includes('defineEndpoint({'))) {
      const groups = (await import(`../../../${to}`)) as Record<string, Record<string, { method: string }> | undefined>;
      for (const [, group = '', name = ''] of read(from).matchAll(/(\w+)\.(\w+)\.request\(/g)) {
        if (group in groups) sent.push({ from, name, method: groups[group]?.[name]?.method });
      }
    }
  }
  expect(sent.length).toBeGreaterThan(5);
  expect(sent.filter(({ method }) => method !== 'GET')).toEqual([]);
});
