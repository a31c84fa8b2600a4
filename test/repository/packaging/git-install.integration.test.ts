/**
 * Installs from a git URL with the real npm, package.json and scripts. To take seconds, the program is one line, and
 * tiny packages come from a registry on loopback.
 */
import { execFile } from 'node:child_process';
import { cp, mkdir, mkdtemp, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect } from '@jest/globals';
import { create } from 'tar';
import manifest from '../../../package.json' with { type: 'json' };
import { checkout } from '../../lab/where.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { everything, testEach } from '../../support/local/tier.ts';

const nodePackage = `node-linux-${process.arch}`;
const work = temporaryFolder();
const repository = join(work, 'repository');
const published = new Map<string, string | Buffer>();
/** The npm commands that downloaded Node.js, in order. */
const downloaders: unknown[] = [];
const registry = createServer(({ url = '', headers }, response) => {
  if (url === `/${nodePackage}.tgz`) downloaders.push(headers['npm-command']);
  response.writeHead(published.has(url) ? 200 : 404).end(published.get(url));
});
const registryUrl = () => `http://127.0.0.1:${(registry.address() as AddressInfo).port}`;

async function run(program: string, ...argv: readonly string[]): Promise<string> {
  const env = { PATH: process.env['PATH'], HOME: work, npm_config_registry: registryUrl() };
  return (await promisify(execFile)(program, argv, { cwd: repository, env })).stdout;
}

async function publish(name: string, version: string): Promise<void> {
  await mkdir(join(work, name, 'bin'), { recursive: true });
  await writeFile(join(work, name, 'package.json'), JSON.stringify({ name, version }));
  await writeFile(join(work, name, 'bin/node'), `#!/bin/sh\nexec '${process.execPath}' "$@"\n`, { mode: 0o755 });
  published.set(`/${name}.tgz`, await create({ cwd: work, gzip: true }, [name]).concat());
  const dist = { tarball: `${registryUrl()}/${name}.tgz` };
  published.set(`/${name}`, JSON.stringify({ name, versions: { [version]: { name, version, dist } } }));
}

async function commitProgram(output: string): Promise<void> {
  await writeFile(join(repository, 'main.cjs'), `process.stdout.write('${output}')`);
  await run('git', 'add', '.');
  await run('git', '-c', 'user.name=test', '-c', 'user.email=test@localhost', 'commit', '--allow-empty', '-m', output);
}

beforeAll(async () => {
  await listenLocally(registry);
  const optionalDependencies = { [nodePackage]: '24.0.0' };
  for (const [name, version] of Object.entries({ ...manifest.dependencies, ...optionalDependencies })) {
    await publish(name, version);
  }
  for (const path of ['packaging', '.npmrc']) {
    await cp(join(checkout, path), join(repository, path), { recursive: true });
  }
  await writeFile(
    join(repository, 'package.json'),
    JSON.stringify({ ...manifest, devDependencies: {}, optionalDependencies }),
  );
  await writeFile(
    join(repository, 'build.ts'),
    "(await import('node:fs')).cpSync('main.cjs', 'dist/program/kubectl-etcd.cjs');",
  );
  await run('npm', 'install', '--package-lock-only');
  await run('git', 'init');
});
afterAll(() => void registry.close());

testEach(['--install-links', '--no-install-links'], ['--install-links'])(
  'a global install with %s unpacks Node.js only after the clone is prepared',
  async (flag) => {
    const prefix = await mkdtemp(join(work, 'prefix-'));
    const node = join(prefix, 'lib/node_modules/kubectl-etcd/node_modules', nodePackage, 'bin/node');
    downloaders.length = 0;
    for (const output of everything ? ['installed', 'upgraded'] : ['installed']) {
      await commitProgram(output);
      await run(
        'npm',
        'install',
        '-g',
        flag,
        '--allow-git=all',
        `--prefix=${prefix}`,
        `--cache=${prefix}/cache`,
        `git+file://${repository}`,
      );
      expect(await run(node, join(prefix, 'bin/kubectl-etcd'))).toBe(output);
    }
    // The preparation runs `npm ci`. An earlier download would be unpacked while the destination is being replaced.
    expect(downloaders[0]).toBe('ci');
  },
  120_000,
);
