import { refusal } from '../../core/failure.ts';
import { reachThroughAgent } from './agent/from-node.ts';
import type { Reach } from './agent/reach.ts';
import type { CommandContext } from './context.ts';
import { agentBehind, agentProgram, sharedLogin } from './ssh/agent-behind.ts';

const isWorker = 'dir=/etc/kubernetes; [ -e $dir/kubelet.conf ] && [ ! -e $dir/manifests/kube-apiserver.yaml ]';

/**
 * Reaches the agents on these machines through SSH, and the cluster's other agents at their recorded addresses. Needs no
 * access file. The connections stay open until the program ends.
 * @param usual the connection to use if all the machines are workers.
 * @throws {Failure} `no-agent`, `two-clusters`, or why a login failed.
 */
export async function reachBySsh(
  destinations: readonly string[],
  context: CommandContext,
  usual: () => Promise<Reach>,
): Promise<Reach> {
  const { signal } = context;
  const found = await Promise.all(
    [...new Set(destinations)].map(async (destination) => {
      const { host, root } = await sharedLogin(destination, context);
      if ((await root.run(['test', '-x', agentProgram])).code !== 0) {
        if ((await root.run(['/bin/sh', '-c', isWorker])).code === 0) return { machine: destination, host, root };
        throw refusal({
          reason: 'no-agent',
          what: 'there is no agent, and it is not a worker',
          node: destination,
          next: 'to install an agent on a control-plane node: kubectl etcd install --ssh MACHINES',
        });
      }
      const { open, shared, state } = await agentBehind(destination, context);
      return { destination, open, shared, state };
    }),
  );
  const machines = found.filter((each) => each.state !== undefined);
  const workers = found.filter((each) => each.state === undefined);
  const ssh = { nodes: machines.map(({ destination }) => destination), workers };
  const [first] = machines;
  if (first === undefined) return { ...(await usual()), ssh };
  const stranger = machines.find(({ state }) => state.authority?.fingerprint !== first.state.authority?.fingerprint);
  if (stranger !== undefined)
    throw refusal({
      reason: 'two-clusters',
      what: `${first.destination} and ${stranger.destination} belong to different installations`,
      next: 'name the machines of one cluster in --ssh',
    });
  const named = new Map(machines.map((each) => [each.state.node, each]));
  const reach = await reachThroughAgent(first.state, first.open, signal, [...named.keys()]);
  return {
    ...reach,
    ssh,
    open: (node, stop) => named.get(node.name)?.open() ?? reach.open(node, stop),
    sharedSession: (node) => named.get(node.name)?.shared(),
  };
}
