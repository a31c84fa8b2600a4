import { defined } from '../../../core/defined.ts';
import { allSteps, type Plan } from '../../../core/operation/plan.ts';
import type { Step } from '../../../core/operation/steps.ts';
import { phaseTable } from '../../operation/phase-table.ts';
import { formatValue, type OutputFormat } from '../../report/output.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { oneLine, type Paint, asText } from '../../report/text.ts';
import type { CertificateRow, CertificatesDocument } from './check.ts';

export interface CertificatesView {
  /** The command that fixes the problems, if there is one. */
  readonly next?: string | undefined;
  readonly format: OutputFormat;
  readonly widthColumns?: number | undefined;
  readonly paint?: Paint;
}

/** Renders a headline, then a table of the problems or, with `wide`, of everything. */
export function renderCertificates(
  document: CertificatesDocument,
  { format, next, widthColumns, paint }: CertificatesView,
): string {
  if (format === 'json' || format === 'yaml') return formatValue(document, format);
  const { notReached } = document;
  const certificates = document.certificates.filter(({ problems }) => format === 'wide' || problems.length > 0);
  const painted = defined({ paint });
  const table =
    format === 'wide'
      ? renderTable([...usual, ...wide], certificates, painted)
      : renderTable(usual, certificates, { ...painted, widthColumns });
  const lines = [
    headline(document, next),
    ...(certificates.length === 0 ? [] : ['', ...table]),
    ...(notReached.length === 0
      ? []
      : ['', ...notReached.map(({ node, why }) => oneLine(`${node} was not reached: ${why}`))]),
  ];
  return asText(lines);
}

function headline({ cluster, certificates, notReached }: CertificatesDocument, next: string | undefined): string {
  const wrong = certificates.filter(({ problems }) => problems.length > 0);
  const name = oneLine(cluster.name);
  if (certificates.length === 0) return `${name}: no certificates were checked; ${notReached.length} not reached`;
  if (wrong.length === 0) {
    const least = Math.min(...certificates.flatMap(({ daysLeft }) => daysLeft ?? []));
    const soonest = Number.isFinite(least) ? `, the first expires in ${least} days` : '';
    return `${name}: ${certificates.length} certificates are fine${soonest}${notReached.length > 0 ? `; ${notReached.length} not reached` : ''}`;
  }
  return `${name}: ${wrong.length} of ${certificates.length} certificates need attention${next === undefined ? '' : `: ${next}`}`;
}

const usual: readonly Column<CertificateRow>[] = [
  { header: 'NODE', cell: ({ node }) => node },
  { header: 'CERTIFICATE', cell: ({ certificate }) => certificate },
  { header: 'SUBJECT', cell: ({ subject }) => subject ?? '' },
  { header: 'NAMES', cell: ({ names }) => names.join(','), givesWay: true },
  { header: 'DAYS LEFT', cell: ({ daysLeft }) => (daysLeft === null ? '' : String(daysLeft)) },
  {
    header: 'PROBLEM',
    cell: ({ problems }) => ({
      text: oneLine(problems.map(({ text }) => text).join('; ')),
      style: problems.length > 0 ? 'red' : undefined,
    }),
  },
];

const wide: readonly Column<CertificateRow>[] = [
  { header: 'FILE', cell: ({ file }) => file ?? '' },
  { header: 'NOT AFTER', cell: ({ notAfter }) => notAfter ?? '' },
];

/** The plan as shown before confirmation. */
export function renewLines(plan: Plan, before: CertificatesDocument, all: boolean): string {
  const files = allSteps(plan).flatMap(({ node, does }) => issuedBy(does).map((file) => ({ node, file })));
  const authorities = allSteps(plan).flatMap(({ node, does }) =>
    does.kind === 'stage-authorities' ? does.authorities.map(({ file }) => ({ node, file })) : [],
  );
  const nodes = [...new Set(files.map(({ node }) => node))].sort();
  const rolling = plan.phases.some(({ name }) => name === 'renew-1');
  return asText([
    `Renew ${files.length} ${all ? '' : 'etcd '}certificates on ${nodes.join(', ')} of ${plan.cluster.name}, each with a new key, for a year`,
    ...[...Map.groupBy(authorities, ({ file }) => file)].map(
      ([file, copies]) =>
        `  first extend the CA ${file} on ${copies.map(({ node }) => node).join(', ')}: same key and subject, ten years`,
    ),
    rolling && plan.nodes.length > 2
      ? '  one node at a time: etcd keeps its quorum, and each API server is down for a few seconds'
      : '  etcd and the API servers are down for a few seconds; the new certificates are ready before anything stops',
    '',
    ...files.map(({ node, file }) => {
      const row = before.certificates.find((each) => each.node === node && each.file === file);
      const days = row?.daysLeft ?? null;
      const left = row?.problems[0]?.text ?? (days === null ? '' : `${days} days left`);
      return `  ${node}  ${file}  ${left}`.trimEnd();
    }),
    '',
    ...phaseTable(plan).map((line) => `  ${line}`),
    '',
    '  The old certificates and keys stay on the nodes until kubectl etcd kept delete.',
    ...(plan.aftermath ?? []).map(({ what, next }) => `  ${what}${next === undefined ? '' : `: ${next}`}`),
    '',
  ]);
}

function issuedBy(step: Step): string[] {
  if (step.kind === 'issue-certificates') return step.pairs.map(({ certFile }) => certFile);
  if (step.kind !== 'issue-kubeconfigs') return [];
  return step.kubeconfigs.filter(({ signedBy }) => signedBy !== undefined).map(({ file }) => file);
}
