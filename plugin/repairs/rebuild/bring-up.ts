import { accessApiPaths } from '../../../core/access/paths.ts';
import { agentRegistry } from '../../../core/access/register.ts';
import { Failure } from '../../../core/failure.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { getOrOpenSshLogin } from '../../connect/ssh/agent-behind.ts';
import { deployAgents, checkDeployedAgents } from '../../deliver/bring-agents.ts';
import { parseLifetime } from '../../deliver/enroll/life-flag.ts';
import { Progress } from '../../report/progress.ts';
import { combineRefusals } from '../../safety/refusals.ts';
import { settingsIn, type AgentSettings } from './agent-settings.ts';
import { requiredPods, withClusterKeys } from './derive-files.ts';
import { filesForMachine, listBundledStaticPods } from './files-for.ts';
import { inheritedHistoryFiles } from './inherited-history.ts';
import { hasKubeadm, issuePkiFiles, issueKubeletClientCert } from './issue-files.ts';
import { connectToNewMachines } from './reach-machines.ts';
import { imagesOf, pullImage, retireTemporaryAgent } from './machine-runtime.ts';
import { missingImagesOf } from './machine.ts';
import type { RebuildInputs } from './rebuild.ts';
import { rehearsalAccessDirectory, rehearsalMarker } from './rehearsal.ts';
import { reissuePkiFiles } from './reissue-files.ts';
import { setUpMachine } from './set-up.ts';

/**
 * Pulls the missing images before anything is written, since a rebuild without them would stop half-way.
 * @throws {Failure} `machine-not-ready`, if the control plane needs an image that the kubelet couldn't pull either.
 */
export async function pullMissingImages({ machines, backup }: RebuildInputs, context: CommandContext): Promise<void> {
  using progress = new Progress(context.terminal, 'checking the images');
  const optional = imagesOf(listBundledStaticPods(backup.files).filter(({ name }) => !requiredPods.includes(name)));
  const hasProvider = [...backup.files.values()].some((bytes) => bytes.includes('--image-credential-provider-config'));
  const refusals: Failure[] = [];
  const pulls = machines.map(async (machine) => {
    for (const image of missingImagesOf(machine)) {
      progress.state(`${machine.name}: pulling ${image}`);
      const failure = await pullImage(machine, image, context);
      if (failure === undefined) continue;
      if (optional.includes(image) || hasProvider || machine.hasRegistryLogin)
        context.terminal.note(`warning: ${failure.message}; the kubelet will try again`);
      else refusals.push(failure);
    }
  });
  await Promise.all(pulls);
  if (refusals.length > 0) throw combineRefusals('the machines are not ready', refusals);
}

/**
 * Turns bare machines into control-plane nodes with agents. etcd and the API servers stay stopped until the data is
 * restored.
 * @param isUnderWay an earlier run has already set up the machines.
 */
export async function provisionMachines(
  { name, backup, machines, keys, settings, rehearsal, stillAnswering = [], ...rest }: RebuildInputs,
  {
    isUnderWay,
    port,
    context,
  }: { readonly isUnderWay: boolean; readonly port: string | undefined; readonly context: CommandContext },
): Promise<ClusterConnection> {
  using progress = new Progress(context.terminal, 'setting up the machines');
  const { snapshot, cluster } = backup;
  const files = keys === undefined ? backup.files : withClusterKeys(backup.files, keys, cluster);
  const setUpOne = async (destination: string) => {
    const machine = machines.find((each) => each.destination === destination);
    if (machine === undefined) return;
    const target = { files, cluster, machines, register: settings?.register, ...rest };
    const { old } = target;
    const made = filesForMachine(machine, target);
    const withKubeadm = old.units.length === 0 && hasKubeadm(machine, cluster);
    const issue = () => (withKubeadm ? issueKubeletClientCert(target) : issuePkiFiles(machine, target));
    const issued = old.units.length === 0 ? issue() : reissuePkiFiles(made.files, machine, target);
    const marked = rehearsal === undefined ? made.files : [rehearsalMarker, ...made.files];
    const all = [...marked, ...inheritedHistoryFiles(made.files, snapshot.manifest)];
    await setUpMachine(await getOrOpenSshLogin(destination, context), {
      ...made,
      files: all,
      issued,
      withKubeadm,
      old,
    });
    progress.state(
      `${machine.name}: certificates, kubeconfigs and ${old.units.length === 0 ? 'manifests' : 'units'} are in place`,
    );
  };
  await Promise.all(machines.map((machine) => retireTemporaryAgent(machine, context)));
  const install = { name, ...(port === undefined ? {} : { port }), timeout: '120', life: '365d' };
  const brought = await deployAgents({
    destinations: machines.map(({ destination }) => destination),
    logIn: (destination) => getOrOpenSshLogin(destination, context),
    flags: install,
    // With any other settings, the restored DaemonSet would restart the agents during the first backup.
    variables: cluster.agentVariables,
    lifeSeconds: parseLifetime(install.life),
    progress,
    context,
    clusterUid: snapshot.clusterUid,
    serverUrl: `https://${rest.endpoint}`,
    isSeparate: rehearsal !== undefined,
    // Otherwise a restore with the original's kubeconfig would run on these machines.
    directory: rehearsal !== undefined || stillAnswering.length > 0 ? rehearsalAccessDirectory() : undefined,
    ...(isUnderWay ? {} : { prepare: setUpOne }),
  });
  checkDeployedAgents(
    brought,
    machines.map((machine) => machine.name),
  );
  // Machines that an earlier run has set up keep their files, but this run may know more, or have other recipients.
  if (settings !== undefined && machines.some(({ begun, operation }) => (begun ?? operation) !== undefined))
    await sendSettings(brought.connection, settings, context.signal);
  return await connectToNewMachines(brought, context.signal);
}

async function sendSettings(
  connection: ClusterConnection,
  { register }: AgentSettings,
  signal: AbortSignal,
): Promise<void> {
  const send = { method: 'PUT', json: settingsIn(register) } as const;
  const answers = await askEachAgent(
    connection,
    { target: accessApiPaths.register, schema: agentRegistry, send },
    signal,
  );
  for (const answer of answers.values()) if (answer instanceof Failure) throw answer;
}
