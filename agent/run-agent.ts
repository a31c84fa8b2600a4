import { once } from 'node:events';
import { unlink } from 'node:fs/promises';
import type { Http2Server } from 'node:http2';
import { finished } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { agentApi } from '../core/api/routes/agent.ts';
import { installerApi } from '../core/api/routes/installer.ts';
import { messageOf } from '../core/base/errors/failure.ts';
import { scaledDelayMs } from '../core/base/time/time-scale.ts';
import { programBuild } from '../core/base/versions/version.ts';
import type { InstallationClient } from './access/installation.ts';
import { createAccessServices, type AccessServices } from './access/open-access.ts';
import { BackupService } from './backup/backup-service.ts';
import { DrillService } from './backup/drill/drill-service.ts';
import { drillRoutes } from './backup/drill/routes.ts';
import { FetchedBackupCache } from './backup/fetch/fetched-backups.ts';
import { backupFetchRoutes } from './backup/fetch/routes.ts';
import { runDatabaseCheckLoop } from './backup/database-check-loop.ts';
import { notifyOfFormerMembers } from './backup/notify/former-members.ts';
import { Notifier } from './backup/notify/notifier.ts';
import { notifyRoutes } from './backup/notify/routes.ts';
import { scratchClusterRoutes } from './backup/open/routes.ts';
import { ScratchWorkspace } from './backup/open/scratch-workspace.ts';
import { logLineOf } from './backup/records.ts';
import { backupRoutes } from './backup/routes.ts';
import { ScheduleRunner } from './backup/schedule/schedule-runner.ts';
import { clusterBackupStates } from './backup/state.ts';
import type { AgentConfiguration } from './configuration.ts';
import { doesEtcdKeepRestarting } from './control-plane/observe.ts';
import { runKnownGoodConfigLoop } from './control-plane/save-known-good.ts';
import { controlPlaneRoutes } from './control-plane/routes.ts';
import { inPlaceRoutes } from './in-place/routes.ts';
import { RaftLogPositionTracker } from './data-guard/log-position-tracker.ts';
import { followDeclaration } from './declaration/start.ts';
import { DistributionRestoreService } from './distributions/restore-service.ts';
import { factRoutes } from './facts/routes.ts';
import { createHostCommandRunner } from './host/host-commands.ts';
import { releaseMemoryWhenIdle } from './host/release-memory.ts';
import { route, type Routes } from '../core/api/server/route.ts';
import { agentRoutes, type AgentState } from './inspect/agent-routes.ts';
import { FormerMemberWatcher } from './inspect/former-members.ts';
import { backupDiscoveryRoutes } from './inspect/found-backups/routes.ts';
import { etcdEvenIfHeld } from './inspect/held-etcd.ts';
import { inspectDataWithManifest } from './inspect/inspect-data.ts';
import { inspectionRoutes } from './inspect/routes.ts';
import { uninstalledExitCode } from './install/paths.ts';
import { removeCachedState } from './install/remove.ts';
import { installedAgentRoutes } from './install/routes.ts';
import { keyRoutes } from './keys/routes.ts';
import { runCertificateRenewalLoop } from './maintenance/auto-renewal.ts';
import { maintenanceRoutes } from './maintenance/routes.ts';
import { ScheduledDefrag } from './maintenance/scheduled-defrag.ts';
import { UnattendedOperations } from './maintenance/unattended.ts';
import { startMetricsServer } from './metrics/open-metrics.ts';
import { NodeEventReporter } from './metrics/post-event.ts';
import { certificateRoutes } from './operation/certificate-routes.ts';
import { createControlPlaneContext } from './operation/control-plane-host.ts';
import { memberRoutes } from './operation/member-routes.ts';
import { NodeOperationService } from './operation/operations.ts';
import { createOperationCoordinator, operationRoutes } from './operation/routes.ts';
import { createLogger, spoolLine, takeSpooledLines } from './http/log.ts';
import { createAgentServer, listenOnSocket } from './http/server.ts';
import { temporaryAgentRoutes } from './http/temporary.ts';
import { createLocalEtcdAccessor, withCachedEtcd, type LocalEtcdAccessor } from './setups/local-etcd.ts';
import { inspectPeers } from './setups/peers.ts';

/** How long open requests and a running step may take to finish at shutdown. The kubelet and systemd wait 30 s. */
const shutdownTimeoutMs = 22_000;
/** How long cancelled background work may then take to clean up, such as deleting half a backup. */
const cleanupTimeoutMs = 3_000;

interface AgentContext {
  readonly configuration: AgentConfiguration;
  readonly inPod: string | undefined;
  readonly etcd: LocalEtcdAccessor;
  readonly log: (line: string) => void;
  /** Aborted at shutdown. */
  readonly signal: AbortSignal;
  /** Called once the agent has been uninstalled. */
  readonly onRemoved: () => void;
}

