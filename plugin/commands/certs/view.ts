import { omitUndefined } from '../../../core/defined.ts';
import type { CertificateRow, CertificatesDocument } from '../../repairs/certs/certificate-rows.ts';
import { formatValue, type OutputFormat } from '../../report/output.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { toSingleLine, type Colorizer, joinWithNewlines } from '../../report/text.ts';

export interface CertificatesRenderOptions {
  /** The command that fixes the problems, if there is one. */
  readonly next?: string | undefined;
  readonly format: OutputFormat;
  readonly widthColumns?: number | undefined;
  readonly paint?: Colorizer;
}

/** Renders a headline, then a table of the problems or, with `wide`, of everything. */
export function renderCertificates(
  document: CertificatesDocument,
  { format, next, widthColumns, paint }: CertificatesRenderOptions,
): string {
  if (format === 'json' || format === 'yaml') return formatValue(document, format);
  const { notReached } = document;
  const certificates = document.certificates.filter(({ problems }) => format === 'wide' || problems.length > 0);
  const painted = omitUndefined({ paint });
  const table =
    format === 'wide'
      ? renderTable([...usual, ...wide], certificates, painted)
      : renderTable(usual, certificates, { ...painted, widthColumns });
  const lines = [
    headline(document, next),
    ...(certificates.length === 0 ? [] : ['', ...table]),
    ...(notReached.length === 0
      ? []
      : ['', ...notReached.map(({ node, why }) => toSingleLine(`${node} was not reached: ${why}`))]),
  ];
  return joinWithNewlines(lines);
}

function headline({ cluster, certificates, notReached }: CertificatesDocument, next: string | undefined): string {
  const wrong = certificates.filter(({ problems }) => problems.length > 0);
  const name = toSingleLine(cluster.name);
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
      text: toSingleLine(problems.map(({ text }) => text).join('; ')),
      style: problems.length > 0 ? 'red' : undefined,
    }),
  },
];

const wide: readonly Column<CertificateRow>[] = [
  { header: 'FILE', cell: ({ file }) => file ?? '' },
  { header: 'NOT AFTER', cell: ({ notAfter }) => notAfter ?? '' },
];
