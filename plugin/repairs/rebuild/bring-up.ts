import { createHash } from 'node:crypto';
import { posix } from 'node:path';
import type { BundleFile } from '../../../core/backups/bundle/bundle.ts';
import { accessStateFolder } from '../../../core/backups/bundle/missing-items.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { historyAfterRebuild, historyFile } from '../../../core/data/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { connectDirectly } from '../../connect/agent/direct.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { SshLogin } from '../../connect/ssh/agent-over-ssh.ts';
import { rememberWorkingDestination } from '../../connect/ssh/guess-destinations.ts';
import { logInTo } from '../../deliver/machines/machines.ts';
import { runRemoteScript } from '../../connect/ssh/send-script.ts';
import { deployAgents, checkDeployedAgents, type DeployedAgents } from '../../deliver/deploy-agents.ts';
import { withFiles } from '../../deliver/send-files.ts';
import { Progress } from '../../report/progress.ts';
import { combineRefusals } from '../../safety/refusals.ts';
import { portableSettingsOf, type AgentSettings } from './agent-settings.ts';
import { requiredPods, withClusterKeys } from './derive-files.ts';
import { filesForMachine, listBundledStaticPods } from './machine-files.ts';
import { hasKubeadm, issuePkiFiles, issueKubeletClientCert } from './issue-files.ts';
import { imagesOf, pullImage, retireTemporaryAgent } from './machine-runtime.ts';
import { missingImagesOf } from './machine.ts';
import type { BackedUpNode } from './old-node.ts';
import type { RebuildInputs } from './rebuild-inputs.ts';
import { rehearsalAccessDirectory, rehearsalMarker } from './rehearsal.ts';
import { reissuePkiFiles } from './reissue-files.ts';
import script from './set-up.sh';

/**
 * Pulls the missing images before anything is written, since a rebuild without them would stop half-way.
 * @throws {Failure} `machine-not-ready`, if the control plane needs an image that the kubelet couldn't pull either.
 */
