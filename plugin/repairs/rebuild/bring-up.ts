import type { ClusterConnection } from '../../connect/agent/reach.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { SshLoginPool } from '../../connect/ssh/agent-behind.ts';
import { deployAgents, checkDeployedAgents } from '../../deliver/bring-agents.ts';
import { parseLifetime } from '../../deliver/enroll/life-flag.ts';
import type { ProgramCache } from '../../deliver/program/program-cache.ts';
import { Progress } from '../../report/progress.ts';
import { withClusterKeys } from './derive-files.ts';
import { filesForMachine } from './files-for.ts';
import { hasKubeadm, issuePkiFiles, issueKubeletClientCert } from './issue-files.ts';
import { connectToNewMachines } from './reach-machines.ts';
import type { RebuildInputs } from './rebuild.ts';
import { reissuePkiFiles } from './reissue-files.ts';
import { setUpMachine } from './set-up.ts';

/**
 * Turns bare machines into control-plane nodes with agents. etcd and the API servers stay stopped until the data is
 * restored.
 * @param isUnderWay an earlier run has already set up the machines.
 */
export async function provisionMachines(
  { name, backup, machines, keys, ...rest }: RebuildInputs,
  {
    logins,
    stock,
    isUnderWay,
    port,
    context,
  }: {
    readonly logins: SshLoginPool;
    readonly stock: ProgramCache;
    readonly isUnderWay: boolean;
    readonly port: string | undefined;
    readonly context: CommandContext;
  },
): Promise<ClusterConnection> {
  using progress = new Progress(context.terminal, 'setting up the machines');
  const { snapshot, cluster } = backup;
  const files = keys === undefined ? backup.files : withClusterKeys(backup.files, keys, cluster);
  const setUpOne = async (destination: string) => {
    const machine = machines.find((each) => each.destination === destination);
    if (machine === undefined) return;
    const target = { files, cluster, machines, ...rest };
    const { old } = target;
    const made = filesForMachine(machine, target);
    const withKubeadm = old.units.length === 0 && hasKubeadm(machine, cluster);
    const issue = () => (withKubeadm ? issueKubeletClientCert(target) : issuePkiFiles(machine, target));
    const issued = old.units.length === 0 ? issue() : reissuePkiFiles(made.files, machine, target);
    await setUpMachine(await logins.to(destination), { ...made, issued, withKubeadm, old });
    progress.state(
      `${machine.name}: certificates, kubeconfigs and ${old.units.length === 0 ? 'manifests' : 'units'} are in place`,
    );
  };
  const install = { name, ...(port === undefined ? {} : { port }), timeout: '120', life: '365d' };
  const brought = await deployAgents({
    destinations: machines.map(({ destination }) => destination),
    logIn: logins.to,
    stock,
    flags: install,
    // With any other settings, the restored DaemonSet would restart the agents during the first backup.
    variables: cluster.agentVariables,
    lifeSeconds: parseLifetime(install.life),
    progress,
    context,
    clusterUid: snapshot.clusterUid,
    serverUrl: `https://${rest.endpoint}`,
    ...(isUnderWay ? {} : { prepare: setUpOne }),
  });
  checkDeployedAgents(
    brought,
    machines.map((machine) => machine.name),
  );
  return await connectToNewMachines(brought, context.signal);
}
