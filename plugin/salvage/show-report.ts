import { importanceRankOf } from '../../core/kubernetes/importance.ts';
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

/** Lists the keys with this verdict. Names only the most important, because there may be millions. */
function listOf({ report, inexactKeys }: SalvageResult, verdict: KeyRecoveryStatus, heading: string): string[] {
  const count = report.counts[countFieldByRecoveryStatus[verdict]];
  if (count === 0) return [];
  const kept: string[] = [];
  for (const each of inexactKeys()) {
    const last = kept[mostListed - 1];
    if (each.verdict !== verdict || (last !== undefined && byImportance(each.key, last) > 0)) continue;
    kept.push(each.key);
    kept.sort(byImportance).splice(mostListed);
  }
  const names = kept.sort().map((key) => `  ${JSON.stringify(objectNameOf(key)).slice(1, -1)}`);
  const more = count > mostListed ? [`  and ${count - mostListed} more: --dry-run -o json lists them all`] : [];
  return ['', `${heading}:`, ...names, ...more];
}

function byImportance(one: string, other: string): number {
  const rankOf = (key: string) => importanceRankOf(parseObjectKey(key)?.resource ?? '');
  return rankOf(one) - rankOf(other) || (one < other ? -1 : 1);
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
