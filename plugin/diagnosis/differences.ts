/**
 * Adds evidence to the findings about how a node's configuration differs from a reference configuration. Most
 * differences in a real cluster are deliberate, so a difference is never a finding by itself, and we show only the few
 * that are most likely to be the cause. Pure.
 */
import { posix } from 'node:path';
import { type AdviceStep, asAlternative, stepRunsAnyCommand, toAdviceStep } from '../../core/errors/advice.ts';
import { compareVersions, parseVersion } from '../../core/versions/etcd-versions.ts';
import { hiddenPlaceholder } from '../../core/text/harmless-values.ts';
import type { ComparedFile } from '../../core/protocol/configuration.ts';
import { type Component, type ComponentFault, isComponentHealthy } from '../../core/protocol/control-plane.ts';
import { quotedCommand, withStartLimitReset } from '../../core/text/shell.ts';
import { type Cluster, type ReachableNode, reachableNodes } from '../cluster/cluster.ts';
import type { RepairStep } from '../repairs/repair.ts';
import { formatTime } from '../report/units.ts';
import { type Suspect, hasKnownCause } from './clues.ts';
import { suspectsOf } from './evidence.ts';
import type { Finding } from './finding.ts';
import { dependsOn, isRule, type Part, partOfFinding, partOfRole, type RuleName, rulesAbout } from './parts.ts';
import { type Difference, likelyScore, rankDifferences } from './rank-differences.ts';
import { lacksAcknowledgedEntries } from './log-hints.ts';
import { diagnoseDownMember } from './why-down.ts';
import type { StopCause } from './why-stopped.ts';

/** A difference isn't shown if it scores at least this many points below the top difference. */
const maxScoreGap = 5;
const maxShownDifferences = 5;
const unlessIntendedCondition = 'unless the change was intended';
const noNewWritesCondition = 'only if the change was a mistake and no data has been written since';

/**
 * Attaches each suspicious configuration difference to one finding that it could explain.
 * @param findings sorted by severity.
 */
export function withDifferences(findings: readonly Finding[], cluster: Cluster): Finding[] {
  const rootFindings = findings.filter(
    (finding) =>
      finding.causedBy === undefined && (suspectsOf(finding, cluster).length > 0 || finding.severity === 'critical'),
  );
  const updatedFindings = new Map(findings.map((finding) => [finding, finding]));
  for (const node of reachableNodes(cluster)) {
    const nodeFindings = rootFindings.filter(({ where }) => where.length === 0 || where.includes(node.name));
    const findingExplainedBy = (difference: Difference) => {
      const candidates = nodeFindings.filter((finding) => couldCause(difference, finding, { node, cluster }));
      return (
        candidates.find((finding) => isReadBySuspect(difference.file, finding, { node, cluster })) ?? candidates[0]
      );
    };
    const findingText = nodeFindings
      .flatMap(({ what, evidence, files = [] }) => [what, ...evidence, ...files])
      .join('\n');
    const rankedDifferences = rankDifferences(node, cluster, findingText).filter(findingExplainedBy);
    const topDifferences = rankedDifferences
      .filter(({ score }) => score > (rankedDifferences[0]?.score ?? 0) - maxScoreGap)
      .filter((difference) => !isReportedAlready(difference, node))
      .slice(0, maxShownDifferences);
    for (const [explainedFinding, differences] of Map.groupBy(topDifferences, findingExplainedBy)) {
      if (explainedFinding !== undefined) {
        updatedFindings.set(
          explainedFinding,
          addDifferences(updatedFindings.get(explainedFinding) ?? explainedFinding, differences, { node, cluster }),
        );
      }
    }
  }
  return [...updatedFindings.values()];
}

type NodeContext = Omit<Suspect, 'component'>;

const dataLocationPattern = /(?:data|wal)[-_]dir|etcd-data|etcd-(?:prefix|servers)|root-dir|^root$/i;

/**
 * For each of these rules, the settings whose change can cause its finding. The findings already include steps to undo
 * such a change.
 */
const causalSettings: Partial<Record<RuleName, RegExp>> = {
  'data-elsewhere': dataLocationPattern,
  'cluster-started-empty': dataLocationPattern,
  'alarm-nospace': /quota/i,
  'objects-unreadable': /encryption/,
};

