import { newestVerifiedRestorePoint } from '../../../core/backups/assess.ts';
import { exitCode, type ExitCode, advise } from '../../../core/base/errors/failure.ts';
import { programVersion } from '../../../core/base/versions/version.ts';
import { fetchBackupStates } from '../../cluster/backup-states.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { withSshFallback } from '../../connect/connect.ts';
import type { UnconnectedInput } from '../../connect/context.ts';
import { withExternalEtcdNodes } from '../../connect/etcd-machines.ts';
import { KubernetesClusterClient, type InstalledSettings } from '../../connect/kubeconfig/cluster.ts';
import { loadKubeConfig } from '../../connect/kubeconfig/connection.ts';
import { parseMetricsFlag, parsePortFlag } from '../../deliver/agent-flags.ts';
import { probeClosedAgentPorts } from '../../deliver/closed-ports.ts';
import { confirmDowngrade } from '../../deliver/downgrade.ts';
import { enrollNodesAndSaveAccessFile } from '../../deliver/enroll/enroll-and-save.ts';
import { parseLifeFlag } from '../../deliver/enroll/life-flag.ts';
import {
  assertAnyAgentStarted,
  chooseClusterName,
  describeHostProgram,
  failuresOf,
  fetchInstalledBuilds,
  finalizeClusterName,
  inspectTarget,
  isDeployedByAnotherTool,
  resolveInstallTimestamp,
  rollOutAgents,
  updateAppliedAgents,
  type InstallTarget,
  type NameChoice,
} from '../../deliver/pods/roll-out.ts';
import { PodProgramUploader } from '../../deliver/program/pod-uploader.ts';
import { ProgramCache } from '../../deliver/program/program-cache.ts';
import type { AgentRolloutStatus } from '../../deliver/wait-for-agents.ts';
import { validateConfirmationFlags } from '../../report/ask.ts';
import { formatValue } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import type { Terminal } from '../../report/terminal.ts';
import { showStatus } from '../../status/show.ts';
import { changedVariables, describeAppliedChanges, isAppliedFromManifests } from '../../deliver/pods/applied.ts';
import { confirmNewNodes } from './confirm-new-nodes.ts';
import { dryRunFormat, showDryRun } from './dry-run.ts';
import type { InstallFlags } from './flags.ts';
import { namespaceOrigin } from '../../deliver/pods/namespace.ts';
import {
  autoEnrollsByDefault,
  validateClusterName,
  installationObjects,
  type InstallationChoices,
} from '../../deliver/pods/objects.ts';
import { printInstallResult } from './outcome.ts';
import { assertKeyHasPlace, checkBackupFlags, setUpBackups } from '../../backups/set-up-backups.ts';
import { parseTimeoutFlag } from './timeout-flag.ts';

type InstallInput = UnconnectedInput<InstallFlags>;

/**
 * Applies manifests/, copies the program to the nodes, waits for the agents, gives them the installation's CA, writes an access file, and reports
 * what each agent found.
 */
