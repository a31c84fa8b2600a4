/** Reads the backup and inspects the machines, and refuses or describes the rebuild. Changes nothing. */
import { defaultAgentPort } from '../../../core/cluster/access/names.ts';
import { listEtcdMachineBundles } from '../../../core/backups/bundle/etcd-machines.ts';
import { adviceLines, type Message } from '../../../core/base/errors/advice.ts';
import {
  advise,
  refusalFailure,
  Failure,
  nothingTouched,
  catchFailure,
  formatFailureSummary,
} from '../../../core/base/errors/failure.ts';
import { findBundleStore } from '../../backups/search-bundles.ts';
import { loadAccessFiles, accessDirectory } from '../../connect/agent/access-directory.ts';
import { dialAddress } from '../../connect/agent/dial-address.ts';
import type { CommandContext, ClusterAccessFlags } from '../../connect/context.ts';
import { resolveAccessFile } from '../../connect/find-access.ts';
import { parsePortFlag } from '../../deliver/agent-flags.ts';
import type { ActionDraft, RepairSources } from '../../operation/propose.ts';
import type { ConfirmationFlags } from '../../report/ask.ts';
import { assertDisksMounted } from '../../safety/new-data-guards.ts';
import { combineRefusals } from '../../safety/refusals.ts';
import type { SnapshotSourceFlags } from '../../snapshot-source/local-snapshot.ts';
import { readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import type { StoreLocation } from '../../stores/location.ts';
import { connectToStore, findStore, type StoreContext } from '../../stores/store-connections.ts';
import { withOnlyRecipients, readBundledRegister, updateAgentSettings, type AgentSettings } from './agent-settings.ts';
import { listBundledStaticPods } from './machine-files.ts';
import { describeNeededFile, kubeletSetting, machineBlockers } from './machine-blockers.ts';
import { inspectPorts, assessPorts } from './machine-ports.ts';
import { imagesOf, withRuntime } from './machine-runtime.ts';
import { machineWarnings } from './machine-warnings.ts';
import type { Machine } from './machine.ts';
import { readBackedUpNode } from './old-node.ts';
import { planSettings, settingsRefusals } from './plan-settings.ts';
import { webhookBypassSteps, webhookWarnings } from './pod-network.ts';
import { readBackup, type RebuildBackup } from './read-backup.ts';
import type { RebuildInputs } from './rebuild-inputs.ts';
import { asRehearsal, rehearsalAccessDirectory, rehearsalBlockers } from './rehearsal.ts';
import { newCaWarning, renderRebuildPlan } from './show-plan.ts';
import { describeAgentSettings } from './show-settings.ts';
import { filesNeededOnMachines, surveyMachines } from './survey.ts';
import type { SavedFileFlags } from './without-bundle.ts';

export interface RebuildRequest {
  /** The snapshot: a name in `flags.store`, a URL or a path. */
  readonly snapshotRef: string;
  readonly destinations: readonly string[];
  readonly newEndpoint: string | undefined;
  readonly flags: ClusterAccessFlags &
    SnapshotSourceFlags &
    SavedFileFlags &
    ConfirmationFlags & {
      readonly lostDisk?: readonly string[] | undefined;
      readonly newKeys?: boolean;
      readonly port?: string | undefined;
      readonly rehearse?: boolean;
      readonly encryptTo?: readonly string[];
    };
  /** Needed to prompt the user during SSH logins, and for encrypted backups. */
  readonly context: CommandContext;
}

/** @throws {Failure} with every reason why the backup or the machines can't be used. */
export async function prepareRebuild(
  { snapshotRef, destinations, newEndpoint, flags, context }: RebuildRequest,
  { open, progress, resources, signal }: RepairSources,
): Promise<Pick<ActionDraft, 'lines' | 'document'> & { readonly rebuild: RebuildInputs }> {
  const { encryptTo } = flags;
  const agentPort = flags.port === undefined ? defaultAgentPort : parsePortFlag(flags.port);
  progress.wait('connecting to the store');
  const backup = resources.use(await readBackup(snapshotRef, { flags, context, open, progress }));
  const { snapshot, files, cluster } = backup;
  assertBackupComplete(backup);
  const oldNode = readBackedUpNode(files, cluster);
  progress.wait("looking for the agents' newest settings");
  const settings = await readSettingsToDeploy(backup, { flags, context }, open);

  progress.wait(`logging in to ${destinations.join(', ')}`);
  const neededFiles = filesNeededOnMachines(backup, oldNode);
  const survey = await surveyMachines(destinations, {
    context,
    missing: neededFiles,
    backup,
    oldNode,
    endpoint: newEndpoint ?? oldNode.endpoint,
  });
  const name = cluster.installedName ?? snapshot.manifest?.cluster.name ?? cluster.kubeadm?.clusterName ?? 'kubernetes';
  const baseInputs: RebuildInputs = {
    name,
    backup,
    oldNode,
    ...survey,
    endpoint: newEndpoint ?? oldNode.endpoint,
    settings,
  };
  const target = { clusterUid: snapshot.clusterUid, machines: survey.machines };
  const inputs: RebuildInputs =
    flags.rehearse === true
      ? asRehearsal(baseInputs, newEndpoint !== undefined)
      : { ...baseInputs, liveOldNodes: await findOldNodesThatAnswer(target, signal) };
  const rehearsalRefusals = rehearsalBlockers(inputs);
  if (rehearsalRefusals.length > 0) throw combineRefusals('the machines are not ready', rehearsalRefusals);
  progress.wait('checking the container runtimes');
  const rebuild = await withRuntimes(inputs, context);
  const { machines, workers, keys, endpoint, liveOldNodes = [] } = rebuild;
  const { skipReasons = [] } = backup.derived ?? {};
  const requirements = {
    cluster,
    oldNode,
    files,
    endpoint,
    workers,
    missing: neededFiles,
    sizeBytes: snapshot.sizeBytes,
  };
  // When resuming, the machines are already partly set up.
  const isResuming = machines.some(({ operation }) => operation !== undefined);
  const blockers = isResuming
    ? []
    : [...machineBlockers(machines, requirements), ...settingsRefusals({ ...requirements, machines })];
  progress.wait('checking the ports');
  const kubeletPort = Number(kubeletSetting(requirements, { flag: 'port', field: 'port' }) ?? 10_250);
  const portRequirements = { ...requirements, machines, agentPort, kubeletPort, isRehearsal: flags.rehearse === true };
  // Don't probe the ports if a machine already has a control plane, which may need to bind them at any moment.
  const hasExistingControlPlane =
    isResuming ||
    machines.some(({ leftoverFiles, setupMarker }) => leftoverFiles.length > 0 && setupMarker === undefined);
  const portInspection = hasExistingControlPlane ? undefined : await inspectPorts(portRequirements, context);
  const { refusals = [], warnings: portWarnings = [] } =
    portInspection === undefined ? {} : assessPorts(portInspection, portRequirements);
  blockers.push(...refusals);
  if (blockers.length > 0) throw combineRefusals('the machines are not ready', blockers);

  const hasNewCa = keys?.generated.includes('ca') === true;
  if (hasNewCa && skipReasons.length > 0 && flags.yes === true && flags.newKeys !== true) {
    throw keysMayExistRefusal(skipReasons);
  }
  if (flags.yes === true) assertDisksMounted(machines, flags.lostDisk);
  const warnings = [
    ...(liveOldNodes.length === 0 ? [] : [oldNodesWarning(liveOldNodes, rehearsalAccessDirectory())]),
    ...(settings?.doubts ?? []),
    ...(encryptTo !== undefined && settings === undefined ? [nothingToEncryptWarning] : []),
    ...machineWarnings(machines, requirements),
    ...portWarnings,
    ...(cluster.network === undefined ? [] : webhookWarnings(cluster.network)),
    ...(hasNewCa ? [...skipReasons, newCaWarning] : []),
  ];
  return {
    rebuild: {
      ...rebuild,
      machines: machines.map((machine) => ({ ...machine, hasTriedPorts: Array.isArray(portInspection?.closed) })),
    },
    lines: renderRebuildPlan({ ...rebuild, warnings }) + webhookLines(rebuild),
    document: {
      ...buildRebuildDocument(rebuild, warnings),
      machineSettings: planSettings({ ...rebuild, files: rebuild.backup.files, cluster }),
    },
  };
}

async function withRuntimes(rebuild: RebuildInputs, context: CommandContext): Promise<RebuildInputs> {
  const { backup, oldNode } = rebuild;
  if (oldNode.images.length === 0) return rebuild;
  const oldRuntime = backup.cluster.nodes.find(({ name }) => name === oldNode.name)?.runtime;
  const requirements = { images: imagesOf(listBundledStaticPods(backup.files)), oldRuntime };
  return {
    ...rebuild,
    machines: await Promise.all(rebuild.machines.map((machine) => withRuntime(machine, requirements, context))),
  };
}

function webhookLines({ backup: { cluster }, machines }: RebuildInputs): string {
  const steps = cluster.network
    ? webhookBypassSteps(
        cluster.network,
        machines.map(({ name }) => name),
      )
    : [];
  if (steps.length === 0) return '';
  const lines = steps.flatMap(adviceLines).map((line) => `    ${String(line)}\n`);
  return `  If a webhook keeps the new nodes from becoming Ready, take these steps after the rebuild:\n${lines.join('')}\n`;
}

const nothingToEncryptWarning = '--encrypt-to has no effect, because the agents start without stores and schedules';

function keysMayExistRefusal(skipReasons: readonly string[]): Failure {
  return refusalFailure({
    reason: 'backup-incomplete',
    what: 'the old keys were not found, but they seem to have been saved',
    why: skipReasons.join('\n'),
    next: advise`${nothingTouched}; name them in --pki; or if they are lost, add --new-keys`,
  });
}

function buildRebuildDocument(
  { name, backup, endpoint, machines, workers, keys, settings, rehearsal }: RebuildInputs,
  warnings: readonly Message[],
) {
  const machineRows = machines.map(({ destination, name: node, address, kubelet, kubeadm }) => ({
    destination,
    name: node,
    address,
    kubelet,
    kubeadm,
  }));
  return {
    cluster: name,
    snapshot: backup.snapshot.file,
    endpoint,
    machines: machineRows,
    workers: workers.map(({ destination }) => destination),
    keysFrom: keys === undefined ? 'recovery bundle' : (keys.source ?? null),
    newKeys: keys?.generated ?? [],
    rehearsal: rehearsal !== undefined,
    agentSettings: settings === undefined ? null : describeAgentSettings(settings, Date.now()),
    doubts: warnings.map(String),
  };
}

function assertBackupComplete({ snapshot, files, blockingItems, derived, isUnsupported }: RebuildBackup): void {
  if (blockingItems.length === 0 && files.size > 0) return;
  const neededFiles = (derived?.missing ?? []).filter(
    ({ path }) => !blockingItems.some((candidate) => candidate.includes(path)),
  );
  const next =
    files.size === 0 || isUnsupported === true
      ? advise`set up a control plane of the old version with your installer; then restore onto it: $ kubectl etcd restore ${snapshot.file} --ssh USER@NODE`
      : `supply each missing file with --supply PATH=FILE, or a copy of /etc/kubernetes with --pki, or choose an earlier backup`;
  throw refusalFailure({
    reason: 'backup-incomplete',
    what: `the cluster cannot be rebuilt from ${snapshot.file}`,
    why: [...blockingItems, ...neededFiles.map((file) => describeNeededFile(file).what)].join('\n'),
    next:
      listEtcdMachineBundles(files).length === 0
        ? advise`${nothingTouched}; ${next}`
        : advise`${nothingTouched}; ${next}; if only etcd's machines were lost, that restore is enough: it sets them up`,
  });
}

/**
 * The bundle's agent settings, updated from the user's access files and from later backups in the same store. Changes
 * nothing.
 */
async function readCurrentAgentSettings(
  { files, snapshot, bundleLocation, identities }: RebuildBackup,
  storeContext: StoreContext,
): Promise<AgentSettings | undefined> {
  if (readBundledRegister(files) === undefined) return undefined;
  const { signal, environment } = storeContext.context;
  const explicitFile = await catchFailure(
    resolveAccessFile(storeContext.flags.access, storeContext.flags, { environment, signal }),
  );
  const accessFiles = [...(await loadAccessFiles()).files, ...(explicitFile instanceof Failure ? [] : [explicitFile])];
  const sources = {
    manifest: snapshot.manifest,
    accessFiles: accessFiles.map(({ access }) => access),
    identities,
    signal,
  };
  const updateFromStore = async (location: StoreLocation) => {
    await using stores = await connectToStore(await findStore(location, storeContext), storeContext);
    return await updateAgentSettings(files, { ...sources, entries: (await readCatalog(stores, signal)).entries });
  };
  const location = await findBundleStore(bundleLocation);
  const updatedSettings = location && (await catchFailure(updateFromStore(location)));
  signal.throwIfAborted();
  if (updatedSettings !== undefined && !(updatedSettings instanceof Failure)) return updatedSettings;
  const settings = await updateAgentSettings(files, { ...sources, entries: [] });
  if (settings === undefined || updatedSettings === undefined) return settings;
  const warning = `cannot look for newer settings in the store: ${formatFailureSummary(updatedSettings)}`;
  return { ...settings, doubts: [warning, ...settings.doubts] };
}

/**
 * Names the cluster's nodes whose agents still accept one of the user's access files, leaving out the new machines.
 * Takes up to 2.5 s. An empty result proves nothing: a firewall may block the agents' port.
 */
export async function findOldNodesThatAnswer(
  {
    clusterUid,
    machines,
  }: { readonly clusterUid: string | undefined; readonly machines: readonly Pick<Machine, 'address' | 'addresses'>[] },
  signal: AbortSignal,
  directory = accessDirectory(),
): Promise<string[]> {
  if (clusterUid === undefined) return [];
  // Different machines can share an address, such as that of a NAT interface. So a new machine is recognized only by the
  // address that the cluster will use. Its other addresses aren't dialed.
  const isNewMachine = (addresses: readonly string[]) => machines.some(({ address }) => addresses.includes(address));
  const newAddresses = new Set(machines.flatMap(({ addresses }) => addresses));
  const { files } = await loadAccessFiles(directory);
  const connectionAttempts = files
    .filter(({ access }) => access.cluster.uid === clusterUid)
    .flatMap(({ access }) =>
      access.nodes
        .filter(({ addresses }) => !isNewMachine(addresses))
        .map((node) => ({ ...node, addresses: node.addresses.filter((address) => !newAddresses.has(address)) }))
        .filter(({ addresses }) => addresses.length > 0)
        .map(async (node) => {
          const socket = await catchFailure(dialAddress(node, access, signal));
          // Count an agent that rejects an expired or revoked access file, because it has still proven its identity.
          if (socket instanceof Failure) return socket.reason === 'access-refused' ? [node.name] : [];
          socket.destroy();
          return [node.name];
        }),
    );
  const names = (await Promise.all(connectionAttempts)).flat();
  signal.throwIfAborted();
  return [...new Set(names)].sort();
}

function oldNodesWarning(nodes: readonly string[], separateDirectory: string): string {
  return `the cluster's ${nodes.length === 1 ? `agent on ${nodes.join()} still answers` : `agents on ${nodes.join(', ')} still answer`}. Switch the old machines off first, or add --rehearse. If you continue, your commands keep reaching the old machines; to reach the new ones, pass --access with the file that is saved in ${separateDirectory}`;
}

/** The agents' newest settings, with the keys from `--encrypt-to`. A rehearsal gets none. */
async function readSettingsToDeploy(
  backup: RebuildInputs['backup'],
  { flags, context }: Pick<RebuildRequest, 'flags' | 'context'>,
  open: RepairSources['open'],
): Promise<RebuildInputs['settings']> {
  if (flags.rehearse === true) return undefined;
  const settings = await readCurrentAgentSettings(backup, { flags, context, open });
  if (settings === undefined || flags.encryptTo === undefined) return settings;
  return { ...settings, register: withOnlyRecipients(settings.register, flags.encryptTo) };
}
