/** Collects signs that a component will not stay up: its earlier runs and its probe results. */
import * as v from 'valibot';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { Failure, catchFailure } from '../../../core/base/errors/failure.ts';
import type { RestartLoop } from '../../../core/base/protocol/component-history.ts';
import type { Component } from '../../../core/base/protocol/control-plane.ts';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { readEndedRuns, type EndedRun } from '../../runtime/container-runs.ts';
import { lastErrorInLog } from '../../runtime/logs/last-error.ts';
import { readLastLogLines } from '../../runtime/logs/log-file.ts';
import { containerLogDecoder } from '../../runtime/logs/log-lines.ts';
import { podLogFiles } from '../../runtime/logs/pod-logs.ts';
import type { ApiServerHost } from '../api-server-faults.ts';
import { ageMs, bootMs, type HostWithCommandRunner, type ProcessState } from '../component-state.ts';
import type { ConfiguredComponent } from '../components.ts';
import { lastEditMs } from '../edits.ts';
import { readJournal, type JournalLine } from '../journal.ts';
import { exitReasonFromLog, quoteLastMessages } from '../log-errors.ts';
import { isLoopOver, longestLoopMs, startupFailureWindowMs } from './restart-loop-limits.ts';
import { findAnsweringUrl, probesOf, sendProbes, type ConfiguredProbe, type ProbeResult } from './probes.ts';

export interface ComponentHistory extends Pick<
  Component,
  'restartLoop' | 'failingProbes' | 'lastLines' | 'isLoading' | 'cgroupMismatch' | 'cutShort'
> {
  /** Set if a startup or liveness probe didn't pass, even if the failure may be temporary. */
  readonly isUnproven?: boolean;
  readonly hasLostSandbox?: boolean;
  /** The fatal error in the component's log, if its last run exited during startup. */
  readonly startError?: string | undefined;
}

type ObservedComponent = ConfiguredComponent & ProcessState;
type Host = HostWithCommandRunner & ApiServerHost;

const startupWindowMs = 10_000;
const maxShownLines = 4;
const memoryLimitSchema = v.object({ limits: v.object({ memory: v.union([v.string(), v.number()]) }) });

/**
 * Checks a component's probes and earlier runs. Reads logs and the journal only if the component has exited recently.
 * Omits anything that can't be read.
 * @param supervisedSinceMs when the kubelet or the runtime last started.
 */
export async function readHistory(
  component: ObservedComponent,
  host: Host,
  supervisedSinceMs: number,
): Promise<ComponentHistory> {
  const { runsAs, state, startedAt, restarts = 0 } = component;
  if (state === 'unknown' || state === 'stopped') return {};
  const mayHaveExitedRecently = state === 'exiting' || (restarts > 0 && ageMs(startedAt) < longestLoopMs);
  if (runsAs.by === 'systemd') return mayHaveExitedRecently ? await readUnitHistory(runsAs.unit, component, host) : {};
  if (startedAt === undefined) return {};
  const probeCheck = await checkProbes(component, host);
  const history = mayHaveExitedRecently
    ? await readPodHistory(component, { check: probeCheck, supervisedSinceMs }, host)
    : {};
  return { ...probeCheck.verdict, ...history };
}