/**
 * Whether a configuration difference could have caused the finding. If the finding's cause is known, only the edit that
 * led to it counts. Otherwise, any change to something that the broken part depends on counts.
 */
function couldCause(
  { file, setting, isRecent, isBlamed }: Difference,
  finding: Finding,
  context: NodeContext,
): boolean {
  const part = partOfFinding(finding);
  const differsFromReference = setting?.reference !== undefined;
  if (['machine', 'disk', 'data', 'setup', 'agents', 'backups'].includes(part)) {
    return isRecent && differsFromReference && causalSettings[finding.rule]?.test(setting.name) === true;
  }
  if (hasCauseOutsideFiles(finding, context)) return false;
  if (finding.files?.includes(file.path) === true) return true;
  const isCauseKnown =
    finding.rule === 'address-lost' ||
    part === 'certificates' ||
    (finding.rule === 'member-down' && diagnoseDownMember(context.node, context.cluster)?.cause === 'data-missing') ||
    suspectsOn(finding, context).some((candidate) => hasKnownCause(candidate) || wasSwitchedOff(candidate));
  const isFileOfSuspect = isReadBySuspect(file, finding, context);
  if (isCauseKnown) {
    return (
      (differsFromReference || file.problem !== undefined) &&
      (isRecent || isBlamed === true) &&
      (isFileOfSuspect || (isRecent && isBlamed === true))
    );
  }
  if (isFileOfSuspect) return true;
  // Ignore a file that has only a new timestamp, if the components that read it are healthy. Certificates, for example,
  // are rotated routinely.
  const hasOnlyNewTimestamp = (setting ?? file.settings ?? file.problem ?? file.alteredPackage) === undefined;
  const readers = (context.node.controlPlane?.components ?? []).filter(({ name }) => file.components.includes(name));
  if (hasOnlyNewTimestamp && readers.length > 0 && readers.every(isComponentHealthy)) return false;
  // Treat a network problem as a member problem, because etcd's own flags decide where its peers can reach it.
  const brokenPart = part === 'network' ? 'member' : part;
  const isDependency = (other: Part) =>
    dependsOn(brokenPart, other) || (other === brokenPart && brokenPart !== 'clients');
  return isRecent && (readers.length === 0 || readers.some(({ role }) => isDependency(partOfRole[role])));
}

/** Whether someone stopped the systemd unit. A unit that failed because of its settings would have left an error. */
function wasSwitchedOff({ runsAs, state, error }: Component): boolean {
  return runsAs.by === 'systemd' && state === 'stopped' && error === undefined;
}

function hasCauseOutsideFiles(finding: Finding, context: NodeContext): boolean {
  if (isRule(finding.rule, 'member-down', ...rulesAbout('quorum'))) {
    // Don't blame an edit for missing log entries. If an edit had pointed this member away from its newer data,
    // `data-elsewhere` would report that.
    if (context.cluster.quorum === 'kept' && lacksAcknowledgedEntries(context.node)) return true;
    const { cause } = diagnoseDownMember(context.node, context.cluster) ?? {};
    return cause !== undefined && causesOutsideFiles.has(cause);
  }
  const faults = suspectsOn(finding, context).flatMap((component) => component.faults);
  return (
    isRule(finding.rule, 'api-server-outdated', 'member-never-started') ||
    (faults.length > 0 && faults.every(({ kind }) => causesOutsideFiles.has(kind)))
  );
}

const causesOutsideFiles = new Set<StopCause | ComponentFault['kind']>([
  'data-damaged',
  'not-a-member',
  'fenced',
  'operation',
  'locked',
  'wants-user',
  'disk-full',
  'cache-ahead',
  'port-blocked',
  'masked',
]);

function suspectsOn(finding: Finding, { node, cluster }: NodeContext): Component[] {
  return suspectsOf(finding, cluster).flatMap((suspect) => (suspect.node.name === node.name ? suspect.component : []));
}

function isReadBySuspect({ components }: ComparedFile, finding: Finding, context: NodeContext): boolean {
  return suspectsOn(finding, context).some(({ name }) => components.includes(name));
}

/** Whether the report already shows this difference, as an edit that the component's repair would undo. */
function isReportedAlready({ file: { path }, setting }: Difference, { controlPlane }: ReachableNode): boolean {
  return (controlPlane?.components ?? []).some(({ earlier }) =>
    earlier?.changes.some((change) => change.path === path && (setting === undefined || change.lines.length > 0)),
  );
}

