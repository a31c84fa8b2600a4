/** Changes the settings of three real members. The cases build on each other. */
import { expect, test } from '@jest/globals';
import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

let etcdDirectory = '';
let cluster: LocalCluster;
useLocalCluster({ quotaBytes: 2_000_000 }, (ready) => ({ cluster, etcdDirectory } = ready));

const agreed = '--yes --cluster-name local';
const plugin = (line: string) => runPlugin(line.split(' '), { environment: cluster.environment });
const etcdctl = () => [join(etcdDirectory, 'etcdctl'), `--endpoints=${cluster.member('n1').clientUrl}`] as const;

/** Each member's command and process ID. */
const descriptions = () => cluster.members.map(({ directory }) => readFileSync(join(directory, 'etcd.json'), 'utf8'));

async function expectQuotaOf64MiB(): Promise<void> {
  for (const { clientUrl } of cluster.members) {
    expect(await (await fetch(`${clientUrl}/metrics`)).text()).toContain('quota_backend_bytes 6.7108864e+07');
  }
}

async function valuesOf(name: string): Promise<string[] | undefined> {
  const { stdout } = await plugin(`config get ${name} -o json`);
  const { settings } = JSON.parse(stdout) as { settings: { members: { value: string }[] }[] };
  return settings[0]?.members.map(({ value }) => value);
}

test.each([
  ['asks for the unit of a tiny quota', `quota=8 ${agreed}`, 2, /has no unit.*config set quota=8GiB/s],
  ['refuses a quota that the data would already fill', `quota=8KiB ${agreed}`, 5, /would fill this quota/],
  [
    'refuses a heartbeat interval that is too long for the election timeout',
    `heartbeat-interval=500 ${agreed}`,
    5,
    /config set heartbeat-interval=500 election-timeout=5000/,
  ],
  ['rejects a flag that is not a supported setting', 'data-dir=/tmp', 2, /not a setting/],
  ['does nothing if a setting already has the requested value', `log-level=default ${agreed}`, 0, /Nothing to do/],
])('config set %s', async (_, words, code, says) => {
  const before = descriptions();
  const ran = await plugin(`config set ${words}`);
  expect(ran.stdout + ran.stderr).toMatch(says);
  expect(ran.code).toBe(code);
  expect(descriptions()).toEqual(before);
});

test('raising the quota of a full cluster makes it accept writes again', async () => {
  const [program, endpoint] = etcdctl();
  const input = 'x'.repeat(900_000);
  for (let key = 0; spawnSync(program, [endpoint, 'put', `/k${key}`], { input }).status === 0; key += 1);
  expect(execFileSync(program, [endpoint, 'alarm', 'list'], { encoding: 'utf8' })).toContain('NOSPACE');
  const ran = await plugin(`config set quota=64MiB ${agreed} -o json`);
  expect(ran).toMatchObject({ code: 0, stdout: expect.stringContaining('"outcome": "done"') });
  execFileSync(program, [endpoint, 'put', '/after'], { input });
  await expectQuotaOf64MiB();
}, 120_000);

test('rolls all members back to their previous settings if one fails to restart', async () => {
  await plugin('member move-leader n3');
  // etcd refuses to start with an option that is both a flag and a variable.
  const file = join(cluster.member('n2').directory, 'etcd.json');
  const description = JSON.parse(readFileSync(file, 'utf8')) as object;
  writeFileSync(file, JSON.stringify({ ...description, env: { ETCD_LOG_LEVEL: 'info' } }));
  const ran = await plugin(`config set log-level=warn quota=128MiB ${agreed}`);
  expect(ran).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/conflicting environment variable[^]*was rolled back/),
  });
  expect(await valuesOf('quota')).toEqual(['67108864', '67108864', '67108864']);
  await expectQuotaOf64MiB();
  expect(descriptions().join()).not.toContain('log-level=warn');
  expect((await plugin('operation list')).stdout).toMatch(/log-level=warn.* rolled.back/);
}, 120_000);

testAll(
  'needs a confirmation, and can be resumed after Ctrl-C',
  async () => {
    const before = descriptions();
    expect(await plugin('config set snapshot-count=500')).toMatchObject({ code: 5, stdout: '' });
    expect(descriptions()).toEqual(before);
    const { code, stderr } = await runPlugin(`config set snapshot-count=500 ${agreed} --no-rollback`.split(' '), {
      environment: cluster.environment,
      meanwhile: (child, output) =>
        child.stderr?.on('data', () => {
          if (!child.killed && /restart-n\d done/.test(output.stderr)) child.kill('SIGINT');
        }),
    });
    expect({ code, stderr }).toMatchObject({ code: 6 });
    const [resume = ''] = /operation resume \S+/.exec(stderr) ?? [];
    expect(await plugin(`${resume} ${agreed}`)).toMatchObject({ code: 0 });
    expect(await valuesOf('snapshot-count')).toEqual(['500', '500', '500']);
    for (const description of descriptions()) expect(description).toContain('"--snapshot-count=500"');
  },
  120_000,
);