export async function runInstall(input: InstallInput): Promise<ExitCode> {
  const { flags, context } = input;
  const { terminal, signal } = context;
  const { timeoutMs, lifeSeconds, port, metrics, format } = parseInstallFlags(flags);
  const cluster = new KubernetesClusterClient(loadKubeConfig(flags, context), signal);
  using progress = new Progress(terminal, 'connecting to the API server');

  // Find out what is installed. If another tool deploys the agents, we only write an access file.
  const target = await inspectTarget(cluster, flags);
  const { installation, apiServer } = target;
  if (await isDeployedByAnotherTool(target, input)) {
    const { joinDeclaredAgents } = await import('./join-declared.ts');
    return await joinDeclaredAgents({ flags, context, cluster, apiServer, lifeSeconds, progress });
  }

  // Start the agents, unless plain manifests have already done so.
  const nameChoice = await chooseClusterName(target, input);
  if (installation === undefined) assertKeyHasPlace(flags, { clusterName: nameChoice.name, terminal });
  const autoEnroll = flags.autoEnroll ?? autoEnrollsByDefault(installation);
  const settings = { clusterName: nameChoice.name, image: flags.image, port, metrics, autoEnroll };
  const request = { target, nameChoice, settings, format, progress, timeoutMs };
  const isApplied = isAppliedFromManifests(installation);
  const started = isApplied ? await useAppliedAgents(installation, request, input) : await deployAgents(request, input);
  if (started === undefined) return exitCode.done;
  const { agents, clusterName } = started;

  // Give the agents the CA, and write the access file.
  const connection = { ...agents.connection, cluster: { ...agents.connection.cluster, name: clusterName } };
  progress.wait('enrolling the nodes');
  const confirmNew = confirmNewNodes(flags, context, clusterName);
  const access = await enrollNodesAndSaveAccessFile({
    connection,
    clusterName,
    apiServer,
    lifeSeconds,
    confirmNew,
    signal,
  });
  const closedPortNodes = await probeClosedAgentPorts(access.file.access, signal);
  progress.end();

  const outcome = { clusterName, agents, access, closedPortNodes, isDeclared: isApplied };
  const isComplete = await printInstallResult({ terminal, signal }, outcome);
  if (autoEnroll) {
    terminal.note(
      'New control-plane nodes are enrolled automatically if etcd requires client certificates; --no-auto-enroll turns that off.',
    );
  }
  await warnOfMissingPods(cluster, connection, terminal);
  if (!isComplete) {
    printNextSteps(agents, terminal);
    return exitCode.degraded;
  }
  return await finishInstall({ ...connection, apiServer }, clusterName, input);
}

interface StartRequest {
  readonly target: InstallTarget;
  readonly nameChoice: NameChoice;
  readonly settings: InstallationChoices & { readonly autoEnroll: boolean };
  /** Set for a dry run. */
  readonly format: ReturnType<typeof dryRunFormat>;
  readonly progress: Progress;
  readonly timeoutMs: number;
}

/** Undefined after a dry run. */
type StartedAgents = { readonly agents: AgentRolloutStatus; readonly clusterName: string } | undefined;

/** Applies our own objects, and sends the program unless an image has it. */
async function deployAgents(request: StartRequest, input: InstallInput): Promise<StartedAgents> {
  const { target, nameChoice, settings, format, progress, timeoutMs } = request;
  const { cluster, nodes, installation, isOpenShift } = target;
  const { flags, context } = input;
  const { terminal, signal } = context;
  await confirmDowngrade(await fetchInstalledBuilds(nodes, target.readyConnection, input), flags, context);
  await using programCache = flags.image === undefined ? await ProgramCache.open() : undefined;
  const hostProgram = programCache && (await describeHostProgram(programCache, target, settings.autoEnroll));
  const isNamespaceForeign = (await namespaceOrigin(cluster)) === 'foreign';
  const choices = { ...settings, hostProgram, isOpenShift, isNamespaceForeign };
  const installedAt = resolveInstallTimestamp(choices, installation);
  if (format !== undefined) {
    progress.end();
    showDryRun(terminal, {
      format,
      clusterName: nameChoice.name,
      nodes: nodes.map(({ name }) => name),
      objects: installationObjects({ ...choices, installedAt }),
      sendsProgram: programCache !== undefined,
      setsUpBackups: flags.backupTo !== undefined,
    });
    return undefined;
  }

  progress.state(
    `installing the agents of ${nameChoice.name} ${programVersion} on ${nodes.length} control-plane nodes`,
  );
  await using uploader = programCache && new PodProgramUploader(cluster, programCache, signal);
  const rollout = { target, choices, installedAt, uploader, progress, timeoutMs, signal };
  const started = await rollOutAgents(rollout, nameChoice);
  if (installation === undefined) assertAnyAgentStarted(started.agents);
  return started;
}