function addDifferences(finding: Finding, differences: readonly Difference[], { node, cluster }: NodeContext): Finding {
  const prefix = finding.where.length === 1 ? '' : `${node.name}: `;
  // Skip broken files that the finding already describes, because its own description is more precise.
  const faults = node.controlPlane?.components.find(({ name }) => name === finding.component)?.faults ?? [];
  const isFaultyFile = (path: string) => finding.files?.includes(path) === true;
  const isAlreadyDescribed = ({ path, problem, copy, alteredPackage }: ComparedFile) =>
    faults.some((fault) => 'file' in fault && fault.file === path) ||
    (isFaultyFile(path) && problem !== 'not-executable' && (copy ?? alteredPackage) === undefined);
  const newDifferences = differences.filter(({ file }) => file.problem === undefined || !isAlreadyDescribed(file));
  const groups = Map.groupBy(newDifferences, ({ file, setting }) => prefix + describeFile(file, setting));
  const evidence = [...groups].flatMap(([heading, group]) => [
    heading,
    ...group.flatMap(({ setting }) => (setting === undefined ? [] : describeSetting(setting))),
  ]);
  const [topDifference] = newDifferences;
  const undoCandidates = newDifferences.filter(
    ({ file, score }) =>
      file.path === topDifference?.file.path && score >= Math.max(likelyScore, topDifference.score - 1),
  );
  // Suggest an undo only if a few differences stand out. If many are equally suspicious, most of them are deliberate.
  const standsOut = undoCandidates.length < maxShownDifferences;
  const existingSteps = finding.commands.map(toAdviceStep);
  const { name, now: currentValue, reference } = topDifference?.setting ?? {};
  const hasStepFor = (subject: string | undefined) =>
    subject !== undefined && existingSteps.some((step) => step.subject === subject);
  const isAlreadyAdvised =
    // The finding already has a step for the file that this setting names. Unless a reference shows that the path has
    // changed, a lost file is more likely than a wrong setting.
    (reference === undefined && hasStepFor(currentValue)) ||
    faults.some(({ kind }) => kind === 'data-not-mounted') ||
    finding.rule in causalSettings ||
    finding.rule === 'address-wrong' ||
    (undoCandidates.length === 1 && hasStepFor(name?.replace(/^env /, '')));
  // If the finding isn't about a component, undo an edit only if an error or the finding points to it. An edit that
  // merely happened at the same time may be a coincidence, or an attempted fix.
  const hasSuspect = suspectsOf(finding, cluster).length > 0;
  const relevantDifferences = undoCandidates.filter(
    ({ isBlamed, file }) => hasSuspect || isBlamed === true || isFaultyFile(file.path),
  );
  const steps = standsOut && !isAlreadyAdvised ? stepsToUndo(relevantDifferences, node) : [];
  // A reviewed repair goes before the undo steps, which rest only on a suspicion. Restarts and renewals are exceptions:
  // until the edit is undone, a restart would fail again, and a renewal would write to the paths in the mistaken
  // setting.
  const hasRepair = finding.remedies?.some(({ kind }) => !['config-repair', 'start', 'renew'].includes(kind)) === true;
  const isBlamed = relevantDifferences.some((difference) => difference.isBlamed === true);
  return {
    ...finding,
    evidence: [...finding.evidence, ...evidence],
    commands:
      hasRepair || steps.length === 0
        ? [...finding.commands, ...steps]
        : prependUndoSteps(steps, existingSteps, isBlamed),
  };
}

/**
 * Puts the undo steps before all others, except for a snapshot.
 * @param isBlamed whether an error names the edit, which makes reading the log unnecessary.
 */
