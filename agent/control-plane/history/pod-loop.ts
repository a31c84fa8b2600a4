/** Decides whether a pod is in a restart loop, and who ends it. The reasons are in ../DESIGN.md. Pure. */
import { omitUndefined } from '../../../core/defined.ts';
import type { RestartLoop } from '../../../core/protocol/component-history.ts';
import type { EndedRun } from '../../runtime/container-runs.ts';
import { failsToStartMs, hasOutlived, longestLoopMs } from './outlived.ts';
import type { ConfiguredProbe, ProbeResult } from './probes.ts';

export interface PodHistory {
  readonly nowMs: number;
  /** When the running container started. Undefined if none runs. */
  readonly runsSinceMs: number | undefined;
  /** When the kubelet or the runtime last started. 0 if unknown. */
  readonly supervisedSinceMs: number;
  /** The result of `recentRuns`. */
  readonly runs: readonly EndedRun[];
  /** The end of the last run's log, and the fatal error in it. */
  readonly log: readonly string[];
  readonly error: string | undefined;
  /** What the kubelet has logged about this pod since shortly before that run ended. */
  readonly kubeletLog: readonly string[];
  readonly probes: readonly ConfiguredProbe[];
  /** What the probes get now. */
  readonly results: readonly ProbeResult[];
}

/** A clean shutdown, SIGKILL and SIGTERM. */
export const codesAfterSignal = [0, 137, 143];
const gracePeriodMs = 30_000;
/** Reboots and single failures rarely add up to this many restarts. */
export const manyRestarts = 10;

/** The unbroken series of short runs at the end. @param sinceMs the boot, or the manifest's last edit if that is later. */
export function recentRuns(runs: readonly EndedRun[], sinceMs: number): readonly EndedRun[] {
  const end = runs.findIndex(
    // containerd says `Unknown` of a container that it finds dead after a reboot.
    ({ startedMs, endedMs, reason }) =>
      startedMs < sinceMs || endedMs < startedMs || endedMs - startedMs > longestLoopMs || reason === 'Unknown',
  );
  return end === -1 ? runs : runs.slice(0, end);
}

export function findPodLoop(history: PodHistory): RestartLoop | undefined {
  const { nowMs, runsSinceMs, supervisedSinceMs, runs, log, error, results } = history;
  const [last] = runs;
  if (last === undefined) return undefined;
  const livedMs = last.endedMs - last.startedMs;
  const { endedBy, probe } = whoEnded(last, history);
  // A person may well restart a component twice, and restarting the kubelet or the runtime is how they apply a fix.
  const mayBePerson = endedBy === 'signal' || endedBy === 'sandbox';
  const needed = mayBePerson ? 3 : endedBy === 'memory' && runsSinceMs === undefined ? 1 : 2;
  if (endsInARow(last, history) < needed || (mayBePerson && last.startedMs < supervisedSinceMs)) return undefined;
  if (endedBy === 'itself' && livedMs < failsToStartMs) return undefined;
  if (runsSinceMs !== undefined && hasOutlived({ endedBy, livedMs }, nowMs - runsSinceMs)) return undefined;
  const isStartup = probe?.kind === 'startup';
  // The kubelet stops sending a startup probe once it has passed.
  if (isStartup && results.some((each) => each.probe === probe && each.result === 'passed')) return undefined;
  if (probe !== undefined && (isStartup || runsSinceMs === undefined) && waitedForCluster(log)) return undefined;
  return {
    restarts: last.attempt + Number(runsSinceMs !== undefined),
    endedBy,
    livedMs,
    endedAt: new Date(last.endedMs).toISOString(),
    exitCode: last.exitCode,
    ...omitUndefined({
      error: endedBy === 'itself' ? error : undefined,
      probe: probe && { kind: probe.kind, allowsMs: probe.allowsMs, ...omitUndefined({ target: probe.target }) },
    }),
  };
}

/** An etcd without a quorum, or with an alarm, fails its probes. The probe is not the cause then. */
function waitedForCluster(log: readonly string[]): boolean {
  const waits = /failed to publish local member|publish error|serving \/health false|\/health error|Health check error/;
  return log.some((line) => waits.test(line));
}

/** A lower bound. The restart count alone says little, because it includes every reboot in the pod's life. */
function endsInARow(last: EndedRun, { runs, runsSinceMs, supervisedSinceMs, kubeletLog }: PodHistory): number {
  const followsAnother = runs.at(-1)?.sandbox !== 'new';
  if (followsAnother && last.attempt >= manyRestarts) return last.attempt;
  // The kubelet restarts at once, then after 10 s, 20 s and so on.
  const logged = kubeletLog.flatMap((line) => {
    const [found, minutes = 0, seconds] = /back-off (?:(\d+)m)?(\d+)s restarting/.exec(line) ?? [];
    return found === undefined ? [] : (Number(minutes) * 60 + Number(seconds)) * 1000;
  });
  const pausedMs = runsSinceMs === undefined || supervisedSinceMs > last.endedMs ? 0 : runsSinceMs - last.endedMs;
  const byBackOff = followsAnother && (logged.at(-1) ?? pausedMs) >= 19_500 ? 3 : 0;
  return Math.min(last.attempt + 1, Math.max(runs.length + Number(followsAnother), byBackOff));
}

function whoEnded(
  run: EndedRun,
  history: PodHistory,
): { readonly endedBy: RestartLoop['endedBy']; readonly probe?: ConfiguredProbe } {
  const { exitCode, reason, sandbox } = run;
  const { error } = history;
  if (reason === 'OOMKilled') return { endedBy: 'memory' };
  // After a SIGTERM, the controller-manager exits with 2 and the scheduler with 1.
  const wasSignalled =
    codesAfterSignal.includes(exitCode) ||
    (error === undefined ? exitCode === 2 : error.includes('finished without leader elect'));
  if (!wasSignalled) return { endedBy: 'itself' };
  if (sandbox === 'gone') return { endedBy: 'sandbox' };
  const probe = probeThatEnded(run, history);
  return probe === undefined ? { endedBy: 'signal' } : { endedBy: 'probe', probe };
}

/** The kubelet logs a failed probe only from `--v=1` on, so the run's length often has to tell. */
function probeThatEnded(
  { startedMs, endedMs, exitCode }: EndedRun,
  { probes, results, kubeletLog }: PodHistory,
): ConfiguredProbe | undefined {
  const fatal = probes.filter(({ kind }) => kind !== 'readiness');
  const logged = kubeletLog
    .flatMap(
      (line) => /failed (\w+) probe, will be|Probe failed.*probeType\W+(Liveness)/.exec(line)?.slice(1).join('') ?? [],
    )
    .at(-1);
  const startup = fatal.find(({ kind }) => kind === 'startup');
  const fitsLifetime = (probe: ConfiguredProbe) => {
    const isLiveness = probe !== startup;
    if (isLiveness && results.some((each) => each.probe === probe && each.result === 'passed')) return false;
    // The liveness probe begins once the startup probe has passed.
    const lateMs = isLiveness && startup !== undefined ? startup.delayMs + startup.periodMs : 0;
    const stopsWithinMs = exitCode === 137 ? gracePeriodMs + 5_000 : 5_000;
    const overMs = endedMs - startedMs - probe.allowsMs;
    return overMs >= -probe.periodMs - 1_000 && overMs <= probe.periodMs + lateMs + stopsWithinMs;
  };
  return fatal.find(({ kind }) => kind === logged?.toLowerCase()) ?? fatal.find(fitsLifetime);
}