async function readPodHistory(
  component: ObservedComponent,
  { check, supervisedSinceMs }: { readonly check: ProbeCheck; readonly supervisedSinceMs: number },
  host: Host,
): Promise<ComponentHistory> {
  const { runsAs, role, state, startedAt = '', restarts = 0, manifest } = component;
  const { root } = host;
  if (runsAs.by !== 'static-pod') return {};
  const [endedRuns, bootedMs, editedMs = 0] = await Promise.all([
    catchFailure(readEndedRuns(root, runsAs)),
    bootMs(host),
    lastEditMs(runsAs.file, root),
  ]);
  if (endedRuns instanceof Failure) return { cutShort: endedRuns.what };
  const sinceMs = Math.max(editedMs, bootedMs);
  const runs = recentRuns(endedRuns, sinceMs);
  const [lastRun] = runs;
  if (lastRun === undefined) {
    // There are no recent exited containers to inspect, so go by the restart count. Do that only if the old logs are
    // gone too, because our own repairs remove exited containers but keep their logs.
    const restartLoop = { restarts, endedBy: 'unknown' } as const;
    const isUnexplained =
      endedRuns.length === 0 && restarts >= suspiciousRestartCount && (await podLogFiles(root, runsAs)).length <= 1;
    return isUnexplained && !isLoopOver(restartLoop, ageMs(startedAt)) ? { restartLoop } : {};
  }
  const [log, journal] = await Promise.all([
    readLastLogLines({ newest: async () => root.localPath(lastRun.logPath), decoder: containerLogDecoder }),
    lastRun.attempt === 0 ? [] : readJournal(['--unit', 'kubelet.service'], host),
  ]);
  const error = findFatalError(log, component, lastRun.exitCode);
  const loop = findPodLoop({
    ...check,
    nowMs: Date.now(),
    runsSinceMs: state === 'exiting' ? undefined : Date.parse(startedAt),
    supervisedSinceMs,
    runs,
    log,
    error,
    kubeletLog: journal.flatMap(({ atMs, text }) =>
      atMs > Math.max(lastRun.startedMs, lastRun.endedMs - 45_000) && text.includes(runsAs.pod) ? text : [],
    ),
  });
  const resources = manifest?.pod.spec.containers.find(({ name }) => name === runsAs.container)?.resources;
  const hadServed = log.some((line) => /ready to serve client requests|serving client traffic/.test(line));
  const loopDetails = omitUndefined({
    memoryLimit:
      loop?.endedBy === 'memory' && v.is(memoryLimitSchema, resources) ? String(resources.limits.memory) : undefined,
    startsSlowly: (role === 'etcd' && loop?.probe?.kind === 'startup' && !hadServed) || undefined,
  });
  return {
    startError: lastRun.endedMs - lastRun.startedMs < startupWindowMs ? error : undefined,
    hasLostSandbox: lastRun.sandbox === 'gone',
    ...(loop && { restartLoop: { ...loop, ...loopDetails } }),
    ...(loop !== undefined || (state === 'exiting' && error === undefined)
      ? { lastLines: quoteLastMessages(log, maxShownLines) }
      : {}),
  };
}

async function readUnitHistory(unit: string, component: ObservedComponent, host: Host): Promise<ComponentHistory> {
  const { restarts = 0, startedAt, state } = component;
  const lines = restarts < 2 ? [] : await readJournal(['_PID=1', `UNIT=${unit}`], host);
  const loop = findUnitLoop({ restarts, ageMs: startedAt === undefined ? 0 : ageMs(startedAt), lines });
  if (loop === undefined && (state !== 'exiting' || component.error !== undefined)) {
    return { startError: restarts > 0 ? component.error : undefined };
  }
  const endedMs = loop?.endedAt === undefined ? Date.now() : Date.parse(loop.endedAt) + 1;
  const log = (await readJournal(['--unit', unit, `--until=@${Math.ceil(endedMs / 1000)}`], host)).flatMap(
    ({ atMs, text }) => (atMs <= endedMs && atMs >= endedMs - (loop?.livedMs ?? endedMs) ? text : []),
  );
  const error = loop?.endedBy === 'itself' ? findFatalError(log, component) : undefined;
  // Omit systemd's own lines about the exit, which `restartLoop` already summarizes.
  const programLines = log.filter((line) => loop === undefined || !line.startsWith(`${unit}: `));
  return {
    lastLines: quoteLastMessages(programLines, maxShownLines),
    ...(loop && { restartLoop: { ...loop, ...omitUndefined({ error }) } }),
  };
}

function findFatalError(log: readonly string[], { role }: ObservedComponent, exitCode?: number): string | undefined {
  return role === 'etcd' ? lastErrorInLog(log, exitCode) : exitReasonFromLog(log);
}

interface ProbeCheck {
  readonly probes: readonly ConfiguredProbe[];
  readonly results: readonly ProbeResult[];
  readonly verdict: Pick<Component, 'failingProbes' | 'isLoading' | 'cutShort'> & { readonly isUnproven?: boolean };
}

/** The controller-manager and the scheduler open their ports within this time, even on a busy node. */
const portOpenTimeoutMs = 45_000;
const responseTimeoutMs = 1_000;
const busyResponseTimeoutMs = 4_000;

const canKillContainer = ({ probe, result }: ProbeResult) => probe.kind !== 'readiness' && result !== 'passed';