function prependUndoSteps(
  undoSteps: readonly AdviceStep[],
  existingSteps: readonly RepairStep[],
  isBlamed: boolean,
): AdviceStep[] {
  const insertIndex = existingSteps.findIndex((step) => stepRunsAnyCommand(step, 'snapshot save')) + 1;
  const remainingSteps = existingSteps
    .slice(insertIndex)
    .filter((step) => !(isBlamed && stepRunsAnyCommand(step, 'logs')))
    .map((step) => (step.repair?.kind === 'config-repair' ? { when: 'if it stays down', ...step } : step));
  const [nextStep = {}] = remainingSteps;
  // Decide whether to present the remaining steps as an alternative to the undo. A member's repair must stay
  // unconditional, or it wouldn't be checked and offered. Another node's undo isn't an alternative either, because
  // every node's edit has to be undone.
  const isAlternative =
    (nextStep.repair?.kind ?? 'renew') === 'renew' &&
    !stepRunsAnyCommand(nextStep, 'doctor') &&
    nextStep.intent !== 'undo-edit';
  return [
    ...existingSteps.slice(0, insertIndex),
    ...undoSteps.filter(
      ({ run, on }) => run === undefined || !remainingSteps.some((step) => step.run === run && step.on === on),
    ),
    ...(isAlternative ? asAlternative(remainingSteps) : remainingSteps),
  ];
}

const problemTexts = {
  missing: 'is missing',
  empty: 'is empty',
  invalid: 'cannot be parsed',
  'not-executable': 'is not executable',
};

function describeFile(file: ComparedFile, setting: Difference['setting']): string {
  const { path, problem, changedAt, alteredPackage, settings = [] } = file;
  const reference =
    setting?.reference ??
    (setting === undefined ? alteredPackage && `the one in the package ${alteredPackage}` : undefined);
  if (problem !== undefined && setting === undefined) return `${path} ${problemTexts[problem]}`;
  const hasFewSettings = setting === undefined && settings.length > 0 && settings.length <= maxShownDifferences;
  const facts = [
    changedAt && `changed at ${formatTime(new Date(changedAt))}`,
    reference && `differs from ${reference}`,
    hasFewSettings && `sets ${settings.map(([name]) => name).join(', ')}`,
  ];
  return `${path} ${facts.filter(Boolean).join(', and ')}${setting === undefined ? '' : ':'}`;
}

function describeSetting({
  name,
  now: currentValue,
  expected,
  reference,
}: NonNullable<Difference['setting']>): string[] {
  const formatSetting = (value = '') => `${name}${/^(?:--|env )/.test(name) ? '=' : ': '}${value}`;
  if (reference === undefined) return [`it sets ${formatSetting(currentValue)}`];
  if (currentValue === expected) return [`${name} has a different value ${hiddenPlaceholder}`];
  return [
    ...(expected === undefined ? [] : [`- ${formatSetting(expected)}`]),
    ...(currentValue === undefined ? [] : [`+ ${formatSetting(currentValue)}`]),
  ];
}

/**
 * Returns the steps that revert these differences.
 * @param differences must all be in the same file.
 */
function stepsToUndo(
  differences: readonly Difference[],
  { name: nodeName, controlPlane }: ReachableNode,
): AdviceStep[] {
  const file = differences[0]?.file;
  if (file === undefined) return [];
  const readers = (controlPlane?.components ?? []).filter(({ name }) => file.components.includes(name));
  const lacksImage = readers.some(({ faults }) =>
    faults.some((fault) => fault.kind === 'image-missing' && fault.sandboxOf === undefined),
  );
  const undoableDifferences = differences.filter((difference) => mayUndo(difference, lacksImage));
  // Don't advise removing or changing volumes if we leave a flag in place, because that flag may need a volume that was
  // added with it.
  const keepsVolumes =
    undoableDifferences.length < differences.length || file.settings?.some(([name]) => name === encryptionFlag);
  const settings = undoableDifferences
    .flatMap(({ setting }) => setting ?? [])
    .filter(({ name, now }) => !(keepsVolumes === true && name.startsWith('volume') && now !== undefined));
  const condition = settings.some((setting) => dataLocationPattern.test(setting.name) && setting.now !== undefined)
    ? noNewWritesCondition
    : unlessIntendedCondition;
  const editStep =
    settings.length === 0 ? undefined : { when: condition, note: `in ${file.path}, ${describeEdit(settings)}` };
  const step = editStep ?? restoreFileStep(file);
  if (step === undefined) return [];
  const units = readers.flatMap(({ name, runsAs }) => (runsAs.by === 'systemd' ? name : []));
  const restartStep = {
    when: 'after that change',
    on: nodeName,
    run: withStartLimitReset(units, quotedCommand`systemctl daemon-reload && systemctl restart ${units}`),
  };
  return [{ intent: 'undo-edit', on: nodeName, ...step }, ...(units.length === 0 ? [] : [restartStep])];
}

