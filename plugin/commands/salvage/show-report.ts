import { parseKeyName } from '../../../core/kubernetes/key-name.ts';
import type { SalvageReport, Verdict } from '../../../core/salvage/report.ts';
import { asText } from '../../report/text.ts';

const mostListed = 15;
const headings: readonly (readonly [Verdict, string])[] = [
  ['lost', 'Lost'],
  ['possibly-deleted', 'Possibly deleted or changed since (in the snapshot)'],
  ['possibly-stale', 'Possibly stale (in the snapshot)'],
];

/** `configmaps/shop/cart`, or the key if it isn't a Kubernetes object. */
export function objectNameOf(key: string): string {
  const name = parseKeyName(key);
  return name === undefined ? key : [name.resource, name.namespace, name.name].filter(Boolean).join('/');
}

export function reportText(source: string, report: SalvageReport): string {
  const { counts, revision, findings, warnings, keys, mayLackOthers } = report;
  const others = mayLackOthers ? ', and perhaps others whose names are unknown' : '';
  const summary = report.isExact
    ? `all ${counts.exact} keys are exact`
    : `${counts.exact} keys exact, ${counts.possiblyStale} possibly stale, ${counts.possiblyDeleted} possibly deleted, ${counts.lost} lost${others}`;
  const lists = headings.flatMap(([verdict, heading]) => {
    const found = keys.filter((key) => key.verdict === verdict);
    const names = found.slice(0, mostListed).map(({ key }) => `  ${JSON.stringify(objectNameOf(key)).slice(1, -1)}`);
    const more = found.length > mostListed ? [`  and ${found.length - mostListed} more: -o json lists them all`] : [];
    return found.length === 0 ? [] : ['', `${heading}:`, ...names, ...more];
  });
  return asText([
    `Salvage of ${source} at revision ${revision}: ${summary}`,
    ...findings.map((finding) => `  ${finding}`),
    ...lists,
    ...(warnings.length === 0 ? [] : ['', ...warnings.map((warning) => `warning: ${warning}`)]),
  ]);
}
