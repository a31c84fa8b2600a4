import { afterEach, expect, jest, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { connectToAgentsCa, draftMachineSetup } from '../../../../plugin/repairs/member/set-up-machine.ts';
import type { RepairSources } from '../../../../plugin/operation/propose.ts';
import type { ClusterConnection } from '../../../../plugin/connect/agent/connection.ts';

const demo = {
  cluster: { name: 'demo', uid: undefined },
  apiServer: { url: 'https://cp1:6443' },
  nodes: [{ name: 'etcd1', addresses: ['10.0.0.21'], agent: { pod: '', ready: true } }],
  open: () => Promise.reject(new Error('nothing is opened')),
};
const throughApi: ClusterConnection = { ...demo, route: 'api-server' };
const direct: ClusterConnection = {
  ...demo,
  route: 'access-file',
  access: { path: 'demo.json', holder: 'anna', expiresAt: '2030-01-01' },
};
const ways = {
  ssh: 'deploy@etcd2',
  enrolledNodes: direct.nodes,
  logIn: (to: string) => Promise.reject(new Failure({ reason: 'ssh-refused', what: `cannot log in to ${to}` })),
  onWait: () => undefined,
  signal: new AbortController().signal,
};
const next = expect.stringContaining('kubectl etcd install --ssh deploy@10.0.0.21,deploy@etcd2');

afterEach(() => {
  jest.restoreAllMocks();
});

test('keeps reconnecting until the API server answers', async () => {
  const connect = jest
    .fn<() => Promise<ClusterConnection>>()
    .mockResolvedValueOnce(direct)
    .mockResolvedValue(throughApi);
  expect(await connectToAgentsCa({ ...ways, connect })).toBe(throughApi);
});

test('gives up after a while, and says how to enroll the machine without the API server', async () => {
  jest.spyOn(performance, 'now').mockReturnValueOnce(0).mockReturnValue(91_000);
  const reached = connectToAgentsCa({ ...ways, connect: () => Promise.resolve(direct) });
  await expect(reached).rejects.toMatchObject({ reason: 'api-unreachable', next });
});

test("doesn't wait for or blame the API server if the agents have no pods", async () => {
  const reached = connectToAgentsCa({ ...ways, connect: () => Promise.resolve({ ...direct, hasNoPods: true }) });
  await expect(reached).rejects.toMatchObject({ reason: 'other-agents', next });
});

test('in a cluster without agents, a single machine in --ssh is refused with the advice to name the others', async () => {
  const open = () => Promise.reject(new Failure({ reason: 'no-way-past-api-server', what: 'there is no access file' }));
  const sources = { open, environment: { KUBECONFIG: '/none' }, signal: ways.signal } as unknown as RepairSources;
  const setup = { command: 'replace', node: 'cp3', target: 'cp3', ssh: 'deploy@cp3', join: open } as const;
  await expect(draftMachineSetup(setup, sources)).rejects.toMatchObject({
    next: expect.stringContaining('kubectl etcd member replace cp3 --ssh deploy@NODE,deploy@cp3'),
  });
});