type Services = AgentContext & ReturnType<typeof createNodeServices> & ReturnType<typeof createBackupServices>;
export type Agent = Services & { readonly access: AccessServices };

/**
 * Serves until SIGTERM, SIGINT, or the removal of the agent. A temporary agent also exits when its stdin closes.
 * @param inPodReason why the agent runs in its pod instead of on the host, if it does.
 * @returns the exit code.
 */
export async function runAgentServer(configuration: AgentConfiguration, inPodReason?: string): Promise<number> {
  const etcd = createLocalEtcdAccessor(configuration);
  const log = createLogger(configuration, process.stderr);
  const shutdownController = new AbortController();
  const removal = Promise.withResolvers<number>();
  const onRemoved = () => {
    // Exit only if the agent runs on the host. An agent in a container would be restarted, and would reinstall
    // everything.
    if (configuration.residence !== undefined) removal.resolve(uninstalledExitCode);
  };

  const agent = await createAgent({
    configuration,
    inPod: inPodReason,
    etcd,
    log,
    signal: shutdownController.signal,
    onRemoved,
  });
  const watching = watchEtcd(agent).catch((error: unknown) => log(`stopped watching etcd: ${messageOf(error)}`));
  if (configuration.isTemporary !== true) {
    for (const job of Object.values(backgroundJobs)) void job(agent);
    agent.metrics.warnings = serveMetrics(agent);
  }
  const server = await serveOnSocket(agent);
  logStartup(configuration);

  const exitCode = await Promise.race([waitForStopRequest(configuration).then(() => 0), removal.promise]);
  shutdownController.abort();
  await shutDown(agent, { server, watching, isUninstalled: exitCode === uninstalledExitCode });
  // Normally the process ends before this, once nothing is open. A hung or leaked connection must not keep it alive.
  setTimeout(() => process.exit(exitCode), cleanupTimeoutMs).unref();
  return exitCode;
}

/** Creates the services and their routes, reads the registry, and opens the TLS port. */
export async function createAgent(context: AgentContext): Promise<Agent> {
  const { configuration, inPod, etcd, log } = context;
  // The services are created in a callback to break a dependency cycle: they call other agents through `access`, and
  // `access` serves their routes.
  const pendingServices = Promise.withResolvers<Services>();
  const access = await createAccessServices(configuration, log, (requestPeer, fences, recordCluster, installation) => {
    const operations = new NodeOperationService({
      configuration,
      etcd,
      requestPeer,
      fences,
      recordCluster,
      inPod,
      log,
    });
    const nodeServices = createNodeServices(context, operations, installation);
    const services = { ...context, ...nodeServices, ...createBackupServices(context, nodeServices) };
    subscribeToOutcomes(services);
    pendingServices.resolve(services);
    return createRoutes(services, (): Routes => access.routes);
  });
  return { ...(await pendingServices.promise), access };
}

function createNodeServices(
  { configuration, etcd, log }: AgentContext,
  operations: NodeOperationService,
  installation: InstallationClient,
) {
  const { node, root } = operations;
  return {
    operations,
    installation,
    coordinator: createOperationCoordinator(operations),
    logTracker: new RaftLogPositionTracker({ ...configuration, root, etcd, log }),
    formerMembers: new FormerMemberWatcher({ node, root, etcd, register: installation.register, log }),
    controlPlane: createControlPlaneContext(operations),
    /** Has no warnings until the metrics server starts. */
    metrics: { warnings: (): readonly string[] => [] },
  };
}

function createBackupServices(
  { configuration, etcd, log, signal }: AgentContext,
  { operations, installation, coordinator }: ReturnType<typeof createNodeServices>,
) {
  const backups = new BackupService({ ...configuration, etcd, operations, installation, log });
  const drills = new DrillService(backups, operations.root);
  const backupCache = new FetchedBackupCache(backups);
  const scratch = new ScratchWorkspace(operations, signal);
  const unattended = new UnattendedOperations(
    backups.dependencies,
    (operation) => coordinator.describe(operation).coordinates === true,
  );
  const defrag = new ScheduledDefrag(backups, unattended);
  const scheduleRunner = new ScheduleRunner(backups, {
    drill: (...args) => drills.runScheduled(...args),
    defragment: (...args) => defrag.afterBackup(...args),
  });
  const distributionRestore = new DistributionRestoreService(configuration, () => etcd.find());
  return { backups, drills, backupCache, scratch, unattended, defrag, scheduleRunner, distributionRestore };
}

