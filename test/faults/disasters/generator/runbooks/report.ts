/** Reads doctor's report as a user in a hurry does: the first finding, and its first step. Pure. */
import type { Data, Expectation } from './expectation.ts';

/** The fields of `doctor -o json` that the user reads. */
export interface Advised {
  readonly intent?: string;
  readonly when?: string;
  readonly on?: string;
  readonly note?: string;
  readonly args?: readonly string[];
  readonly run?: string;
}

export interface Finding {
  readonly severity: string;
  readonly rule: string;
  readonly what: string;
  readonly causedBy?: { readonly rule: string; readonly what: string };
  readonly advice: readonly Advised[];
}

export const screen = { columns: 100, rows: 24 } as const;

/** Warnings that a lab may get without any runbook, or after one that worked. They don't keep a report from counting as green. */
const ambient = new Set([
  'kubeadm-data-dir-differs',
  'slow-disk',
  'initial-cluster-alone',
  'no-backup-schedule',
  'no-recent-snapshot',
]);

/** Findings that ask the user to check again. */
export const transientRules: ReadonlySet<string> = new Set(['component-starting', 'kubernetes-starting']);

/** The root causes, in the order of the report. */
export function problemsIn(findings: readonly Finding[]): Finding[] {
  const roots = findings
    .filter(({ severity, rule }) => severity === 'critical' || (severity === 'warning' && !ambient.has(rule)))
    .map(
      (finding) =>
        findings.find(({ rule, what }) => rule === finding.causedBy?.rule && what === finding.causedBy.what) ?? finding,
    );
  return [...new Set(roots)];
}

/** What the first finding on the screen says before its consequences and steps, as one line. */
export function openingOf(text: string): string {
  const [block = ''] = /^(?:CRITICAL|WARNING) .*(?:\n.+)*/m.exec(text) ?? [];
  const [opening = ''] = block.split(/\n +(?:->|1\.|as a result)/);
  return opening.replace(/\s+/g, ' ');
}

export const commandOf = ({ args, run }: Advised): string | undefined =>
  args === undefined ? run : `kubectl etcd ${args.join(' ')}`;

const onlySaves = ({ args = [] }: Advised) =>
  (args[0] === 'snapshot' && args[1] === 'save') || (args[0] === 'salvage' && args.includes('--to'));

/** The data that a step offers to keep: whichever its condition names first. */
function dataKeptBy({ when = '' }: Advised, choice: Expectation['choice'], running: Data): Data | undefined {
  const names = {
    snapshot: ['restored', ...(choice?.snapshot ?? [])],
    latest: ['mistake', 'before', 'old', ...(choice?.latest ?? [])],
  };
  const sides = ['snapshot', 'latest'] as const;
  for (const data of sides) names[data].push(data === running ? 'running' : 'folder');
  const words = when.split(/[\s,;:()']+/).map((word) => word.replace(/\/member$/, ''));
  return words.flatMap((word) => sides.filter((data) => names[data].includes(word)))[0];
}

export interface Decision {
  /** The first step, after any that only save a copy: those would come first in every report. */
  readonly steps: readonly Advised[];
  readonly offersBoth: boolean;
}

/** @param running the data that the cluster serves. */
export function decide({ advice }: Finding, { choice, intended }: Expectation, running: Data): Decision {
  // Every machine is on, and the user knows it.
  const possible = advice.filter(({ args = [] }) => !args.includes('--dead'));
  const kept = possible.map((step) => dataKeptBy(step, choice, running));
  const offered = possible.flatMap((step, at) => (onlySaves(step) ? [] : kept[at]));
  const offersBoth = offered.includes('snapshot') && offered.includes('latest');
  const firstOffer = kept.findIndex((data) => data !== undefined);
  const wanted =
    offersBoth && intended !== 'either'
      ? [...possible.slice(0, firstOffer), ...possible.slice(kept.findIndex((data) => data === intended))]
      : possible;
  return { steps: wanted.slice(0, wanted.findIndex((step) => !onlySaves(step)) + 1), offersBoth };
}
