/** The last release, built from this repository's history, for tests that upgrade from it. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { cached } from './cache.ts';
import { downloading } from './closed-network.ts';
import { run } from './command.ts';
import { checkout } from './where.ts';

export const release = { version: '0.4.0', commit: '5df1eb98c' };

/**
 * The folder with the release's source and its dist/. Needs Git's history and npm's registry the first time, unless
 * KUBECTL_ETCD_TEST_RELEASE names such a folder.
 */
export async function lastRelease(): Promise<string> {
  return (
    process.env['KUBECTL_ETCD_TEST_RELEASE'] ??
    (await cached({
      name: `release-${release.commit}`,
      what: `kubectl-etcd ${release.version}`,
      make: async ({ directory }) => {
        const archive = join(directory, 'source.tar');
        await run(['git', 'archive', '--output', archive, release.commit], { cwd: checkout });
        await run(['tar', '--extract', '--file', archive], { cwd: directory });
        await run(downloading(['npm', 'ci', '--ignore-scripts', '--no-audit', '--no-fund']), { cwd: directory });
        await run(['npm', 'run', 'build'], { cwd: directory });
        for (const name of ['source.tar', 'node_modules']) await rm(join(directory, name), { recursive: true });
      },
    }))
  );
}