/** Reports each backup run in the log and as an Event, and tells the backup service when an operation is done. */
function subscribeToOutcomes({ backups, operations, log }: Services): void {
  const eventReporter = new NodeEventReporter(operations);
  backups.records.onRun((record) => {
    const line = logLineOf(record);
    if (line !== undefined) log(line);
    void eventReporter.report(record);
  });
  operations.outcomes.on('done', () => void backups.afterOperation());
}

/** @param allRoutes returns these routes together with those that `access` adds. */
function createRoutes(services: Services, allRoutes: () => Routes): Routes {
  const { configuration, etcd, operations, coordinator, logTracker, formerMembers, controlPlane } = services;
  const { backups, backupCache, drills, scratch, distributionRestore } = services;
  const { node, stateDirectory, hostRoot } = configuration;
  const { root } = operations;
  const inspectionDependencies = { etcd, operations, logTracker, coordinator, formerMembers };
  return [
    ...agentRoutes(etcd, node, agentStateOf(services)),
    ...installedAgentRoutes(configuration, {
      onRemoved: services.onRemoved,
      forgetLiftedFence: () => operations.fenceEnforcer.forgetLiftedFence(),
      openOperation: async () => (await operations.store.open())?.plan.id,
    }),
    ...factRoutes({ ...controlPlane, formerMembers }, allRoutes),
    ...operationRoutes(operations, coordinator),
    ...inspectionRoutes(inspectionDependencies, () =>
      doesEtcdKeepRestarting(withCachedEtcd({ ...controlPlane, etcd })),
    ),
    ...controlPlaneRoutes(controlPlane, operations.nodeStateWith, (manifest) =>
      inspectDataWithManifest(inspectionDependencies, manifest),
    ),
    ...inPlaceRoutes(controlPlane, inspectionDependencies),
    ...backupDiscoveryRoutes({ etcd: etcdEvenIfHeld(inspectionDependencies), node, root, stateDirectory }),
    ...keyRoutes({ etcd, node, root }),
    ...maintenanceRoutes({ etcd, node }),
    ...memberRoutes({
      node,
      root,
      host: operations.host,
      run: createHostCommandRunner(hostRoot),
      find: () => etcd.find(),
      etcd: () => etcd.endpoint(),
    }),
    ...certificateRoutes({ node, root, find: () => etcd.find() }),
    ...backupRoutes(backups),
    ...backupFetchRoutes(backupCache, backups, operations),
    ...drillRoutes(drills, backupCache, node),
    ...notifyRoutes(backups),
    ...scratchClusterRoutes(scratch, backupCache, node),
    route(agentApi.peers, () => inspectPeers(etcd, operations)),
    route(installerApi.nodeSetup, () => distributionRestore.inspect()),
    route(installerApi.uploadSnapshot, async ({ query, bytes }) => ({
      path: await distributionRestore.receive(query.file, bytes()),
    })),
  ];
}

function agentStateOf({ configuration, inPod, operations, logTracker, metrics }: Services): AgentState {
  const keptStopped = () => operations.fenceEnforcer.keptStopped() ?? logTracker.keptStopped();
  const podWarning = inPod === undefined ? undefined : inPodWarning(inPod);
  return {
    installedAt: configuration.installedAt,
    warnings: () => [podWarning, keptStopped()?.what, ...metrics.warnings()].filter((warning) => warning !== undefined),
    keptStopped,
    openOperation: async () => {
      // Ignore an unreadable journal here. This request is about etcd, and the operation routes report that error.
      const operation = await operations.store.open().catch(() => undefined);
      return operation && { id: operation.plan.id, title: operation.plan.title, by: operation.plan.by };
    },
  };
}

function inPodWarning(why: string): string {
  return `this agent ends with its pod, and will not restart while the API server is down: ${why}`;
}

type Jobs = Readonly<Record<string, (agent: Agent) => Promise<unknown>>>;

/** The loops that watch etcd and cache what they see. An uninstall waits for them before it deletes the caches. */
export const etcdWatchers = {
  fences: ({ operations, signal }) => operations.run(signal),
  'raft log': ({ logTracker, signal }) => logTracker.run(signal),
  'known-good configuration': ({ controlPlane, operations, log, signal }) =>
    runKnownGoodConfigLoop({ ...controlPlane, log, outcomes: operations.outcomes }, signal),
} satisfies Jobs;

/** Resolves when the loops have ended. */
function watchEtcd(agent: Agent): Promise<unknown> {
  // A temporary agent skips the other loops, because it must never keep etcd from starting.
  if (agent.configuration.isTemporary === true) return etcdWatchers.fences(agent);
  return Promise.all(Object.values(etcdWatchers).map((watch) => watch(agent)));
}

