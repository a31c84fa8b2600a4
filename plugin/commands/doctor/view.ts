import {
  adviceLines,
  adviceText,
  stepCommand,
  mapText,
  partsOf,
  type Message,
} from '../../../core/base/errors/advice.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import { groupByCause, isSafetySnapshot } from '../../diagnosis/causes.ts';
import { describeUnchecked } from '../../diagnosis/checks.ts';
import type { Diagnosis } from '../../diagnosis/diagnose.ts';
import { type Severity, type ReportedFinding, standingOf } from '../../diagnosis/finding.ts';
import type { RuleName } from '../../diagnosis/parts.ts';
import {
  areAlternatives,
  formatRemedyCommand,
  isSameRepair,
  type Remedy,
  reportRemedy,
} from '../../diagnosis/remedy.ts';
import { isUnprovenFailure } from '../../diagnosis/unproven.ts';
import { withoutRepair, type RepairStep } from '../../repairs/repair.ts';
import { formatCount } from '../../report/format-count.ts';
import { adaptGlyphsToLocale } from '../../report/glyphs.ts';
import { formatValue, type OutputFormat } from '../../report/output.ts';
import {
  toSingleLine,
  noColors,
  type Colorizer,
  type Style,
  joinMessageLines,
  toSingleLineMessage,
  countRows,
  widthOf,
  wrapLines,
} from '../../report/text.ts';
import { runnableRemedies } from '../../diagnosis/offered-remedies.ts';
import { type ShownFinding, summarize } from './brief.ts';
import type { AttemptedRemedy } from '../../diagnosis/fix/fix.ts';
import { arrangeProblems, type Problem } from '../../diagnosis/problems.ts';

const stylesBySeverity: Readonly<Record<Severity, Style>> = { critical: 'red', warning: 'yellow', info: 'dim' };
const indent = ' '.repeat(10);
/** Rules whose notes stay true for months, and so appear in most reports. */
const longTermNoteRules = new Set<RuleName>([
  'kubeconfig-missing',
  'no-backup-schedule',
  'no-recent-snapshot',
  'pki-not-saved',
  'restart-trap',
  'upgrade-trap',
  'upgrade-to-3-7',
]);

/** Warnings whose steps can wait until an outage is over. */
const postponedRules = new Set<RuleName>(['data-set-aside', 'initial-cluster-alone']);

const screenSize = { rows: 24, columns: 100 };

type Report = Diagnosis & { readonly ran?: readonly AttemptedRemedy[] };

interface Options {
  readonly format: OutputFormat;
  readonly paint?: Colorizer;
  /** Returns the text as it will be printed, including the user's connection flags. */
  readonly layOut?: (message: Message) => string;
  readonly offersFix?: boolean;
  readonly dead?: readonly string[] | undefined;
}

/** Renders a headline, then each root cause with its evidence, its effects and its commands. */
export function renderDiagnosis(report: Report, options: Options): Message {
  const { format, paint = noColors, offersFix = true, dead: deadNodes } = options;
  const problems = arrangeProblems(report.findings, { offersFix, dead: deadNodes });
  if (format === 'json' || format === 'yaml') return formatValue(buildDocument(report, problems), format);
  const lines = [
    headline(report, problems),
    ...(format === 'wide'
      ? renderFindings(problems.flatMap(expandProblem), paint)
      : briefLines(report, problems, options)),
    ...scopeLines(report),
    ...(report.ran ?? []).flatMap(attemptedRemedyLines),
  ];
  return mapText(joinMessageLines(lines), adaptGlyphsToLocale);
}

/** Names the problems while some machines may still answer. It gives no advice, because an answer could change that. */
export function renderPreview(findings: readonly ReportedFinding[]): string {
  const problems = groupByCause(findings).filter(({ severity }) => severity !== 'info');
  const lines = problems.map(({ severity, cause }) => `  ${severity}: ${toSingleLine(cause.what)}`);
  return ['Some machines have not answered yet. Found so far:', ...(lines.length > 0 ? lines : ['  nothing'])].join(
    '\n',
  );
}

/** Breaks a report's long lines at spaces, so that the terminal doesn't break words. Commands stay whole. */
export function wrapReport(report: string, findings: readonly ReportedFinding[], columns: number): string {
  const commands = findings.flatMap(({ advice }) => advice.flatMap(commandsIn)).map(toSingleLine);
  const wrap = (line: string) => {
    const isCommand = line.includes('kubectl etcd ') || commands.some((command) => line.includes(command));
    if (isCommand || widthOf(line) <= columns) return line;
    const [margin = ''] = /^(?:\S+ {2,}| +(?:-> |\d+\. )?)/.exec(line) ?? [];
    const lines = wrapLines(line.slice(margin.length).split(' '), columns - widthOf(margin));
    return margin + lines.join(`\n${' '.repeat(widthOf(margin))}`);
  };
  return report.split('\n').map(wrap).join('\n');
}

