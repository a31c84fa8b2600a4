import { clockSkewToleranceMs } from '../data/snapshot/taken-at.ts';
import type { BackupState } from './node-state.ts';

/** The verdict's problem for nodes whose clocks differ from this machine's. */
export function clockProblems(states: readonly BackupState[], nowMs: number) {
  const skewedStates = states.filter(({ now }) => Math.abs(Date.parse(now) - nowMs) > clockSkewToleranceMs);
  if (skewedStates.length === 0) return [];
  return [
    {
      kind: 'backup-clock-wrong' as const,
      schedule: null,
      nodes: skewedStates.map(({ node }) => node),
      what: 'a clock is wrong, so backups may be taken at the wrong times',
      evidence: skewedStates.map(
        ({ node, now }) => `it is ${now} on ${node}, but ${new Date(nowMs).toISOString()} here`,
      ),
      next: [{ note: 'on the machine whose clock is wrong, check its time service', run: 'timedatectl' }],
    },
  ];
}
