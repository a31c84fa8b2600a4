import { omitUndefined } from '../../../core/defined.ts';
import { type Plan, allSteps } from '../../../core/operation/plan.ts';
import { deriveClusterFacts } from '../../cluster/facts.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { formatCount } from '../../report/counted.ts';
import { formatValue, type OutputFormat } from '../../report/output.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { toSingleLine, type Colorizer, joinWithNewlines } from '../../report/text.ts';
import { buildCertificatesDocument, type CertificateRow, type CertificatesDocument } from './check.ts';
import { renewedCaFilesInPlan, issuedCertificates, type IssuedCertificate } from './issued-certificates.ts';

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

/** The plan as shown before confirmation. */
export function renewalPlanLines(plan: Plan, inspection: Inspection, all: boolean): string {
  const issued = issuedCertificates(plan, buildCertificatesDocument(inspection));
  const nodes = [...new Set(issued.map(({ node }) => node))].sort();
  const days = [...Map.groupBy(issued, ({ expiryMs }) => dayOf(expiryMs))];
  const [usualDay = ''] = days.toSorted(([, one], [, other]) => other.length - one.length)[0] ?? [];
  const until = days.length > 1 ? `${usualDay} unless noted` : usualDay;
  const rolling = plan.phases.some(({ name }) => name === 'renew-1');
  return joinWithNewlines([
    `Renew ${issued.length} ${all ? '' : 'etcd '}certificates on ${nodes.join(', ')} of ${plan.cluster.name}, each with a new key, valid until ${until}`,
    ...allSteps(plan).flatMap(({ node, does }) =>
      does.kind === 'fetch-authority'
        ? does.authorities.map(
            ({ certFile }) =>
              `  first copy ${certFile} and its private key from ${does.from} to ${node}, where missing`,
          )
        : [],
    ),
    ...[...Map.groupBy(renewedCaFilesInPlan(plan), ({ file, expiryMs }) => `${file} until ${dayOf(expiryMs)}`)].map(
      ([what, copies]) =>
        `  first extend the CA ${what}, with the same key and subject, on ${copies.map(({ node }) => node).join(', ')}`,
    ),
    ...[...new Set(issued.flatMap(({ limitedBy }) => limitedBy ?? []))].map(
      (file) => `  the CA ${file} expires first, and cuts its certificates short; --extend-ca extends it`,
    ),
    rolling && deriveClusterFacts(inspection).voters > 2
      ? '  one node at a time: etcd keeps its quorum, and each API server is down for a few seconds'
      : '  etcd and the API servers are down for a few seconds; the new certificates are ready before anything stops',
    '',
    ...nodes.map((node) => nodeLine(node, issued)),
    ...exceptionLines(issued, usualDay),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    '  The old certificates and keys stay on the nodes until you delete them.',
    ...(plan.aftermath ?? []).map(({ what, next }) => `  ${what}${next === undefined ? '' : `: ${next}`}`),
    '',
  ]);
}

function nodeLine(node: string, issued: readonly IssuedCertificate[]): string {
  const own = issued.filter((each) => each.node === node);
  const expired = own.filter(({ old }) => old?.problems.some(({ trouble }) => trouble === 'expired')).length;
  const daysLeft = Math.min(...own.flatMap(({ old }) => old?.daysLeft ?? []));
  const line = `  ${node}  ${formatCount(own.length, 'certificate')}`;
  if (expired > 0) return `${line}, ${expired} expired`;
  return Number.isFinite(daysLeft) ? `${line}, the first expires in ${formatCount(daysLeft, 'day')}` : line;
}

/** Names the files that have a problem other than their age, or that get another expiry date than most. */
function exceptionLines(issued: readonly IssuedCertificate[], usualDay: string): string[] {
  const exceptions = issued.flatMap(({ node, file, old, expiryMs }) => {
    const problem = old?.problems.find(({ trouble }) => trouble !== 'expired' && trouble !== 'soon');
    const day = dayOf(expiryMs);
    const remarks = [problem?.text ?? [], day === usualDay ? [] : `will be valid until ${day}`].flat();
    return remarks.length === 0 ? [] : { node, text: `${file} ${remarks.join(', and ')}` };
  });
  return [...Map.groupBy(exceptions, ({ text }) => text)].map(
    ([text, copies]) => `  ${copies.map(({ node }) => node).join(', ')}  ${text}`,
  );
}

function dayOf(timeMs: number): string {
  return new Date(timeMs).toISOString().slice(0, 10);
}
