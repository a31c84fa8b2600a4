/** Collects what shows that a component will not stay up: its earlier runs, and what its probes get. */
import * as v from 'valibot';
import { omitUndefined } from '../../../core/defined.ts';
import { Failure, catchFailure } from '../../../core/failure.ts';
import type { Component } from '../../../core/protocol/control-plane.ts';
import { readProcessStartTime } from '../../host/proc.ts';
import { readEndedRuns } from '../../runtime/container-runs.ts';
import { lastErrorInLog } from '../../runtime/logs/last-error.ts';
import { readLastLogLines } from '../../runtime/logs/log-file.ts';
import { containerLogDecoder } from '../../runtime/logs/log-lines.ts';
import { podLogFiles } from '../../runtime/logs/pod-logs.ts';
import type { ApiServerHost } from '../api-server-faults.ts';
import { ageMs, type HostWithCommandRunner, type ProcessState } from '../component-state.ts';
import type { ConfiguredComponent } from '../components.ts';
import { lastEditMs } from '../edits.ts';
import { readJournal } from '../journal.ts';
import { exitReasonFromLog, quoteLastMessages } from '../last-words.ts';
import { checkProbes, type ProbeCheck } from './check-probes.ts';
import { hasOutlived, longestLoopMs } from './outlived.ts';
import { findPodLoop, manyRestarts, recentRuns } from './pod-loop.ts';
import { findUnitLoop } from './unit-loop.ts';

export interface ComponentHistory extends Pick<
  Component,
  'restartLoop' | 'failingProbes' | 'lastLines' | 'isLoading' | 'cgroupMismatch'
> {
  /** Set if a probe that can kill it didn't pass, even if that may be temporary. */
  readonly isUnproven?: boolean;
  readonly hasLostSandbox?: boolean;
  /** The fatal line in its log, if its last run ended right at the start. */
  readonly startError?: string | undefined;
}

type Observed = ConfiguredComponent & ProcessState;
type Host = HostWithCommandRunner & ApiServerHost;

const readsSettingsWithinMs = 10_000;
const shownLines = 4;
const limited = v.object({ limits: v.object({ memory: v.union([v.string(), v.number()]) }) });

/**
 * Reads logs and the journal only if the component has ended recently. What can't be read is left out.
 * @param supervisedSinceMs when the kubelet or the runtime last started.
 */
export async function readHistory(
  component: Observed,
  host: Host,
  supervisedSinceMs: number,
): Promise<ComponentHistory> {
  const { runsAs, state, startedAt, restarts = 0 } = component;
  if (state === 'unknown' || state === 'stopped') return {};
  const mayHaveEnded = state === 'exiting' || (restarts > 0 && ageMs(startedAt) < longestLoopMs);
  if (runsAs.by === 'systemd') return mayHaveEnded ? await unitHistory(runsAs.unit, component, host) : {};
  if (startedAt === undefined) return {};
  const check = await checkProbes(component, host);
  const ended = mayHaveEnded ? await podHistory(component, { check, supervisedSinceMs }, host) : {};
  return { ...check.verdict, ...ended };
}

async function podHistory(
  component: Observed,
  { check, supervisedSinceMs }: { readonly check: ProbeCheck; readonly supervisedSinceMs: number },
  host: Host,
): Promise<ComponentHistory> {
  const { runsAs, role, state, startedAt = '', restarts = 0, manifest } = component;
  const { root } = host;
  if (runsAs.by !== 'static-pod') return {};
  const [ended, init, editedMs = 0] = await Promise.all([
    catchFailure(readEndedRuns(root, runsAs)),
    // Unlike the kernel's boot time, this is also right on a node that is a container.
    readProcessStartTime(root, 1),
    lastEditMs(runsAs.file, root),
  ]);
  if (ended instanceof Failure) return {};
  const sinceMs = Math.max(editedMs, init === undefined ? 0 : Date.parse(init.startedAt));
  const runs = recentRuns(ended, sinceMs);
  const [last] = runs;
  if (last === undefined) {
    // Only the count is left. Our own repairs also remove ended containers, but they leave the logs.
    const restartLoop = { restarts, endedBy: 'unknown' } as const;
    const isUnexplained =
      ended.length === 0 && restarts >= manyRestarts && (await podLogFiles(root, runsAs)).length <= 1;
    return isUnexplained && !hasOutlived(restartLoop, ageMs(startedAt)) ? { restartLoop } : {};
  }
  const [log, journal] = await Promise.all([
    readLastLogLines({ newest: async () => root.here(last.logPath), decoder: containerLogDecoder }),
    last.attempt === 0 ? [] : readJournal(['--unit', 'kubelet.service'], host),
  ]);
  const error = errorIn(log, component, last.exitCode);
  const loop = findPodLoop({
    ...check,
    nowMs: Date.now(),
    runsSinceMs: state === 'exiting' ? undefined : Date.parse(startedAt),
    supervisedSinceMs,
    runs,
    log,
    error,
    kubeletLog: journal.flatMap(({ atMs, text }) =>
      atMs > Math.max(last.startedMs, last.endedMs - 45_000) && text.includes(runsAs.pod) ? text : [],
    ),
  });
  const resources = manifest?.pod.spec.containers.find(({ name }) => name === runsAs.container)?.resources;
  const hadServed = log.some((line) => /ready to serve client requests|serving client traffic/.test(line));
  const more = omitUndefined({
    memoryLimit: loop?.endedBy === 'memory' && v.is(limited, resources) ? String(resources.limits.memory) : undefined,
    startsSlowly: (role === 'etcd' && loop?.probe?.kind === 'startup' && !hadServed) || undefined,
  });
  return {
    startError: last.endedMs - last.startedMs < readsSettingsWithinMs ? error : undefined,
    hasLostSandbox: last.sandbox === 'gone',
    ...(loop && { restartLoop: { ...loop, ...more } }),
    ...(loop !== undefined || (state === 'exiting' && error === undefined)
      ? { lastLines: quoteLastMessages(log, shownLines) }
      : {}),
  };
}

async function unitHistory(unit: string, component: Observed, host: Host): Promise<ComponentHistory> {
  const { restarts = 0, startedAt, state } = component;
  const lines = restarts < 2 ? [] : await readJournal(['_PID=1', `UNIT=${unit}`], host);
  const loop = findUnitLoop({ restarts, ageMs: startedAt === undefined ? 0 : ageMs(startedAt), lines });
  if (loop === undefined && (state !== 'exiting' || component.error !== undefined))
    return { startError: restarts > 0 ? component.error : undefined };
  const endedMs = loop?.endedAt === undefined ? Date.now() : Date.parse(loop.endedAt) + 1;
  const log = (await readJournal(['--unit', unit, `--until=@${Math.ceil(endedMs / 1000)}`], host)).flatMap(
    ({ atMs, text }) => (atMs <= endedMs && atMs >= endedMs - (loop?.livedMs ?? endedMs) ? text : []),
  );
  const error = loop?.endedBy === 'itself' ? errorIn(log, component) : undefined;
  // The loop already says what systemd has logged about the end.
  const own = log.filter((line) => loop === undefined || !line.startsWith(`${unit}: `));
  return {
    lastLines: quoteLastMessages(own, shownLines),
    ...(loop && { restartLoop: { ...loop, ...omitUndefined({ error }) } }),
  };
}

function errorIn(log: readonly string[], { role }: Observed, exitCode?: number): string | undefined {
  return role === 'etcd' ? lastErrorInLog(log, exitCode) : exitReasonFromLog(log);
}