/** The jobs that run without a request from the plugin. Only an installed agent runs them, never a temporary one. */
export const backgroundJobs: Jobs = {
  history: ({ backups, access }) => backups.load().then(() => access.provideHistory(backups.history)),
  coordinator: ({ coordinator, signal }) => coordinator.run(signal),
  memory: ({ signal }) => releaseMemoryWhenIdle(signal),
  'drill leftovers': ({ drills }) => drills.sweep(),
  'fetched backups': ({ backupCache }) => backupCache.sweep(),
  'opened snapshots': ({ scratch }) => scratch.run(),
  'interrupted operations': ({ unattended, signal }) => unattended.run(signal),
  renewal: ({ configuration: { socketPath }, backups, unattended, signal }) =>
    runCertificateRenewalLoop({ ...backups.dependencies, socketPath, unattended, attempts: backups.attempts }, signal),
  schedules: ({ scheduleRunner, signal }) => scheduleRunner.start(signal),
  revisions: ({ backups, signal }) => backups.revisions.run(() => backups.takesIncrements, signal),
  declaration: ({ configuration, access: { sharedRegister }, backups, log, signal }) => {
    const leave = async () => (await import('./install/leave-with-daemonset.ts')).removeOwnAgent(configuration);
    return followDeclaration({ configuration, sharedRegister, backups, log, leave }, signal);
  },
  'page checks': ({ backups, signal }) => runDatabaseCheckLoop(backups, signal),
  'former members': ({ formerMembers, signal }) => formerMembers.run(signal),
  notifications: ({ backups, signal }) => new Notifier(backups).run(signal),
  'news of former members': ({ backups, formerMembers, signal }) =>
    notifyOfFormerMembers(backups, formerMembers, signal),
};

/** @returns a function that lists the metrics server's current warnings. */
function serveMetrics(agent: Agent): () => readonly string[] {
  const { configuration, etcd, operations, formerMembers, backups, signal } = agent;
  return startMetricsServer(
    configuration.metricsAddress,
    {
      etcd,
      operations,
      raftLogTracker: agent.logTracker,
      formerMembers,
      register: agent.installation.register,
      backups: async () => {
        const states = await clusterBackupStates(backups, signal);
        return { schedules: states[0]?.schedules ?? [], runs: backups.records.all, states };
      },
      reservedPorts: agent.access.reservedPorts,
    },
    signal,
  );
}

export async function serveOnSocket({ configuration, access }: Agent): Promise<Http2Server> {
  const { node, socketPath, isTemporary = false } = configuration;
  const server = createAgentServer(isTemporary ? temporaryAgentRoutes(access.routes, node) : access.routes, node);
  await listenOnSocket(server, socketPath, node);
  return server;
}

function logStartup(configuration: AgentConfiguration): void {
  const line = `kubectl-etcd-agent ${programBuild} on ${configuration.node}, listening on ${configuration.socketPath}`;
  process.stdout.write(`${line}\n`);
  spoolLine(configuration, line);
}

function waitForStopRequest({ isTemporary = false }: AgentConfiguration): Promise<unknown> {
  // A temporary agent also stops when its stdin closes. That happens whenever the plugin goes away, even if it is
  // killed or loses its connection.
  const inputClosed = isTemporary ? [finished(process.stdin.resume()).catch(() => undefined)] : [];
  return Promise.race([once(process, 'SIGTERM'), once(process, 'SIGINT'), ...inputClosed]);
}

interface ShutdownOptions {
  readonly server: Http2Server;
  readonly watching: Promise<unknown>;
  readonly isUninstalled: boolean;
}

async function shutDown(
  { configuration, access, operations, log }: Agent,
  { server, watching, isUninstalled }: ShutdownOptions,
): Promise<void> {
  const { socketPath, stateDirectory } = configuration;
  const timeout = sleep(scaledDelayMs(shutdownTimeoutMs), undefined, { ref: false });
  if (isUninstalled) {
    await Promise.race([watching, timeout]);
    // Only log errors here. Throwing would change the exit code, and systemd would then restart the uninstalled agent.
    await removeCachedState(stateDirectory).catch((error: unknown) => log(messageOf(error)));
  }
  // Release the socket and the port first, so that a replacement agent doesn't find them in use.
  await unlink(socketPath).catch(() => undefined);
  const serversClosed = Promise.all([access.close(), new Promise((resolve) => server.close(resolve))]);
  const stepsDone = serversClosed.then(() => operations.runner.queue.run(() => Promise.resolve()));
  await Promise.race([stepsDone, timeout]);
  // Delete the log spool, because no pod is left to read it.
  if (isUninstalled) await takeSpooledLines(socketPath);
}
