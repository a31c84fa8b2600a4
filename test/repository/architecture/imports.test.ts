/** Enforces the section "Rooms" of CONTRIBUTING.md. A rule that no longer matches anything fails too, so that it gets deleted. */
import { describe, expect, test } from '@jest/globals';
import { cyclesIn, files, imports, read, sides, within, type Import } from './import-graph.ts';

/** Packages for building and testing, which are not bundled. */
const tools = [
  '@jest/globals',
  '@typescript/native',
  'esbuild',
  'fast-check',
  'jest',
  'jest-environment-node',
  'oxfmt',
  'oxlint',
  'oxlint-tsgolint',
  'protobufjs',
  'typescript',
];

/** The only places that may import these packages. */
const onlyIn: Readonly<Record<string, readonly string[]>> = {
  '@kubernetes/client-node': ['plugin/connect/kubeconfig/client-node.ts'],
  ws: ['plugin/connect/agent'],
  '@grpc/proto-loader': ['core/cluster/grpc'],
  '@peculiar/asn1-x509': [
    'core/cluster/access/certificates.ts',
    'core/cluster/access/sign-certificate.ts',
    'core/cluster/certificates',
  ],
  '@peculiar/asn1-schema': [
    'core/cluster/access/certificates.ts',
    'core/cluster/access/sign-certificate.ts',
    'core/cluster/certificates',
  ],
  commander: ['plugin/main.ts', 'plugin/command-line', 'plugin/commands'],
  '@aws-sdk/client-s3': ['core/backups/store/s3'],
  '@noble/ciphers': ['core/data/keyspace/decrypt.ts'],
  '@grpc/grpc-js': ['core/api/member/etcd3-client.ts'],
  etcd3: ['core/api/member/etcd3-client.ts'],
  ssh2: ['core/backups/store/sftp', 'plugin/connect/ssh'],
  'age-encryption': ['core/backups/seal', 'plugin/snapshot-source/identity-file.ts'],
  'crc-32': ['core/base/encoding/crc32c.ts'],
  tar: ['core/base/files/archive'],
};

/**
 * Returns the room (a folder such as agent/etcd) of a path. A file outside any such folder, like agent/main.ts, counts
 * as a room by itself.
 */
const roomOf = (path: string): string => path.split('/').slice(0, 2).join('/');
const arrow = ({ from, to }: Import): string => `${from} -> ${to}`;
const isOurs = (path: string): boolean => sides.some((side) => within(path, side));

const roomsAndLooseFiles = [...new Set(files.map(roomOf))].sort();
const betweenRooms = imports.filter(({ from, to }) => isOurs(to) && roomOf(from) !== roomOf(to));

describe('rooms', () => {
  test.each([
    ['core', ['agent', 'plugin', 'test']],
    ['agent', ['plugin', 'test']],
    ['plugin', ['agent', 'test']],
  ])('%s imports nothing from %s', (side, others) => {
    const own = imports.filter(({ from }) => within(from, side));
    expect(own.length).toBeGreaterThan(10);
    expect(own.filter(({ to }) => others.some((other) => within(to, other))).map(arrow)).toEqual([]);
  });

  test('CONTRIBUTING.md lists every source folder ("room"), and each imports only from lower layers', () => {
    const [, lists = ''] = /```rooms\n([^]*?)```/.exec(read('CONTRIBUTING.md')) ?? [];
    const levels = new Map<string, number>();
    let side = '';
    for (const [level, line] of lists.split('\n').entries()) {
      side = /^\w+/.exec(line)?.[0] ?? side;
      for (const room of line.slice(8).split(' ').filter(Boolean)) levels.set(`${side}/${room}`, level);
    }
    expect([...levels.keys()].sort()).toEqual(roomsAndLooseFiles);
    const levelOf = (path: string) => levels.get(roomOf(path)) ?? 0;
    const upwards = betweenRooms.filter(({ from, to }) => levelOf(from) >= levelOf(to));
    expect(upwards.map(arrow)).toEqual([]);
  });

  test('no command imports another', () => {
    const commandOf = (path: string) => /^plugin\/commands\/([^/]+)\//.exec(path)?.[1];
    const amongCommands = imports.filter(
      ({ from, to }) => commandOf(from) !== undefined && within(to, 'plugin/commands'),
    );
    expect(amongCommands.length).toBeGreaterThan(10);
    expect(amongCommands.filter(({ from, to }) => commandOf(from) !== commandOf(to)).map(arrow)).toEqual([]);
  });

  test('commands send only requests that read, and leave changes to the rooms below', async () => {
    const own = imports.filter(({ from, to }) => within(from, 'plugin/commands') && within(to, 'core'));
    const sent: { readonly from: string; readonly name: string; readonly method: string | undefined }[] = [];
    for (const { from, to } of own.filter(({ to }) => read(to).includes('defineEndpoint({'))) {
      const groups = (await import(`../../../${to}`)) as Record<string, Record<string, { method: string }> | undefined>;
      for (const [, group = '', name = ''] of read(from).matchAll(/(\w+)\.(\w+)\.request\(/g)) {
        if (group in groups) sent.push({ from, name, method: groups[group]?.[name]?.method });
      }
    }
    expect(sent.length).toBeGreaterThan(5);
    expect(sent.filter(({ method }) => method !== 'GET')).toEqual([]);
  });

  test('files do not import each other in a cycle, not even for types', () => {
    expect(cyclesIn(imports)).toEqual([]);
  });

  test.each([
    ['ab ac bd cd', []],
    ['ab bc cd db', ['b -> c -> d -> b']],
  ])('given the imports %s, finds the cycles %j', (pairs, cycles) => {
    expect(cyclesIn(pairs.split(' ').map(([from = '', to = '']) => ({ from, to })))).toEqual(cycles);
  });

  test('only plugin/report and the entry points write to standard output and standard error', () => {
    const entryPoints = [
      'agent/http/bridge.ts',
      'agent/in-place/scratch-control-plane.ts',
      'agent/install/keeper.ts',
      'agent/main.ts',
      'agent/run-agent.ts',
    ];
    const writers = files.filter((file) => /process\.std(out|err)\.write|console\.(log|error|warn)/.test(read(file)));
    expect(writers.filter((file) => !within(file, 'plugin/report')).sort()).toEqual(entryPoints);
  });
});

describe('packages', () => {
  test.each(Object.entries(onlyIn))('%s is imported only in %s', (name, allowed) => {
    const importing = imports.filter(({ to }) => within(to, name));
    expect(importing.length).toBeGreaterThan(0);
    expect(importing.filter(({ from }) => !allowed.some((place) => within(from, place)))).toEqual([]);
  });

  test('package.json lists exactly the packages that are imported', () => {
    // The programs bundle every package, so npm needs to install none. packaging/prepare.cjs explains bundleDependencies.
    const { dependencies, devDependencies, bundleDependencies } = JSON.parse(read('package.json')) as Record<
      'dependencies' | 'devDependencies' | 'bundleDependencies',
      object
    >;
    expect(Object.keys(dependencies)).toEqual(bundleDependencies);
    const bundled = Object.keys({ ...dependencies, ...devDependencies }).filter(
      (name) => !name.startsWith('@types/') && !tools.includes(name),
    );
    const used = imports
      .filter(({ to }) => !to.startsWith('node:') && !isOurs(to) && !/\.(json|yaml|sh)$/.test(to))
      .map(({ to }) => to.split('/', to.startsWith('@') ? 2 : 1).join('/'));
    expect([...new Set(used)].sort()).toEqual(bundled.sort());
  });
});
