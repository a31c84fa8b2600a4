import { parseObjectKey } from '../../core/kubernetes/key-name.ts';
import { countFieldByRecoveryStatus, type KeyRecoveryStatus } from '../../core/salvage/report.ts';
import type { SalvageResult } from '../../core/salvage/salvage.ts';
import { joinWithNewlines } from '../report/text.ts';

const mostListed = 15;
const headings: readonly (readonly [KeyRecoveryStatus, string])[] = [
  ['lost', 'Lost'],
  ['possibly-deleted', 'Possibly deleted or changed since (in the snapshot)'],
  ['possibly-stale', 'Possibly stale (in the snapshot)'],
];

/** `configmaps/shop/cart`, or the key if it isn't a Kubernetes object. */
function objectNameOf(key: string): string {
  const name = parseObjectKey(key);
  return name === undefined ? key : [name.resource, name.namespace, name.name].filter(Boolean).join('/');
}

export function formatSalvageSummary({
  name,
  report: { counts, revision, isExact, mayLackOthers },
}: SalvageResult): string {
  const atLeast = counts.lost === 0 ? 'and an unknown number' : `and at least ${counts.lost}`;
  const lost = mayLackOthers ? atLeast : counts.lost;
  const summary = isExact
    ? `all ${counts.exact} keys are exact`
    : `${counts.exact} keys exact, ${counts.possiblyStale} possibly stale, ${counts.possiblyDeleted} possibly deleted, ${lost} lost`;
  return `Salvage of ${name} at revision ${revision}: ${summary}`;
}

export function formatSalvageReport(salvaged: SalvageResult): string {
  const { findings, warnings } = salvaged.report;
  return joinWithNewlines([
    formatSalvageSummary(salvaged),
    ...findings.map((finding) => `  ${finding}`),
    ...headings.flatMap(([verdict, heading]) => listOf(salvaged, verdict, heading)),
    ...(warnings.length === 0 ? [] : ['', ...warnings.map((warning) => `warning: ${warning}`)]),
  ]);
}

/** Lists the keys with this verdict. Names only the first few, because there may be millions. */
function listOf({ report, inexactKeys }: SalvageResult, verdict: KeyRecoveryStatus, heading: string): string[] {
  const count = report.counts[countFieldByRecoveryStatus[verdict]];
  if (count === 0) return [];
  let first: string[] = [];
  for (const each of inexactKeys())
    if (each.verdict === verdict && (first.length < mostListed || each.key < (first.at(-1) ?? '')))
      first = [...first, each.key].sort().slice(0, mostListed);
  const names = first.map((key) => `  ${JSON.stringify(objectNameOf(key)).slice(1, -1)}`);
  const more = count > mostListed ? [`  and ${count - mostListed} more: --dry-run -o json lists them all`] : [];
  return ['', `${heading}:`, ...names, ...more];
}

/** The machine-readable report, which lists every key that wasn't recovered exactly. */
export function salvageReportToJsonOutput({ report, inexactKeys }: SalvageResult) {
  return {
    ...report,
    // There may be millions, so list them only if the document is printed.
    get keys() {
      const keys = Array.from(inexactKeys(), (each) => ({ ...each, object: objectNameOf(each.key) }));
      return keys.sort((one, other) => (one.key < other.key ? -1 : 1));
    },
  };
}