function commandsIn(step: RepairStep): string[] {
  return partsOf(step).flatMap(({ kind, text }) => (kind === 'command' ? text : []));
}

function buildDocument(report: Report, problems: readonly Problem[]) {
  const internalFields = {
    moreFiles: undefined,
    refusedFor: undefined,
    cautions: undefined,
    part: undefined,
    files: undefined,
    sharesSteps: undefined,
  };
  const findings = problems
    .flatMap(({ cause, effects }) => [cause, ...effects])
    .map((finding) =>
      omitUndefined({
        ...finding,
        ...internalFields,
        standing: standingOf(finding),
        // Scripts have always found a component's error among the evidence.
        evidence: [...finding.evidence, ...(finding.lastError ?? [])],
        advice: finding.advice.map((step) =>
          omitUndefined({ ...withoutRepair(step), intent: undefined, subject: undefined }),
        ),
        remedies: finding.remedies?.map(reportRemedy),
      }),
    );
  const attemptedRemedies = report.ran?.map((remedy) => ({
    ...reportRemedy(remedy),
    ...omitUndefined({ failure: remedy.failure }),
  }));
  return { ...report, findings, ...omitUndefined({ ran: attemptedRemedies }) };
}

function briefLines(
  report: Report,
  problems: readonly Problem[],
  { paint = noColors, layOut = String }: Options,
): Message[] {
  const fitsOnScreen = (lines: readonly Message[]) =>
    countRows(
      layOut(joinMessageLines([headline(report, problems), ...lines, ...scopeLines(report)])),
      screenSize.columns,
    ) <= screenSize.rows;
  const briefs = problems.map((problem) =>
    summarize(problem, (finding) => fitsOnScreen([...renderFindings([finding], noColors), ...footerLines(0, true)])),
  );
  const isShortened = briefs.some((brief) => brief.isShortened);
  const allFindings = briefs.map(({ finding }) => finding);
  const longTermNotes = allFindings.filter(({ severity, rule }) => severity === 'info' && longTermNoteRules.has(rule));
  const renderWithNotes = (colors: Colorizer) => [
    ...renderFindings(
      allFindings.filter((finding) => !longTermNotes.includes(finding)),
      colors,
    ),
    ...longTermNotes.flatMap((note, index) => [
      ...(index === 0 ? [''] : []),
      ...renderFinding(shortenNote(note), colors),
    ]),
    ...footerLines(0, isShortened),
  ];
  // During an outage and right after it, notes would only distract.
  const isOutage = report.critical > 0 || (report.ran ?? []).length > 0;
  if (!isOutage && (report.warnings === 0 || fitsOnScreen(renderWithNotes(noColors)))) return renderWithNotes(paint);
  const urgentFindings = allFindings.filter(({ severity, rule }) => severity !== 'info' || rule === 'backups-found');
  const hiddenNoteCount = allFindings.length - urgentFindings.length;
  const renderDetailed = (colors: Colorizer) => [
    ...renderFindings(urgentFindings, colors),
    ...footerLines(hiddenNoteCount, isShortened),
  ];
  if (fitsOnScreen(renderDetailed(noColors))) return renderDetailed(paint);
  const firstNote = urgentFindings[0]?.advice[0]?.note;
  const fixableFindings = urgentFindings.filter((finding) => needsOnlyFix(finding, firstNote)).slice(1);
  const groups = Map.groupBy(
    urgentFindings.filter((finding) => !fixableFindings.includes(finding)),
    nodeIndependentKey,
  );
  // After a repair, the screen must still show what was done. The ending names the first problem's step.
  const hasRepaired = (report.ran ?? []).some(({ failure }) => failure === undefined);
  const postponedFindings = urgentFindings.filter(
    ({ rule, severity }, index) =>
      index > 0 && (hasRepaired ? severity !== 'critical' : report.critical > 0 && postponedRules.has(rule)),
  );
  // List the other problems that `--fix` can repair before any less severe problems.
  const fixableListIndex = [...groups.values()].findLastIndex(
    ([finding], index) =>
      index === 0 || finding?.severity === 'critical' || fixableFindings[0]?.severity !== 'critical',
  );
  const renderCondensed = (colors: Colorizer, shortenedFirstFinding: ReportedFinding | undefined) => {
    const renderHeadlines = (title: string, findings: readonly ReportedFinding[]) =>
      findings.length === 0
        ? []
        : ['', title, ...findings.flatMap((finding) => renderFinding(onlyHeadline(finding), colors))];
    const shortenIfPostponed = (finding: ReportedFinding) =>
      postponedFindings.includes(finding) ? onlyHeadline(finding) : finding;
    return [
      ...[...groups.values()].flatMap((group, index) => [
        ...renderFindings(
          index === 0 && shortenedFirstFinding !== undefined
            ? [shortenedFirstFinding]
            : group.slice(0, 1).map(shortenIfPostponed),
          colors,
        ),
        ...renderHeadlines('Other nodes have the same problem:', group.slice(1)),
        ...renderHeadlines(
          'doctor --fix can also repair these, without losing data:',
          index === fixableListIndex ? fixableFindings : [],
        ),
      ]),
      ...footerLines(
        hiddenNoteCount,
        isShortened ||
          shortenedFirstFinding !== undefined ||
          groups.size - postponedFindings.length < urgentFindings.length,
      ),
    ];
  };
  // Shorten the first problem further only if that makes room for the other nodes' headlines.
  const [problem] = groups.size - postponedFindings.length <= 1 && urgentFindings.length > 1 ? problems : [];
  const shorterFinding =
    problem && summarize(problem, (finding) => fitsOnScreen(renderCondensed(noColors, finding))).finding;
  return renderCondensed(paint, fitsOnScreen(renderCondensed(noColors, shorterFinding)) ? shorterFinding : undefined);
}