async function checkProbes(
  { manifest, role, state, startedAt, hasPendingEdit, flags, exitCode = 1 }: ConfiguredComponent & ProcessState,
  host: ApiServerHost,
): Promise<ProbeCheck> {
  const probes = manifest === undefined ? [] : probesOf(manifest.pod, manifest.container.name);
  if (role === 'kube-apiserver' && flags.get('anonymous-auth') === 'false' && signalExitCodes.includes(exitCode)) {
    // We can't send probes while the API server is down between restarts. But with anonymous auth off, a probe without
    // credentials is certain to get 401.
    const rejections = probes
      .filter(({ request }) => request?.url.startsWith('http') && Object.keys(request.headers).length === 0)
      .map((probe) => ({ probe, result: 'rejected', status: 401, why: 'HTTP 401' }) as const);
    return { probes, results: rejections, verdict: reportIfFatal(rejections) };
  }
  // Don't probe a container that has exited, or whose manifest was edited after it started. The manifest's probes may
  // then differ from the container's.
  if (state === 'exiting' || hasPendingEdit === true) return { probes, results: [], verdict: {} };
  // A working program answers in the end, even on a busy node. etcd and load balancers don't during an outage.
  const timeoutMs = state === 'working' && role.startsWith('kube') ? busyResponseTimeoutMs : responseTimeoutMs;
  const firstResults = await sendProbes(
    probes.filter(({ kind }) => kind !== 'readiness'),
    timeoutMs,
  );
  if (firstResults.every(({ result }) => result === 'passed' || result === 'unknown')) {
    return {
      probes,
      results: firstResults,
      verdict: { isUnproven: firstResults.some(canKillContainer), ...describeUnanswered(firstResults) },
    };
  }
  const isSettled = ageMs(startedAt) > portOpenTimeoutMs;
  const isServing =
    role === 'etcd' ? await isEtcdResponding(host) : state === 'working' && (role === 'kube-apiserver' || isSettled);
  // An etcd without a port for probes can answer only its clients.
  const hasOnlyClientPort = role === 'etcd' && isServing && !flags.has('listen-metrics-urls');
  const answersAt = hasOnlyClientPort
    ? flags.get('listen-client-urls')?.split(',')[0]
    : await findAnsweringUrl(role, flags);
  // Probe again, because the component may have opened its port since the first attempt.
  const results = await sendProbes(probes, timeoutMs);
  const isPersistentFailure = ({ result }: ProbeResult) =>
    result === 'rejected' ||
    (isServing && result === 'closed') ||
    // Ignore `unhealthy` from etcd and (below) from load balancers. etcd's response reflects the whole cluster, and a
    // load balancer's reflects the API servers.
    (isServing && result === 'unhealthy' && isSettled && role !== 'etcd');
  const failures =
    role === 'load-balancer'
      ? results.filter(({ result }) => result === 'rejected')
      : results.filter(isPersistentFailure);
  const isStartupPending = ({ probe, result }: ProbeResult) =>
    probe.kind === 'startup' && result === 'closed' && ageMs(startedAt) < Math.min(probe.allowsMs, longestLoopMs);
  const verdict = {
    isUnproven: results.some(canKillContainer),
    ...describeUnanswered(results),
    ...reportIfFatal(failures, answersAt),
    ...(role === 'etcd' && !isServing && results.some(isStartupPending) ? { isLoading: true } : {}),
  };
  return { probes, results, verdict };
}

function describeUnanswered(results: readonly ProbeResult[]): Pick<Component, 'cutShort'> {
  const unanswered = results.filter(canKillContainer).find(({ result }) => result === 'unknown');
  return unanswered === undefined ? {} : { cutShort: `its ${unanswered.probe.kind} probe got no answer in time` };
}

/**
 * Reports the failing probes only if they include a startup or liveness probe. A failing readiness probe doesn't
 * restart the container.
 * @param answersAt where the component has just answered a correct request. A server error doesn't prove a probe wrong.
 */
function reportIfFatal(failures: readonly ProbeResult[], answersAt?: string): Pick<Component, 'failingProbes'> {
  const failingProbes = failures.map(({ probe: { kind, target, allowsMs }, why = '', status }) => ({
    kind,
    allowsMs,
    why,
    ...omitUndefined({ target, status, answersAt: (status ?? 0) < 500 ? answersAt : undefined }),
  }));
  return failures.some(canKillContainer) ? { failingProbes } : {};
}

async function isEtcdResponding({ etcd }: ApiServerHost): Promise<boolean> {
  try {
    using client = new MemberClient(await etcd.endpoint());
    await client.status(responseTimeoutMs);
    return true;
  } catch {
    return false;
  }
}

interface UnitHistory {
  /** systemd's NRestarts counter. A reboot or a manual start resets it. */
  readonly restarts: number;
  /** How long the unit's process has been running; 0 if it isn't running. */
  readonly ageMs: number;
  readonly lines: readonly JournalLine[];
}

const unitExitPattern = /: (?:Main process exited|Deactivated successfully|Succeeded)/;