export async function pullMissingImages({ machines, backup }: RebuildInputs, context: CommandContext): Promise<void> {
  using progress = new Progress(context.terminal, 'checking the images');
  const optionalImages = imagesOf(
    listBundledStaticPods(backup.files).filter(({ name }) => !requiredPods.includes(name)),
  );
  const hasCredentialProvider = [...backup.files.values()].some((bytes) =>
    bytes.includes('--image-credential-provider-config'),
  );
  const refusals: Failure[] = [];
  const pulls = machines.map(async (machine) => {
    for (const image of missingImagesOf(machine)) {
      progress.state(`${machine.name}: pulling ${image}`);
      const failure = await pullImage(machine, image, context);
      if (failure === undefined) continue;
      if (optionalImages.includes(image) || hasCredentialProvider || machine.hasRegistryLogin) {
        context.terminal.note(`${failure.message}; the kubelet will try again`);
      } else refusals.push(failure);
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
  { name, backup, machines, keys, settings, rehearsal, liveOldNodes = [], ...rest }: RebuildInputs,
  {
    isUnderWay,
    port,
    context,
  }: { readonly isUnderWay: boolean; readonly port: string | undefined; readonly context: CommandContext },
): Promise<ClusterConnection> {
  using progress = new Progress(context.terminal, 'setting up the machines');
  const { snapshot, cluster } = backup;
  const files = keys === undefined ? backup.files : withClusterKeys(backup.files, keys, cluster);
  const setUpDestination = async (destination: string) => {
    const machine = machines.find((machine) => machine.destination === destination);
    if (machine === undefined) return;
    const target = { files, cluster, machines, register: settings?.register, ...rest };
    const { oldNode } = target;
    const machineFiles = filesForMachine(machine, target);
    const usesKubeadm = oldNode.units.length === 0 && hasKubeadm(machine, cluster);
    const issueCertificates = () => (usesKubeadm ? issueKubeletClientCert(target) : issuePkiFiles(machine, target));
    const issuedFiles =
      oldNode.units.length === 0 ? issueCertificates() : reissuePkiFiles(machineFiles.files, machine, target);
    const markedFiles = rehearsal === undefined ? machineFiles.files : [rehearsalMarker, ...machineFiles.files];
    const allFiles = [...markedFiles, ...inheritedHistoryFiles(machineFiles.files, snapshot.manifest)];
    await setUpMachine(await logInTo(destination, context), {
      ...machineFiles,
      files: allFiles,
      issuedFiles,
      withKubeadm: usesKubeadm,
      oldNode,
    });
    progress.state(
      `${machine.name}: certificates, kubeconfigs and ${oldNode.units.length === 0 ? 'manifests' : 'units'} are in place`,
    );
  };
  for (const machine of machines) rememberWorkingDestination(machine.name, machine.destination);
  await Promise.all(machines.map((machine) => retireTemporaryAgent(machine, context)));
  const installFlags = { name, ...(port === undefined ? {} : { port }), timeout: '120' };
  const deployedAgents = await deployAgents({
    destinations: machines.map(({ destination }) => destination),
    logIn: (destination) => logInTo(destination, context),
    flags: installFlags,
    // Use the same variables as the restored DaemonSet. Otherwise it would restart the agents during the first backup.
    variables: cluster.agentVariables,
    progress,
    context,
    clusterUid: snapshot.clusterUid,
    serverUrl: `https://${rest.endpoint}`,
    isSeparate: rehearsal !== undefined,
    // While the original cluster exists, store the new access file separately. Otherwise a restore that uses the
    // original cluster's kubeconfig would run on these new machines.
    directory: rehearsal !== undefined || liveOldNodes.length > 0 ? rehearsalAccessDirectory() : undefined,
    ...(isUnderWay ? {} : { prepare: setUpDestination }),
  });
  checkDeployedAgents(
    deployedAgents,
    machines.map((machine) => machine.name),
  );
  // Machines that an earlier run has set up keep their files. Send them the settings anyway, because this run may have
  // found newer settings, or use other encryption recipients.
  if (
    settings !== undefined &&
    machines.some(({ setupMarker, operation }) => (setupMarker ?? operation) !== undefined)
  ) {
    await sendSettings(deployedAgents.connection, settings, context.signal);
  }
  return await connectToNewMachines(deployedAgents, context.signal);
}

async function sendSettings(
  connection: ClusterConnection,
  { register }: AgentSettings,
  signal: AbortSignal,
): Promise<void> {
  const request = accessApi.mergeRegister.request({ body: portableSettingsOf(register) });
  const replies = await askEachAgent(connection, request, signal);
  for (const reply of replies.values()) if (reply instanceof Failure) throw reply;
}

/**
 * Builds the file that tells a new machine's agent which backups the rebuilt cluster descends from. It is omitted
 * unless the agent gets the old CA, which is needed to recognize those backups.
 * @param files the other files that the machine gets.
 */
function inheritedHistoryFiles(files: readonly BundleFile[], manifest: SnapshotManifest | undefined): BundleFile[] {
  if (!files.some(({ path }) => path === `${accessStateFolder}/ca.key`)) return [];
  const bytes = Buffer.from(JSON.stringify(historyAfterRebuild(manifest?.lineage, new Date())));
  return [{ path: posix.join(accessStateFolder, '..', historyFile), mode: 0o600, bytes }];
}

/** Timeout for a direct connection to an agent. It is needed because a firewall may drop packets silently. */
const openTimeoutMs = 2_000;

/** Connects to the agents directly if possible, which is faster, and otherwise through the open SSH connections. */
async function connectToNewMachines(
  { connection, access }: DeployedAgents,
  signal: AbortSignal,
): Promise<ClusterConnection> {
  const directConnection = await connectDirectly({ ...access.file, signal }).catch(() => undefined);
  signal.throwIfAborted();
  if (directConnection === undefined) return connection;
  return {
    ...connection,
    open: async (node, openSignal) => {
      using deadline = new Deadline(openTimeoutMs, openSignal);
      const stream = await directConnection.open(node, deadline.signal).catch(() => undefined);
      return stream ?? (await connection.open(node, openSignal));
    },
  };
}

/**
 * Copies the files to a bare machine, has kubeadm issue its certificates, and starts its kubelet. Idempotent.
 * @throws {Failure} `machine-not-set-up`, with kubeadm's error.
 */
async function setUpMachine(
  login: SshLogin,
  {
    files,
    digest,
    issuedFiles,
    withKubeadm,
    oldNode,
  }: {
    readonly files: readonly BundleFile[];
    /** Digest of `files`. If the machine already has the same files, they aren't replaced. */
    readonly digest: string;
    readonly issuedFiles: readonly BundleFile[];
    /** Whether kubeadm issues the remaining certificates and the kubeconfigs. */
    readonly withKubeadm: boolean;
    readonly oldNode: BackedUpNode;
  },
): Promise<void> {
  // Include the script, so that a changed script runs again.
  const setupDigest = createHash('sha256').update(`${digest} ${script}`).digest('hex');
  const uploads = [...files, ...issuedFiles].map(({ path, mode, bytes }) => ({
    path: path.slice(1),
    mode,
    sizeBytes: bytes.length,
    bytes: [bytes],
  }));
  await runRemoteScript(login, {
    ...withFiles(script, uploads),
    argv: [
      setupDigest,
      withKubeadm ? 'kubeadm' : '',
      oldNode.dataDir,
      oldNode.kubeletConf ?? '',
      oldNode.pki,
      ...oldNode.units.map(({ name }) => name),
    ],
    what: 'the machine could not be set up',
  });
}
