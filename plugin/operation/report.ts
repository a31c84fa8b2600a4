import * as v from 'valibot';
import { joinAdvice, type Message } from '../../core/errors/advice.ts';
import { advise } from '../../core/errors/failure.ts';
import { defragResult, type DefragResult, type JournalRecord } from '../../core/operation/journal.ts';
import { allSteps, type Plan } from '../../core/operation/plan.ts';
import { formatValue, type OutputFormat } from '../report/output.ts';
import type { Terminal } from '../report/terminal.ts';
import { formatDuration, formatPercent, formatSize } from '../report/units.ts';
import { getOperationKindMessages } from './kinds.ts';
import { phaseTimes, phaseRangeDurationMs } from './times.ts';

/** Prints the timings and warnings of a finished operation. */
export function printReport(options: {
  readonly plan: Plan;
  readonly journals: ReadonlyMap<string, readonly JournalRecord[]>;
  /** False if no node keeps the operation, so that its ID is of no use. */
  readonly isRecorded?: boolean;
  readonly terminal: Terminal;
  readonly format: OutputFormat;
  /** How long this command has been running the plan. */
  readonly elapsedMs: number;
}): void {
  const { plan, journals, isRecorded = true, terminal, format, elapsedMs } = options;
  const times = phaseTimes(plan, journals);
  const journalDurationMs = phaseRangeDurationMs(times, times[0]?.phase.name ?? '', times.at(-1)?.phase.name ?? '');
  const durations = {
    // Take the longer of the two durations. The journals include earlier runs of a resumed operation, but only
    // `elapsedMs` includes an upload before the first step.
    wholeMs: journalDurationMs === undefined ? undefined : Math.max(journalDurationMs, elapsedMs),
    apiServerDownMs: phaseRangeDurationMs(times, 'stop-control-plane', 'start-api-server'),
    etcdDownMs: phaseRangeDurationMs(times, 'stop-etcd', 'check'),
  };
  const results = [...journals.values()].flat().flatMap((record) => (record.event === 'done' ? [record.result] : []));
  const defragmentedMembers = results.flatMap((result) => (v.is(defragResult, result) ? result.members : []));
  const warnings = [...results.flatMap(warningsOfResult), ...defragmentedMembers.flatMap(quotaWarning)];
  if (format === 'json' || format === 'yaml') {
    const phases = times.map(({ phase, startMs, endMs }) => ({
      name: phase.name,
      begunAt: new Date(startMs).toISOString(),
      tookMs: endMs === undefined ? null : endMs - startMs,
    }));
    terminal.print(
      formatValue(
        {
          operation: isRecorded ? plan.id : null,
          title: plan.title,
          outcome: 'done',
          ...durations,
          phases,
          warnings,
          aftermath: plan.aftermath ?? [],
          ...(defragmentedMembers.length === 0 ? {} : { defragmented: defragmentedMembers }),
        },
        format,
      ),
    );
    return;
  }
  const downtimes = [
    durations.apiServerDownMs === undefined ? '' : `API server down ${formatDuration(durations.apiServerDownMs)}`,
    durations.etcdDownMs === undefined ? '' : `etcd down ${formatDuration(durations.etcdDownMs)}`,
  ].filter(Boolean);
  // The total time is unknown if a node that took part in the last phase no longer answers.
  const totalText = durations.wholeMs === undefined ? '' : ` in ${formatDuration(durations.wholeMs)}`;
  terminal.printAdvice(
    joinAdvice(
      [
        `${getOperationKindMessages(plan).successVerb}${totalText}${downtimes.length === 0 ? '' : `: ${downtimes.join(', ')}`}.`,
        isRecorded ? advise` Operation ${plan.id}${describeKeptFiles(plan)}\n` : '\n',
      ],
      '',
    ),
  );
  for (const { name, beforeBytes, afterBytes } of defragmentedMembers) {
    terminal.print(`  ${name}: ${formatSize(afterBytes)}, was ${formatSize(beforeBytes)}\n`);
  }
  for (const warning of warnings) terminal.note(advise`warning: ${warning}`);
  for (const { what, next } of plan.aftermath ?? []) {
    terminal.note(advise`Still to do: ${what}${next === undefined ? '' : advise`: ${next}`}`);
  }
}

function describeKeptFiles(plan: Plan): Message {
  const kinds = new Set(allSteps(plan).map(({ does }) => does.kind));
  const keepsData = kinds.has('exchange') || kinds.has('set-aside');
  if (!keepsData && !kinds.has('exchange-certificates')) return '';
  const subject = keepsData ? 'the old data is' : 'the old certificates are';
  return advise`; ${subject} kept on the nodes: $ kubectl etcd kept list`;
}

/** Warn once the database reaches this share of the quota, because etcd will soon refuse writes. */
const quotaWarningRatio = 0.8;

function quotaWarning({ name, afterBytes, quotaBytes }: DefragResult['members'][number]): Message[] {
  if (quotaBytes === undefined || afterBytes < quotaWarningRatio * quotaBytes) return [];
  const share = formatPercent(afterBytes, quotaBytes);
  return [
    advise`${name} still uses ${share} of its quota, all of it live data; to see what uses it: $ kubectl etcd snapshot save FILE; $ kubectl etcd snapshot usage FILE; delete some of it, or raise --quota-backend-bytes, to at most 8 GiB`,
  ];
}

function warningsOfResult(result: unknown): string[] {
  if (typeof result !== 'object' || result === null || !('warning' in result)) return [];
  return String(result.warning).split('\n');
}
