/** A machine in --ssh may get the agents' CA, and with it root on the cluster. So it must not be another cluster's. */
import { expect, jest, test } from '@jest/globals';
import * as ssh from '../../../plugin/connect/ssh/agent-over-ssh.ts';

/** Stands in for a machine and its agent. The destination's first letter says which cluster it belongs to. */
function machineAt(destination: string, isEnrolled = true) {
  const [id] = destination;
  const register = { nodes: [], cluster: isEnrolled ? { name: id, uid: id } : undefined };
  const state = { node: destination, register, authority: isEnrolled ? { fingerprint: id } : undefined };
  return { destination, node: destination, isEnrolled, agent: { state }, apiServer: { caFingerprint: id } };
}

const connections = { isRescue: false, logIn: () => ({}), opened: () => ({}), open: (name: string) => machineAt(name) };
const findPeers = jest.fn();
const mock = (path: string, exports: object) => jest.unstable_mockModule(`../../../plugin/${path}`, () => exports);
mock('deliver/machines/machines.ts', { MachineConnections: { forCommand: () => connections } });
mock('deliver/machines/find-peers.ts', { findPeers, fetchPeers: () => ({}), hostsOf: () => [] });
mock('connect/ssh/agent-over-ssh.ts', { ...ssh, connectToAgentOverSsh: (name: string) => machineAt(name).agent });
const { findMachines } = await import('../../../plugin/deliver/machines/find-machines.ts');
const { withSshConnections } = await import('../../../plugin/deliver/ssh-machines.ts');

test.each<[what: string, reach: (destination: string) => Promise<{ readonly nodes: readonly unknown[] }>]>([
  [
    'that the user names',
    (destination) => {
      connections.isRescue = false;
      return findMachines(['a1', destination], {} as never);
    },
  ],
  [
    'without an agent that a member list names',
    (destination) => {
      connections.isRescue = true;
      findPeers.mockReturnValue({ allMachines: [machineAt('a1'), machineAt(destination, false)] });
      return findMachines(['a1'], {} as never);
    },
  ],
  [
    'that is added to the agents in pods',
    (destination) => {
      const connection = { cluster: { name: 'a', uid: 'a' }, nodes: [{ name: 'a1' }] };
      return withSshConnections(connection as never, [destination], {} as never);
    },
  ],
])('uses a machine %s only if it belongs to the same cluster', async (_, reach) => {
  expect((await reach('a2')).nodes).toHaveLength(2);
  await expect(reach('b2')).rejects.toMatchObject({ reason: 'two-clusters', exit: 5 });
});
