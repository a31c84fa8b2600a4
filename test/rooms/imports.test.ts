import { describe, expect, test } from '@jest/globals';
import { globSync, readFileSync } from 'node:fs';
import { dirname, join, relative, resolve } from 'node:path';
import ts from 'typescript';

/**
 * The arrows of the design: plugin -> core <- agent, and within them who alone may know a library. A rule that nothing matches any more is an
 * error too: then it guards a room that has gone.
 */
const root = resolve(import.meta.dirname, '../..');
const rooms = ['core', 'agent', 'plugin'] as const;

/** What builds and tests, and travels with nobody. */
const tools = [
  '@grpc/grpc-js',
  '@jest/globals',
  'esbuild',
  'eslint',
  'fast-check',
  'jest',
  'jest-environment-node',
  'prettier',
  'protobufjs',
  'typescript',
  'typescript-eslint',
];

/** Who alone may import a package. */
const onlyIn: Readonly<Record<string, readonly string[]>> = {
  '@kubernetes/client-node': ['plugin/connect/kubeconfig/client-node.ts'],
  ws: ['plugin/connect/agent'],
  '@grpc/proto-loader': ['agent/grpc', 'agent/etcd', 'agent/host/runtime'],
  '@peculiar/asn1-x509': ['core/access/certificates.ts', 'core/access/sign-certificate.ts', 'core/certificates'],
  '@peculiar/asn1-schema': ['core/access/certificates.ts', 'core/access/sign-certificate.ts', 'core/certificates'],
  commander: ['plugin/main.ts', 'plugin/commands', 'plugin/commands/completion'],
  '@aws-sdk/client-s3': ['core/store/s3'],
  '@noble/ciphers': ['agent/keys/decrypt.ts'],
  etcd3: ['agent/keys/etcd3-client.ts'],
  ssh2: ['core/store/sftp', 'plugin/connect/ssh'],
  'age-encryption': ['core/seal'],
  'crc-32': ['core/crc32c.ts'],
  tar: ['core/files/archive'],
};

interface Import {
  readonly from: string;
  readonly to: string;
}

const files = rooms.flatMap((room) => globSync(`${room}/**/*.ts`, { cwd: root }));
const imports = files.flatMap((from) =>
  ts
    .preProcessFile(readFileSync(join(root, from), 'utf8'), true, true)
    .importedFiles.map(({ fileName }): Import => ({
      from,
      to: fileName.startsWith('.') ? relative(root, join(root, dirname(from), fileName)) : fileName,
    })),
);

const within = (path: string, room: string) => path === room || path.startsWith(`${room}/`);

describe('imports', () => {
  test('there are some, in every room', () => {
    for (const room of rooms) expect(imports.filter(({ from }) => within(from, room)).length).toBeGreaterThan(10);
  });

  test.each([
    ['core', ['agent', 'plugin', 'test']],
    ['agent', ['plugin', 'test']],
    ['plugin', ['agent', 'test']],
  ])('%s imports nothing of %s', (room, others) => {
    expect(imports.filter(({ from, to }) => within(from, room) && others.some((other) => within(to, other)))).toEqual(
      [],
    );
  });

  test.each(Object.entries(onlyIn))('%s is imported only in %s', (name, allowed) => {
    const importing = imports.filter(({ to }) => within(to, name));
    expect(importing.length).toBeGreaterThan(0);
    expect(importing.filter(({ from }) => !allowed.some((room) => within(from, room)))).toEqual([]);
  });

  test('CONTRIBUTING.md lists every room, and each imports only rooms below it', () => {
    const [, lists = ''] = /```rooms\n([^]*?)```/.exec(readFileSync(join(root, 'CONTRIBUTING.md'), 'utf8')) ?? [];
    const levels = new Map<string, number>();
    let side = '';
    for (const [level, line] of lists.split('\n').entries()) {
      side = /^\w+/.exec(line)?.[0] ?? side;
      for (const room of line.slice(8).split(' ').filter(Boolean)) levels.set(`${side}/${room}`, level);
    }
    const roomOf = (path: string) => path.split('/').slice(0, 2).join('/');
    expect([...levels.keys()].sort()).toEqual([...new Set(files.map(roomOf))].sort());
    const upwards = imports.flatMap(({ from, to }) => {
      const [above, below] = [roomOf(from), roomOf(to)];
      const isSameSide = above !== below && within(below, above.split('/')[0] ?? '');
      return isSameSide && (levels.get(above) ?? 0) >= (levels.get(below) ?? 0) ? [`${from} -> ${to}`] : [];
    });
    expect(upwards).toEqual([]);
  });

  test('only main.ts wires: nothing imports it', () => {
    expect(imports.filter(({ to }) => /^(agent|plugin)\/main\.ts$/.test(to))).toEqual([]);
  });

  test('every package that is imported stands in package.json, and every one there is imported', () => {
    // The programs have them all in them: whoever installs the package needs none.
    const { devDependencies } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as {
      devDependencies: Record<string, string>;
    };
    const bundled = Object.keys(devDependencies).filter((name) => !name.startsWith('@types/') && !tools.includes(name));
    const used = new Set(
      imports
        .map(({ to }) => to)
        .filter(
          (to) => !to.startsWith('node:') && !rooms.some((room) => within(to, room)) && !/\.(json|yaml|sh)$/.test(to),
        )
        .map((to) =>
          to
            .split('/')
            .slice(0, to.startsWith('@') ? 2 : 1)
            .join('/'),
        ),
    );
    expect([...used].sort()).toEqual(bundled.sort());
  });

  test('standard output and standard error belong to the report room and the two mains', () => {
    const writers = files.filter((file) =>
      /process\.std(out|err)\.write|console\.(log|error|warn)/.test(readFileSync(join(root, file), 'utf8')),
    );
    expect(
      writers.filter(
        (file) =>
          !/^(plugin\/report\/|(agent|plugin)\/main\.ts$|agent\/serve(\/bridge)?\.ts$|agent\/resident\/keep\.ts$)/.test(
            file,
          ),
      ),
    ).toEqual([]);
  });
});
