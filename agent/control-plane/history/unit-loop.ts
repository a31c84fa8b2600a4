/** Decides from systemd's own journal lines whether a unit is in a restart loop, and who ends it. Pure. */
import { omitUndefined } from '../../../core/defined.ts';
import type { RestartLoop } from '../../../core/protocol/component-history.ts';
import type { JournalLine } from '../journal.ts';
import { failsToStartMs, hasOutlived, longestLoopMs } from './outlived.ts';

export interface UnitHistory {
  /** systemd's NRestarts, which a boot or a start by hand resets. */
  readonly restarts: number;
  /** 0 if it doesn't run. */
  readonly ageMs: number;
  readonly lines: readonly JournalLine[];
}

const ends = /: (?:Main process exited|Deactivated successfully|Succeeded)/;

export function findUnitLoop({ restarts, ageMs, lines }: UnitHistory): RestartLoop | undefined {
  const endAt = lines.findLastIndex(({ text }) => ends.test(text));
  const startAt = lines.findLastIndex(({ text }, at) => at < endAt && /^Start(?:ed|ing) /.test(text));
  const [start, end] = [lines[startAt], lines[endAt]];
  if (start === undefined || end === undefined) {
    const loop = { restarts, endedBy: 'unknown' } as const;
    return restarts < 3 || ageMs === 0 || hasOutlived(loop, ageMs) ? undefined : loop;
  }
  const says = (pattern: RegExp) => lines.slice(startAt).some(({ text }) => pattern.test(text));
  // An etcd that waits for its peers runs into the unit's start timeout.
  if (says(/result 'timeout'/)) return undefined;
  const status = /code=exited, status=(\d+)/.exec(end.text)?.[1];
  const endedBy = says(/oom-kill|OOM killer/) ? 'memory' : status === undefined ? 'signal' : 'itself';
  const livedMs = Math.round(end.atMs - start.atMs);
  if (restarts < (endedBy === 'signal' ? 3 : 2) || livedMs > longestLoopMs) return undefined;
  if ((endedBy === 'itself' && livedMs < failsToStartMs) || hasOutlived({ endedBy, livedMs }, ageMs)) return undefined;
  const exitCode = status === undefined ? undefined : Number(status);
  return { restarts, endedBy, livedMs, endedAt: new Date(end.atMs).toISOString(), ...omitUndefined({ exitCode }) };
}
