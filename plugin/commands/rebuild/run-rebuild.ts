/** `rebuild`: recreates a cluster's control plane on new machines from its backup. Running it again resumes it. */
import { missingItemBlocksRebuild } from '../../../core/bundle/lacks.ts';
import {
  advise,
  exitCode,
  refusalFailure,
  wrongUsageFailure,
  type ExitCode,
  Failure,
  nothingTouched,
} from '../../../core/failure.ts';
import { checkRecipients } from '../../../core/seal/age-header.ts';
import type { CommandContext, ClusterAccessFlags } from '../../connect/context.ts';
import { SshLoginPool } from '../../connect/ssh/agent-behind.ts';
import { ProgramCache } from '../../deliver/program/program-cache.ts';
import { resumeOpenOperation } from '../../operation/resume/resume-open.ts';
import { withOnlyRecipients } from '../../repairs/rebuild/agent-settings.ts';
import { provisionMachines } from '../../repairs/rebuild/bring-up.ts';
import { finishRebuild, finishWorkers } from '../../repairs/rebuild/finish.ts';
import { describeNeededFile, machineWarnings, machineBlockers } from '../../repairs/rebuild/machine-lacks.ts';
import { readBackedUpNode } from '../../repairs/rebuild/old-node.ts';
import { planSettings, settingsRefusals } from '../../repairs/rebuild/plan-settings.ts';
import { readBackup, type RebuildBackup } from '../../repairs/rebuild/read-backup.ts';
import { readCurrentAgentSettings } from '../../repairs/rebuild/read-later-sources.ts';
import type { RebuildInputs } from '../../repairs/rebuild/rebuild.ts';
import { asRehearsal, rehearsalAccessDirectory, rehearsalBlockers } from '../../repairs/rebuild/rehearsal.ts';
import { restoreData } from '../../repairs/rebuild/restore-data.ts';
import { findOldNodesThatAnswer, oldNodesWarning } from '../../repairs/rebuild/running-original.ts';
import { newCaWarning, renderRebuildPlan } from '../../repairs/rebuild/show-plan.ts';
import { describeAgentSettings } from '../../repairs/rebuild/show-settings.ts';
import { surveyMachines } from '../../repairs/rebuild/survey.ts';
import { validateConfirmationFlags, confirmDestructiveAction } from '../../report/ask.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { assertDisksMounted } from '../../safety/new-data-guards.ts';
import { combineRefusals } from '../../safety/refusals.ts';
import type { RebuildFlags } from './flags.ts';
import { parseEndpointFlag, parseFromFlag } from './from.ts';

export async function runRebuild({
  flags,
  context,
}: {
  readonly flags: ClusterAccessFlags & RebuildFlags;
  readonly context: CommandContext;
}): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  validateConfirmationFlags(flags);
  const { from, ssh: destinations = [], encryptTo } = flags;
  if (from === undefined || destinations.length === 0) throw nothingNamed();
  if (encryptTo !== undefined) await checkRecipients(encryptTo);
  const { given, store } = parseFromFlag(from);
  const newEndpoint = flags.endpoint === undefined ? undefined : parseEndpointFlag(flags.endpoint);
  using progress = new Progress(terminal, 'connecting to the store');
  const read = { ...flags, ...(store === undefined ? {} : { store }) };
  await using backup = await readBackup(given, { flags: read, context, open: noCluster, progress });
  const { snapshot, files, cluster } = backup;
  refuseIncomplete(backup);
  const old = readBackedUpNode(files, cluster);
  progress.wait("looking for the agents' newest settings");
  const known =
    flags.rehearse === true ? undefined : await readCurrentAgentSettings(backup, { flags, context, open: noCluster });
  const settings = known && encryptTo ? { ...known, register: withOnlyRecipients(known.register, encryptTo) } : known;

  await using stock = await ProgramCache.open();
  // Packing takes seconds, so do it while we log in and the user reads the plan.
  if (flags.dryRun !== true) stock.packAhead();
  progress.wait(`logging in to ${destinations.join(', ')}`);
  using logins = new SshLoginPool(context);
  const surveyed = await surveyMachines(destinations, { logins, backup, old, endpoint: newEndpoint ?? old.endpoint });
  const name = cluster.installedName ?? snapshot.manifest?.cluster.name ?? cluster.kubeadm?.clusterName ?? 'kubernetes';
  const real: RebuildInputs = { name, backup, old, ...surveyed, endpoint: newEndpoint ?? old.endpoint, settings };
  const target = { clusterUid: snapshot.clusterUid, machines: surveyed.machines };
  const rebuild: RebuildInputs =
    flags.rehearse === true
      ? asRehearsal(real, newEndpoint !== undefined)
      : { ...real, stillAnswering: await findOldNodesThatAnswer(target, signal) };
  const { machines, workers, keys, endpoint, stillAnswering = [] } = rebuild;
  const { missing = [], skipped = [] } = backup.derived ?? {};
  const wanted = { cluster, old, files, endpoint, workers, missing, sizeBytes: snapshot.sizeBytes };
  // When resuming, the machines are already partly set up.
  const isUnderWay = machines.some(({ operation }) => operation !== undefined);
  const unsafe = rehearsalBlockers(rebuild);
  const lacks =
    isUnderWay || unsafe.length > 0
      ? unsafe
      : [...machineBlockers(machines, wanted), ...settingsRefusals({ ...wanted, machines })];
  if (lacks.length > 0) throw combineRefusals('the machines are not ready', lacks);
  progress.end();

  const hasNewCa = keys?.generated.includes('ca') === true;
  if (hasNewCa && skipped.length > 0 && flags.yes === true && flags.newKeys !== true) throw keysMayExist(skipped);
  if (flags.yes === true) assertDisksMounted(machines, flags.lostDisk);
  const doubts = [
    ...(stillAnswering.length === 0 ? [] : [oldNodesWarning(stillAnswering, rehearsalAccessDirectory())]),
    ...(settings?.doubts ?? []),
    ...(encryptTo !== undefined && settings === undefined ? [nothingToEncrypt] : []),
    ...machineWarnings(machines, wanted),
    ...(hasNewCa ? [...skipped, newCaWarning] : []),
  ];
  const lines = renderRebuildPlan({ ...rebuild, doubts });
  if (flags.dryRun === true) {
    const document = {
      ...documentOf(rebuild, doubts),
      machineSettings: planSettings({ ...rebuild, files: rebuild.backup.files, cluster }),
    };
    terminal.print(format === 'json' || format === 'yaml' ? formatValue(document, format) : lines);
    return exitCode.done;
  }
  terminal.note(lines);
  await confirmDestructiveAction(flags, { terminal, cluster: rebuild.name, signal });

  const parts = { logins, stock, port: flags.port, context };
  let connection = await provisionMachines(rebuild, { ...parts, isUnderWay });
  const [id] = machines.flatMap(({ operation }) => operation ?? []);
  try {
    const isResumed = id !== undefined && (await resumeOpenOperation(connection, { id, flags, context }));
    // The earlier attempt was discarded, and this one may have other keys.
    if (!isResumed && isUnderWay && keys !== undefined)
      connection = await provisionMachines(rebuild, { ...parts, isUnderWay: false });
    if (!isResumed) await restoreData(connection, rebuild, { context, format });
  } catch (thrown) {
    if (signal.aborted) terminal.note('The machines stay set up. To continue, run the same command again.');
    // The webhook that has rejected a change may be waiting for the workers.
    if (thrown instanceof Failure && thrown.cause instanceof Failure && thrown.cause.reason === 'records-not-updated')
      await finishWorkers(rebuild, { connection, logins, context });
    throw thrown;
  }
  if (settings === undefined && flags.rehearse !== true) terminal.note(declarationWaits);
  return await finishRebuild(rebuild, { connection, logins, context });
}