/** Two findings have the same key if their steps and cautions differ only in the node's name. */
function nodeIndependentKey(finding: ReportedFinding): unknown {
  const { rule, component, where: nodeNames, advice, cautions, refusals = [], remedies = [] } = finding;
  const [node] = nodeNames;
  if (node === undefined || nodeNames.length > 1 || advice.length === 0) return finding;
  const risks = [cautions, refusals.map(({ evidence }) => evidence), remedies.map(({ loses }) => loses)];
  return JSON.stringify([rule, component, advice.map((step) => adviceText(step)), risks]).replaceAll(node, '');
}

function onlyHeadline({ severity, rule, what, where }: ReportedFinding): ReportedFinding {
  return { severity, rule, what, where, evidence: [], commands: [], advice: [] };
}

/**
 * Whether `--fix` can repair this finding without the user having to read or decide anything. `shownNote` doesn't
 * count, because the report already shows it.
 */
function needsOnlyFix(
  { advice, remedies = [], cautions = [], refusals = [] }: ReportedFinding,
  shownNote: Message | undefined,
): boolean {
  return (
    advice.length > 0 &&
    advice.every(({ intent, note }) => intent === 'fix' && (note === undefined || note === shownNote)) &&
    remedies.every(({ loses }) => loses === undefined) &&
    cautions.length + refusals.length === 0
  );
}

function renderFindings(findings: readonly ReportedFinding[], paint: Colorizer): Message[] {
  return findings.flatMap((finding) => ['', ...renderFinding(finding, paint)]);
}

function footerLines(hiddenNoteCount: number, isShortened: boolean): string[] {
  const hint = 'Add -o wide to see everything.';
  if (hiddenNoteCount > 0) return ['', `${formatCount(hiddenNoteCount, 'note')} can wait. ${hint}`];
  return isShortened ? ['', hint] : [];
}

function scopeLines({ controlPlaneWorks, critical, warnings, checks }: Diagnosis): string[] {
  if (controlPlaneWorks === true && critical === 0) {
    return ['', `The control plane is running. ${describeUnchecked(checks)}`];
  }
  return critical + warnings === 0 ? ['', describeUnchecked(checks)] : [];
}

function expandProblem({ cause, effects }: Problem): ReportedFinding[] {
  return [
    cause,
    // One fault has one repair, and that is shown under the cause.
    ...effects.map((effect) => ({
      ...effect,
      evidence: [`caused by: ${cause.what}`, ...effect.evidence],
      advice: effect.advice.filter((step) => !cause.commands.includes(adviceText(step))),
      remedies: (effect.remedies ?? []).filter((remedy) => !cause.remedies?.some((own) => isSameRepair(own, remedy))),
    })),
  ];
}

/** Shortens a note to its headline, plus the command if a single command resolves it. */
function shortenNote(note: ReportedFinding): ReportedFinding {
  const [step, ...otherSteps] = note.advice;
  const command =
    step !== undefined && otherSteps.length === 0 && (step.on ?? step.when) === undefined
      ? stepCommand(step)
      : undefined;
  if (command !== undefined) return { ...note, evidence: [], advice: [{ run: command }] };
  return { ...note, what: `${note.what} (-o wide says more)`, evidence: [], advice: [] };
}

function attemptedRemedyLines(remedy: AttemptedRemedy, index: number): string[] {
  const { loses: dataLoss, failure } = remedy;
  return [
    ...(index === 0 ? [''] : []),
    `Ran: ${toSingleLine(formatRemedyCommand(remedy))}`,
    ...(failure === undefined ? [] : [`  failed: ${toSingleLine(failure)}`]),
    ...(dataLoss === undefined
      ? []
      : [`  ${failure === undefined ? 'lost' : 'lost once it is finished'}: ${toSingleLine(dataLoss)}`]),
  ];
}

