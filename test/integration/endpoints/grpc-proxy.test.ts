/** --endpoints through a real `etcd grpc-proxy`, while other clients write to etcd directly. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { startLocalCluster, type LocalCluster } from '../../support/local/local-cluster.ts';
import { makeOpenFolder, runLine } from '../etcdctl/stage.ts';
import { consentFor, membersCalled, put, valueOf } from './etcd-state.ts';
import { startGrpcProxy } from './proxies.ts';

jest.setTimeout(120_000);
const stack = new AsyncDisposableStack();
const cwd = makeOpenFolder('/tmp/kegp-');
let tools: string;
let plain: LocalCluster;

const run = (line: string) => runLine(line, { tools: undefined, cwd });

async function succeed(line: string): Promise<string> {
  const { code, stdout, stderr } = await run(line);
  expect({ code, stderr }).toMatchObject({ code: 0 });
  return stdout + stderr;
}

beforeAll(async () => {
  stack.defer(() => rmSync(cwd, { recursive: true, force: true }));
  tools = await directoryOfEtcd();
  plain = stack.use(
    await startLocalCluster({ directory: join(cwd, 'etcd'), etcdDirectory: tools, withoutAgents: true, members: 1 }),
  );
}, 300_000);
afterAll(() => stack.disposeAsync());

const throughProxy = async (resources: AsyncDisposableStack, ...flags: string[]) => {
  const port = await startGrpcProxy(
    [`--endpoints=${plain.member('n1').clientUrl}`, ...flags],
    { tools, cwd },
    resources,
  );
  return `etcdctl --endpoints 127.0.0.1:${port}`;
};

test.each([
  ['itself', []],
  ['the members', ['--advertise-client-url=']],
])('reads are current if the proxy lists %s', async (_, flags) => {
  await using resources = new AsyncDisposableStack();
  const [etcdctl, member] = [await throughProxy(resources, ...flags), plain.member('n1')];
  const consent = await consentFor(member);
  for (const colour of ['green', 'red']) {
    await put(member, '/proxied', colour);
    expect(await succeed(`${etcdctl} get /proxied --print-value-only`)).toBe(`${colour}\n`);
    await succeed(`${etcdctl} del /proxied --dry-run`);
  }
  await succeed(`${etcdctl} del /proxied ${consent}`);
  expect(await valueOf(member, '/proxied')).toBeUndefined();
});

test('only the commands that need the members are refused', async () => {
  await using resources = new AsyncDisposableStack();
  const etcdctl = await throughProxy(resources);
  await succeed(`${etcdctl} snapshot save b.db && ${etcdctl} snapshot verify b.db`);
  expect(await succeed(`${etcdctl} alarm list`)).toMatch(/: no alarms\n$/);
  expect(await run(`${etcdctl} member list -w simple`)).toEqual({
    code: 3,
    stdout: expect.stringMatching(/^0, started, /),
    stderr: expect.stringContaining('a list of proxies'),
  });
  expect(await succeed(`ln -s "$ETCDCTL" etcdctl && ./${etcdctl} member list`)).toMatch(/^0, started, /);
  const called = await membersCalled(plain, 'Defragment', async () => {
    for (const words of ['status', 'endpoint health --cluster', `defrag ${await consentFor(plain.member('n1'))}`]) {
      const refusal = { code: 5, stdout: '', stderr: expect.stringContaining("is etcd's gRPC proxy") };
      expect(await run(`${etcdctl} ${words}`)).toEqual(refusal);
    }
  });
  expect(called).toEqual([]);
});
