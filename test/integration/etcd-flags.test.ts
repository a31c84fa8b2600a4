import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from '@jest/globals';
import { setEtcdFlags } from '../../agent/config-files/edit-manifest.ts';
import { findEtcdContainer, parseManifest } from '../../agent/config-files/static-manifest.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { etcdVersions } from '../lab/where.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

/**
 * Checks the manifest editor's assumptions against real etcd. Each run exits quickly, because the member's name is not
 * in its initial cluster.
 */
describe.each(etcdVersions)('etcd %s', (version) => {
  const run = async (words: readonly string[], environment: Readonly<Record<string, string>> = {}) => {
    const work = temporaryFolder();
    const etcd = join(await directoryOfEtcd(version), 'etcd');
    const ran = spawnSync(etcd, words, { cwd: work, env: environment, encoding: 'utf8', timeout: 20_000 });
    return { said: `${ran.stdout}${ran.stderr}`, code: ran.status };
  };
  const complaint = /couldn't find local name|conflicting environment variable/;

  test('refuses to start with both a flag and its variable, even an empty one', async () => {
    for (const value of ['b=http://127.0.0.1:1', '']) {
      const { said, code } = await run(['--initial-cluster=c=http://127.0.0.1:1'], { ETCD_INITIAL_CLUSTER: value });
      expect(said).toMatch(/conflicting environment variable/);
      expect(code).toBe(1);
    }
  });

  test('passes the check for conflicting flags and variables when there is no conflict', async () => {
    const { said } = await run(['--initial-cluster=c=http://127.0.0.1:1', '--name=a']);
    expect(complaint.exec(said)?.[0]).toBe("couldn't find local name");
  });

  test('uses the edited value with repeated flags, single-dash flags and variables', async () => {
    const wrong = 'c=http://127.0.0.1:1';
    const pod = (container: object) =>
      JSON.stringify({
        kind: 'Pod',
        metadata: { name: 'etcd' },
        spec: { containers: [{ name: 'etcd', ...container }] },
      });
    for (const container of [
      { command: ['etcd', '-name=x', `--initial-cluster=${wrong}`, '--name', 'y'] },
      { command: ['etcd', `--initial-cluster=${wrong}`], env: [{ name: 'ETCD_NAME', value: 'x' }] },
      { command: ['etcd'], args: [`--initial-cluster=${wrong}`] },
    ]) {
      const edited = parseManifest(Buffer.from(setEtcdFlags(pod(container), new Map([['name', 'wanted']]))), 'x');
      const found = edited === undefined ? undefined : findEtcdContainer(edited, 'cp1');
      if (found === undefined) throw new Error('no etcd');
      const { said } = await run(found.argv.slice(1), found.environment);
      expect(said).toMatch(/couldn't find local name \\?"wanted\\?" in the initial cluster/);
    }
  });

  test('ignores flags when it has a configuration file', async () => {
    const folder = temporaryFolder();
    const file = join(folder, 'etcd.yaml');
    writeFileSync(file, `name: of-the-file\ninitial-cluster: c=http://127.0.0.1:1\ndata-dir: ${folder}/data\n`);
    const { said } = await run([`--config-file=${file}`, '--name=of-the-flag']);
    expect(said).toMatch(/couldn't find local name \\?"of-the-file\\?"/);
  });
});