export function findUnitLoop({ restarts, ageMs, lines }: UnitHistory): RestartLoop | undefined {
  const endIndex = lines.findLastIndex(({ text }) => unitExitPattern.test(text));
  const startIndex = lines.findLastIndex(({ text }, index) => index < endIndex && /^Start(?:ed|ing) /.test(text));
  const [startLine, exitLine] = [lines[startIndex], lines[endIndex]];
  if (startLine === undefined || exitLine === undefined) {
    const loop = { restarts, endedBy: 'unknown' } as const;
    return restarts < 3 || ageMs === 0 || isLoopOver(loop, ageMs) ? undefined : loop;
  }
  const logMatches = (pattern: RegExp) => lines.slice(startIndex).some(({ text }) => pattern.test(text));
  // Don't count start timeouts as a restart loop: etcd hits the unit's start timeout while it waits for its peers.
  if (logMatches(/result 'timeout'/)) return undefined;
  const status = /code=exited, status=(\d+)/.exec(exitLine.text)?.[1];
  const exitKind = status === undefined ? 'signal' : 'itself';
  const endedBy = logMatches(/oom-kill|OOM killer/) ? 'memory' : exitKind;
  const livedMs = Math.round(exitLine.atMs - startLine.atMs);
  if (restarts < (endedBy === 'signal' ? 3 : 2) || livedMs > longestLoopMs) return undefined;
  if ((endedBy === 'itself' && livedMs < startupFailureWindowMs) || isLoopOver({ endedBy, livedMs }, ageMs)) {
    return undefined;
  }
  const exitCode = status === undefined ? undefined : Number(status);
  return { restarts, endedBy, livedMs, endedAt: new Date(exitLine.atMs).toISOString(), ...omitUndefined({ exitCode }) };
}

// The evidence for deciding whether a pod is in a restart loop, and what terminates its container. ../DESIGN.md
// explains the rules.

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
  /** What the kubelet has logged about this pod since shortly before the last run ended. */
  readonly kubeletLog: readonly string[];
  readonly probes: readonly ConfiguredProbe[];
  /** The current probe results. */
  readonly results: readonly ProbeResult[];
}

/** The exit codes of a process that was told to stop: 0 for a clean shutdown, 137 for SIGKILL and 143 for SIGTERM. */
const signalExitCodes = [0, 137, 143];
const gracePeriodMs = 30_000;
/** A restart count that suggests a loop. Reboots and isolated failures rarely add up to this many. */
const suspiciousRestartCount = 10;

/**
 * The most recent consecutive short runs, newest first.
 * @param sinceMs the boot time, or the time of the manifest's last edit if that is later.
 */
export function recentRuns(runs: readonly EndedRun[], sinceMs: number): readonly EndedRun[] {
  const end = runs.findIndex(
    // containerd reports the reason `Unknown` for a container that it finds dead after a reboot.
    ({ startedMs, endedMs, reason }) =>
      startedMs < sinceMs || endedMs < startedMs || endedMs - startedMs > longestLoopMs || reason === 'Unknown',
  );
  return end === -1 ? runs : runs.slice(0, end);
}

export function findPodLoop(history: PodHistory): RestartLoop | undefined {
  const { nowMs, runsSinceMs, supervisedSinceMs, runs, log, error, results } = history;
  const [lastRun] = runs;
  if (lastRun === undefined) return undefined;
  const livedMs = lastRun.endedMs - lastRun.startedMs;
  const { endedBy, probe } = findExitCause(lastRun, history);
  // These exits may be manual restarts, so require three: a person may well restart a component twice. Also ignore them
  // if the kubelet or the runtime has restarted since, which is how people apply a fix.
  const mayBeManual = endedBy === 'signal' || endedBy === 'sandbox';
  const minCrashes = endedBy === 'memory' && runsSinceMs === undefined ? 1 : 2;
  const minExits = mayBeManual ? 3 : minCrashes;
  if (countConsecutiveExits(lastRun, history) < minExits || (mayBeManual && lastRun.startedMs < supervisedSinceMs)) {
    return undefined;
  }
  if (endedBy === 'itself' && livedMs < startupFailureWindowMs) return undefined;
  if (runsSinceMs !== undefined && isLoopOver({ endedBy, livedMs }, nowMs - runsSinceMs)) return undefined;
  const isStartup = probe?.kind === 'startup';
  // If the startup probe passes now, the loop is over, because the kubelet stops sending that probe once it has passed.
  if (isStartup && results.some((result) => result.probe === probe && result.result === 'passed')) return undefined;
  if (probe !== undefined && (isStartup || runsSinceMs === undefined) && waitedForCluster(log)) return undefined;
  return {
    restarts: lastRun.attempt + Number(runsSinceMs !== undefined),
    endedBy,
    livedMs,
    endedAt: new Date(lastRun.endedMs).toISOString(),
    exitCode: lastRun.exitCode,
    ...omitUndefined({
      error: endedBy === 'itself' ? error : undefined,
      probe: probe && { kind: probe.kind, allowsMs: probe.allowsMs, ...omitUndefined({ target: probe.target }) },
    }),
  };
}