const encryptionFlag = '--encryption-provider-config';
const securitySettingPattern =
  /auth(?!ority-data)|audit|admission|tls|cipher|oidc|profiling|securityContext|readOnly|protect/i;

/**
 * Whether it is safe to advise undoing this difference. The undo must not make Secrets unreadable, split the cluster,
 * lower etcd's quota, weaken security on a mere guess, or downgrade a component.
 */
function mayUndo({ setting, isBlamed }: Difference, lacksImage: boolean): boolean {
  const { name = hiddenPlaceholder, now: currentValue, expected } = setting ?? {};
  if (name === encryptionFlag) return currentValue === undefined;
  if (/force[-_]new[-_]cluster/i.test(name)) return expected === undefined;
  if (/initial[-_]cluster/i.test(name) || name === hiddenPlaceholder) return false;
  if (/quota[-_]backend/i.test(name)) return Number(expected) > Number(currentValue ?? 2 ** 31);
  if (currentValue === undefined) return true;
  if (name !== 'image') return isBlamed === true || !securitySettingPattern.test(name);
  const [currentVersion, previousVersion] = [currentValue, expected].map((image = '') =>
    parseVersion(/:v?(\d+\.\d+\.\d+)/.exec(image)?.[1] ?? ''),
  );
  // Never advise a known downgrade, even if the current image is missing: that image may have run before it was
  // removed.
  return currentVersion === undefined || previousVersion === undefined
    ? lacksImage
    : compareVersions(previousVersion, currentVersion) >= 0;
}

/**
 * Describes the edits that revert these settings. A missing volume or mount becomes a single instruction, however many
 * fields it has.
 */
function describeEdit(settings: readonly NonNullable<Difference['setting']>[]): string {
  const entries = Map.groupBy(settings, ({ name }) => /^volume\w+\[.*\]/.exec(name)?.[0] ?? name);
  return [...entries]
    .flatMap(([entry, fields]) => {
      const [, listName, volume = ''] = /^(volume\w+)\[(.*)\]/.exec(entry) ?? [];
      const { now: currentValue, expected = hiddenPlaceholder } =
        fields.find(({ name }) => /\.(?:mountPath|hostPath\.path)$/.test(name)) ?? {};
      if (
        listName === undefined ||
        expected.includes(hiddenPlaceholder) ||
        (currentValue !== undefined && fields.length > 1)
      ) {
        return fields.map(describeUndo);
      }
      if (listName === 'volumeMounts') return `mount the volume ${volume} at ${expected}`;
      return currentValue === undefined
        ? `add a volume named ${volume} with the hostPath ${expected}`
        : `set the hostPath of the volume ${volume} to ${expected}`;
    })
    .join(', and ');
}

function describeUndo({ name, now: currentValue, expected, reference }: NonNullable<Difference['setting']>): string {
  if (reference === undefined) return `correct ${name}`;
  if (expected === undefined) return `remove ${name}`;
  if (name.endsWith('certificate-authority-data')) {
    return `set ${name} to the cluster's CA certificate (base64 -w0 /etc/kubernetes/pki/ca.crt)`;
  }
  if (expected.includes(hiddenPlaceholder)) return `set ${name} as in ${reference}`;
  if (currentValue === undefined && name.startsWith('--')) return `add ${name}=${expected}`;
  return expected === '' ? `empty ${name}` : `set ${name} to ${expected}`;
}

function restoreFileStep({ path, problem, copy, alteredPackage }: ComparedFile): AdviceStep | undefined {
  if (problem === 'not-executable') return { run: quotedCommand`chmod +x ${path}` };
  if (alteredPackage !== undefined) {
    return { when: unlessIntendedCondition, note: `reinstall the same version of the package ${alteredPackage}` };
  }
  // Give no step for etcd's manifest. It determines etcd's data and members, so the rules about members decide how to
  // replace it.
  if (problem === undefined || posix.basename(path) === 'etcd.yaml') return undefined;
  return {
    note: `${problem === 'invalid' ? `correct ${path}` : `put ${path} back`}${copy === undefined ? '' : `; there is a copy at ${copy}`}`,
  };
}