const declarationWaits =
  'If you deploy the agents from Git, they ignore the restored values until you apply your current ones with another backups.revision.';
const nothingToEncrypt = '--encrypt-to has no effect, because the agents start without stores and schedules';

function keysMayExist(signs: readonly string[]): Failure {
  return refusalFailure({
    reason: 'backup-incomplete',
    what: 'the old keys were not found, but they seem to have been saved',
    why: signs.join('\n'),
    next: advise`${nothingTouched}; name them in --pki; or if they are lost, add --new-keys`,
  });
}

function nothingNamed(): Failure {
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: 'rebuild needs a backup and machines',
    next: advise`$ kubectl etcd rebuild --snapshot s3://BUCKET/PREFIX --ssh root@cp1,root@cp2,root@cp3`,
  });
}

/** Refuses to connect through the kubeconfig, whose cluster is either gone or not the one being rebuilt. */
function noCluster(): Promise<never> {
  return Promise.reject(
    refusalFailure({
      reason: 'no-cluster',
      what: 'cannot look up a store by name without a cluster',
      next: 'give the URL of the store: --snapshot s3://BUCKET/PREFIX',
    }),
  );
}

function documentOf(
  { name, backup, endpoint, machines, workers, keys, settings, rehearsal }: RebuildInputs,
  doubts: readonly string[],
) {
  const shown = machines.map(({ destination, name: node, address, kubelet, kubeadm }) => ({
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
    machines: shown,
    workers: workers.map(({ destination }) => destination),
    keysFrom: keys === undefined ? 'recovery bundle' : (keys.source ?? null),
    newKeys: keys?.generated ?? [],
    rehearsal: rehearsal !== undefined,
    agentSettings: settings === undefined ? null : describeAgentSettings(settings, Date.now()),
    doubts,
  };
}

function refuseIncomplete({ snapshot, files, lacks, derived }: RebuildBackup): void {
  const missing = lacks.filter(missingItemBlocksRebuild);
  if (missing.length === 0 && files.size > 0) return;
  const needed = (derived?.missing ?? []).filter(({ path }) => !missing.some((each) => each.includes(path)));
  const next =
    files.size === 0
      ? advise`set up a control plane of the old version with your installer; then restore onto it: $ kubectl etcd restore ${snapshot.file} --ssh USER@NODE`
      : `supply each missing file with --supply PATH=FILE, or a copy of /etc/kubernetes with --pki`;
  throw refusalFailure({
    reason: 'backup-incomplete',
    what: `the cluster cannot be rebuilt from ${snapshot.file}`,
    why: [...missing, ...needed.map((file) => describeNeededFile(file).what)].join('\n'),
    next: advise`${nothingTouched}; ${next}`,
  });
}