/**
 * Whether etcd's log shows that it lacked a quorum or had an alarm. Its probes then fail, but they aren't the root
 * cause.
 */
function waitedForCluster(log: readonly string[]): boolean {
  const waitingPattern =
    /failed to publish local member|publish error|serving \/health false|\/health error|Health check error/;
  return log.some((line) => waitingPattern.test(line));
}

/**
 * A lower bound on how many times in a row the container has exited. The restart count alone isn't enough, because it
 * includes every reboot in the pod's life.
 */
function countConsecutiveExits(
  lastRun: EndedRun,
  { runs, runsSinceMs, supervisedSinceMs, kubeletLog }: PodHistory,
): number {
  const followsEarlierRun = runs.at(-1)?.sandbox !== 'new';
  if (followsEarlierRun && lastRun.attempt >= suspiciousRestartCount) return lastRun.attempt;
  // The back-off reveals the number of exits: the kubelet restarts at once, then after 10 s, then after 20 s. So 20 s
  // or more means at least three.
  const backOffsMs = kubeletLog.flatMap((line) => {
    const [match, minutes = 0, seconds] = /back-off (?:(\d+)m)?(\d+)s restarting/.exec(line) ?? [];
    return match === undefined ? [] : (Number(minutes) * 60 + Number(seconds)) * 1000;
  });
  const restartDelayMs =
    runsSinceMs === undefined || supervisedSinceMs > lastRun.endedMs ? 0 : runsSinceMs - lastRun.endedMs;
  const exitsFromBackOff = followsEarlierRun && (backOffsMs.at(-1) ?? restartDelayMs) >= 19_500 ? 3 : 0;
  return Math.min(lastRun.attempt + 1, Math.max(runs.length + Number(followsEarlierRun), exitsFromBackOff));
}

function findExitCause(
  run: EndedRun,
  history: PodHistory,
): { readonly endedBy: RestartLoop['endedBy']; readonly probe?: ConfiguredProbe } {
  const { exitCode, reason, sandbox } = run;
  const { error } = history;
  if (reason === 'OOMKilled') return { endedBy: 'memory' };
  // After a SIGTERM, the controller-manager exits with 2 and the scheduler with 1.
  const wasSignalled =
    signalExitCodes.includes(exitCode) ||
    (error === undefined ? exitCode === 2 : error.includes('finished without leader elect'));
  if (!wasSignalled) return { endedBy: 'itself' };
  if (sandbox === 'gone') return { endedBy: 'sandbox' };
  const probe = findKillingProbe(run, history);
  return probe === undefined ? { endedBy: 'signal' } : { endedBy: 'probe', probe };
}

/**
 * Finds the probe that made the kubelet kill the container. The kubelet logs failed probes only with `--v=1` or higher,
 * so we often have to infer the probe from how long the container ran.
 */
function findKillingProbe(
  { startedMs, endedMs, exitCode }: EndedRun,
  { probes, results, kubeletLog }: PodHistory,
): ConfiguredProbe | undefined {
  const fatalProbes = probes.filter(({ kind }) => kind !== 'readiness');
  const loggedKind = kubeletLog
    .flatMap(
      (line) => /failed (\w+) probe, will be|Probe failed.*probeType\W+(Liveness)/.exec(line)?.slice(1).join('') ?? [],
    )
    .at(-1);
  const startupProbe = fatalProbes.find(({ kind }) => kind === 'startup');
  const fitsLifetime = (probe: ConfiguredProbe) => {
    const isLiveness = probe !== startupProbe;
    if (isLiveness && results.some((result) => result.probe === probe && result.result === 'passed')) return false;
    // The liveness probe begins once the startup probe has passed.
    const livenessDelayMs = isLiveness && startupProbe !== undefined ? startupProbe.delayMs + startupProbe.periodMs : 0;
    const stopTimeoutMs = exitCode === 137 ? gracePeriodMs + 5_000 : 5_000;
    const overrunMs = endedMs - startedMs - probe.allowsMs;
    return overrunMs >= -probe.periodMs - 1_000 && overrunMs <= probe.periodMs + livenessDelayMs + stopTimeoutMs;
  };
  return fatalProbes.find(({ kind }) => kind === loggedKind?.toLowerCase()) ?? fatalProbes.find(fitsLifetime);
}