/** Waits for the agents of a DaemonSet from plain manifests, after changing the settings that the flags name. */
async function useAppliedAgents(
  installation: InstalledSettings,
  { target, nameChoice, settings, format, progress, timeoutMs }: StartRequest,
  input: InstallInput,
): Promise<StartedAgents> {
  const { nodes, readyConnection } = target;
  const { flags, context } = input;
  const { terminal, signal } = context;
  const changes = changedVariables(installation, settings);
  if (flags.image !== undefined) {
    await confirmDowngrade(await fetchInstalledBuilds(nodes, readyConnection, input), flags, context);
  }
  if (format !== undefined) {
    progress.end();
    if (format === 'json') terminal.print(formatValue({ apiVersion: 'v1', kind: 'List', items: [] }, format));
    terminal.note(describeAppliedChanges(changes, 'would change'));
    terminal.note('Nothing was changed. install would enroll the nodes and write an access file.');
    return undefined;
  }

  progress.state(describeAppliedChanges(changes, 'changes'));
  const agents = await updateAppliedAgents(changes, { target, progress, timeoutMs, signal });
  return {
    agents,
    clusterName: await finalizeClusterName(nameChoice, agents.connection, { target, progress, signal }),
  };
}

/** @throws {Failure} exit code 2 */
function parseInstallFlags(flags: InstallFlags) {
  const timeoutMs = parseTimeoutFlag(flags.timeout);
  const lifeSeconds = parseLifeFlag(flags.life);
  const port = flags.port === undefined ? undefined : parsePortFlag(flags.port);
  const metrics = flags.metrics === undefined ? undefined : parseMetricsFlag(flags.metrics);
  if (flags.name !== undefined) validateClusterName(flags.name);
  checkBackupFlags(flags);
  validateConfirmationFlags(flags, flags.name);
  return { timeoutMs, lifeSeconds, port, metrics, format: dryRunFormat(flags) };
}

async function warnOfMissingPods(
  cluster: KubernetesClusterClient,
  { nodes }: ClusterConnection,
  terminal: Terminal,
): Promise<void> {
  if (nodes.every(({ agent }) => agent !== undefined)) return;
  const reason = await cluster.whyNoPod();
  if (reason !== undefined) terminal.note(`warning: Kubernetes does not create the agent's pod: ${reason}`);
}

function printNextSteps(agents: AgentRolloutStatus, terminal: Terminal): void {
  const nextSteps = new Set(failuresOf(agents).flatMap(({ next }) => next ?? []));
  for (const nextStep of nextSteps) terminal.note(`Next: ${nextStep}`);
  terminal.note(
    advise`Next: $ kubectl -n kubectl-etcd get pods -o wide; $ kubectl -n kubectl-etcd describe pods; then install again`,
  );
}

/** Sets up the backups if the flags ask for them, and shows the status. */
async function finishInstall(
  podConnection: ClusterConnection,
  clusterName: string,
  { flags, context }: InstallInput,
): Promise<ExitCode> {
  const { terminal, signal } = context;
  const connection = await withSshFallback(await withExternalEtcdNodes(podConnection, signal), context);
  terminal.print('\n');
  let backupExitCode: ExitCode = exitCode.done;
  if (flags.backupTo !== undefined) {
    backupExitCode = await setUpBackups({ url: flags.backupTo, flags, clusterName, connection, context });
    terminal.print('\n');
  }
  // Ignore the exit code of `status`, because the exit code of `install` describes the installation, not etcd's health.
  await showStatus({ flags: {}, context, open: () => Promise.resolve(connection) });
  const { states } = await fetchBackupStates(connection, signal);
  if (newestVerifiedRestorePoint(states) === undefined) {
    const command = `kubectl etcd ${flags.backupTo === undefined ? 'snapshot save' : 'schedule run main'}`;
    terminal.note(advise`\nFirst backup: $ ${command}`);
  }
  return backupExitCode;
}
