import type { Reach } from '../../connect/agent/reach.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { Logins } from '../../connect/ssh/logins.ts';
import { Progress } from '../../report/progress.ts';
import { lifeFlag } from '../access/life-flag.ts';
import { bringAgents, checkBrought } from '../install/bring-agents.ts';
import { filesFor } from './files-for.ts';
import { hasKubeadm, issueFiles } from './issue-files.ts';
import { reachMachines } from './reach-machines.ts';
import type { Rebuild } from './rebuild.ts';
import { setUp } from './set-up.ts';

/**
 * Makes control-plane nodes of bare machines, with an agent each. etcd and the API servers wait for the data.
 * @param isUnderWay the machines were set up by an earlier run.
 */
export async function bringUp(
  { name, backup, machines, ...rest }: Rebuild,
  {
    logins,
    isUnderWay,
    port,
    context,
  }: {
    readonly logins: Logins;
    readonly isUnderWay: boolean;
    readonly port: string | undefined;
    readonly context: CommandContext;
  },
): Promise<Reach> {
  using progress = new Progress(context.terminal, 'setting up the machines');
  const { snapshot, files, cluster } = backup;
  const setUpOne = async (destination: string) => {
    const machine = machines.find((each) => each.destination === destination);
    if (machine === undefined) return;
    const target = { files, cluster, machines, ...rest };
    const withKubeadm = hasKubeadm(machine, cluster);
    const issued = withKubeadm ? [] : issueFiles(machine, target);
    await setUp(await logins.to(destination), { ...filesFor(machine, target), issued });
    progress.state(`${machine.name}: certificates, kubeconfigs and manifests are in place`);
  };
  const install = { name, ...(port === undefined ? {} : { port }), timeout: '120', life: '365d' };
  const brought = await bringAgents({
    destinations: machines.map(({ destination }) => destination),
    logIn: logins.to,
    flags: install,
    lifeSeconds: lifeFlag(install.life),
    progress,
    context,
    clusterUid: snapshot.clusterUid,
    ...(isUnderWay ? {} : { prepare: setUpOne }),
  });
  checkBrought(
    brought,
    machines.map((machine) => machine.name),
  );
  return await reachMachines(brought, context.signal);
}