function headline({ cluster, quorum }: Diagnosis, problems: readonly Problem[]): string {
  const countBySeverity = (level: Severity) => problems.filter(({ severity }) => severity === level).length;
  const [critical, warnings, infos] = [
    countBySeverity('critical'),
    countBySeverity('warning'),
    countBySeverity('info'),
  ];
  const name = toSingleLine(cluster.name);
  const notes = infos === 0 ? [] : [formatCount(infos, 'note')];
  if (critical + warnings > 0) {
    const counts = [
      ...(critical === 0 ? [] : [`${critical} critical`]),
      ...(warnings === 0 ? [] : [formatCount(warnings, 'warning')]),
      ...notes,
    ];
    return `${name}: ${counts.join(', ')}`;
  }
  const votingSummary = quorum.voters === 1 ? '1 voting member' : `${quorum.voting} of ${quorum.voters} members vote`;
  return [`${name}: no problems found (${votingSummary})`, ...notes].join('; ');
}

/** Whether this step restores the snapshot that the previous step saves. The two are shown as one numbered step. */
function continuesStep({ repair, when, note }: RepairStep, previousStep: RepairStep | undefined): boolean {
  return (
    previousStep?.repair?.kind === 'save' &&
    repair?.kind === 'restore' &&
    when === previousStep.when &&
    note === previousStep.note
  );
}

function stepLines(step: RepairStep, position: number, steps: readonly RepairStep[]): Message[] {
  const stepNumber = steps.filter((step, index) => index <= position && !continuesStep(step, steps[index - 1])).length;
  const bullet = steps.length === 1 ? '->' : `${stepNumber}.`;
  if (continuesStep(step, steps[position - 1])) {
    return [advise`${indent}${' '.repeat(bullet.length)} $ ${toSingleLine(stepCommand(step) ?? '')}`];
  }
  // Don't mark commands that run on a node with `$`, which would add the user's connection flags to them.
  const command = step.on === undefined ? stepCommand(step) : undefined;
  const isManual = steps[position - 1]?.intent === 'fix' && step.when === undefined;
  return adviceLines(isManual ? { ...step, when: 'or by hand' } : step)
    .map((line) => (line === command ? advise`$ ${line}` : line))
    .map(
      (line, row) => advise`${indent}${row === 0 ? bullet : ' '.repeat(bullet.length)} ${toSingleLineMessage(line)}`,
    );
}

function renderFinding(finding: ShownFinding, paint: Colorizer): Message[] {
  const { severity, what, evidence, results = [], advice, observations = [] } = finding;
  const indented = (lines: readonly string[]) => lines.map((line) => `${indent}${toSingleLine(line)}`);
  const remedies = runnableRemedies([finding]);
  return [
    `${paint(stylesBySeverity[severity], severity.toUpperCase())}${indent.slice(severity.length)}${toSingleLine(what)}`,
    ...indented([...evidence, ...unprovenLines(finding), ...results]),
    ...saveDataLines(finding),
    ...advice.flatMap(stepLines),
    ...indented(
      remedies.map(
        (remedy, index) =>
          `${remedyLabel(remedy, remedies.slice(0, index))}: ${formatRemedyCommand(remedy)} (loses ${remedy.loses ?? 'nothing'})`,
      ),
    ),
    ...indented(observations.length === 0 ? [] : ['changed recently, and perhaps unrelated:', ...observations]),
  ];
}

function unprovenLines(finding: ReportedFinding): string[] {
  const { lastError = [], ruledOut = [], evidence, advice } = finding;
  const isHeadlineOnly = evidence.length + lastError.length + advice.length === 0;
  if (isHeadlineOnly || !isUnprovenFailure(finding)) return [...lastError];
  return [
    ...lastError,
    // This finding already names the members that can't be reached, which explain the outage.
    ...(finding.rule === 'quorum-unseen' ? [] : ['the cause is unknown: neither an error nor a check shows it']),
    ...(ruledOut.length === 0 ? [] : [`ruled out: ${ruledOut.join('; ')}`]),
  ];
}

function saveDataLines({ saveData, advice }: ReportedFinding): Message[] {
  if (saveData === undefined || advice.some(isSafetySnapshot)) return [];
  return [
    `${indent}to save the data now, before you change anything:`,
    advise`${indent}   $ ${stepCommand(saveData) ?? ''}`,
  ];
}

function remedyLabel(remedy: Remedy, earlierRemedies: readonly Remedy[]): string {
  if (earlierRemedies.length === 0) return 'doctor --fix can run';
  return earlierRemedies.some((earlier) => areAlternatives(earlier, remedy)) ? 'or' : 'and';
}
