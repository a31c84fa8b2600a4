import { type AdviceStep, adviceLines } from '../../../core/advice.ts';
import { omitUndefined } from '../../../core/defined.ts';
import type { Diagnosis } from '../../diagnosis/diagnose.ts';
import type { Severity, ReportedFinding } from '../../diagnosis/finding.ts';
import { formatRemedyCommand, reportRemedy } from '../../diagnosis/remedy.ts';
import { formatCount } from '../../report/counted.ts';
import { adaptGlyphsToLocale } from '../../report/glyphs.ts';
import { formatValue, type OutputFormat } from '../../report/output.ts';
import { toSingleLine, noColors, type Colorizer, type Style, joinWithNewlines } from '../../report/text.ts';
import { runnableRemedies } from './check-remedies.ts';
import type { AttemptedRemedy } from './fix.ts';

const styles: Readonly<Record<Severity, Style>> = { critical: 'red', warning: 'yellow', info: 'dim' };
const outOfScope = 'The control plane is running. Pod networks, DNS and workloads were not checked.';
const indent = ' '.repeat(10);

/** Renders a headline, then each finding with its evidence and commands. */
export function renderDiagnosis(
  diagnosis: Diagnosis & { readonly ran?: readonly AttemptedRemedy[] },
  { format, paint = noColors }: { readonly format: OutputFormat; readonly paint?: Colorizer },
): string {
  if (format === 'json' || format === 'yaml') {
    const findings = diagnosis.findings.map((each) => ({
      ...each,
      ...omitUndefined({ remedies: each.remedies?.map(reportRemedy) }),
    }));
    const ran = diagnosis.ran?.map((each) => ({ ...reportRemedy(each), ...omitUndefined({ failure: each.failure }) }));
    return formatValue({ ...diagnosis, findings, ...omitUndefined({ ran }) }, format);
  }
  // During an outage and right after it, notes would only distract.
  const isFolded = format !== 'wide' && (diagnosis.critical > 0 || (diagnosis.ran ?? []).length > 0);
  const folded = diagnosis.findings.filter(
    ({ severity, rule }) => isFolded && severity === 'info' && rule !== 'backups-found',
  );
  const lines = [
    headline(diagnosis),
    ...diagnosis.findings.flatMap((finding) => (folded.includes(finding) ? [] : ['', ...linesOf(finding, paint)])),
    ...(folded.length === 0
      ? []
      : ['', `${formatCount(folded.length, 'note')} can wait. Add -o wide to see everything.`]),
    ...(diagnosis.controlPlaneWorks === true && diagnosis.critical === 0 ? ['', outOfScope] : []),
  ];
  return adaptGlyphsToLocale(joinWithNewlines([...lines, ...(diagnosis.ran ?? []).flatMap(ranLines)]));
}

function ranLines(remedy: AttemptedRemedy, at: number): string[] {
  const { loses, failure } = remedy;
  return [
    ...(at === 0 ? [''] : []),
    `Ran: ${toSingleLine(formatRemedyCommand(remedy))}`,
    ...(failure === undefined ? [] : [`  failed: ${toSingleLine(failure)}`]),
    ...(loses === undefined
      ? []
      : [`  ${failure === undefined ? 'lost' : 'lost once it is finished'}: ${toSingleLine(loses)}`]),
  ];
}

function headline({ cluster, critical, warnings, infos, quorum }: Diagnosis): string {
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
  const members = `${quorum.voting} of ${formatCount(quorum.voters, 'member')} vote`;
  return [`${name}: no problems found (${members})`, ...notes].join('; ');
}

function stepLines(step: AdviceStep, at: number, all: readonly AdviceStep[]): string[] {
  const mark = all.length === 1 ? '->' : `${at + 1}.`;
  return adviceLines(step).map(
    (line, row) => `${indent}${row === 0 ? mark : ' '.repeat(mark.length)} ${toSingleLine(line)}`,
  );
}

function linesOf(finding: ReportedFinding, paint: Colorizer): string[] {
  const { severity, what, evidence, advice } = finding;
  return [
    `${paint(styles[severity], severity.toUpperCase())}${indent.slice(severity.length)}${toSingleLine(what)}`,
    ...evidence.map((line) => `${indent}${toSingleLine(line)}`),
    ...advice.flatMap(stepLines),
    ...runnableRemedies([finding]).map(
      (remedy, at) =>
        `${indent}${at === 0 ? 'doctor --fix can run' : 'or'}: ${toSingleLine(formatRemedyCommand(remedy))} (loses ${toSingleLine(remedy.loses ?? 'nothing')})`,
    ),
  ];
}
