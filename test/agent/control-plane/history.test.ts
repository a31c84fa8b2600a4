import { expect, jest, test } from '@jest/globals';
import {
  findPodLoop,
  recentRuns,
  type PodHistory,
  findUnitLoop,
} from '../../../agent/control-plane/history/read-history.ts';
import { wouldFailAgain, isErrorOutdated } from '../../../agent/control-plane/inspect-control-plane.ts';
import { isLoopCausedByDependency } from '../../../agent/control-plane/dependency-outage.ts';
import type { EndedRun } from '../../../agent/runtime/container-runs.ts';
import { componentOf } from '../../plugin/repairs/config-repair/control-planes.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const endedMs = Date.parse('2026-11-21T10:00:00Z');
const startup = { kind: 'startup', delayMs: 10_000, periodMs: 10_000, allowsMs: 250_000 } as const;
const liveness = { ...startup, kind: 'liveness', allowsMs: 90_000 } as const;

/** Times are in seconds. */
interface Story extends Partial<EndedRun>, Partial<PodHistory> {
  readonly lived?: number;
  readonly paused?: number;
  readonly age?: number;
  readonly sinceMs?: number;
}

function whoEnds({ lived = 120, paused = 40, age = 30, sinceMs = 0, ...story }: Story): string | undefined {
  const run: EndedRun = {
    attempt: 4,
    startedMs: endedMs - lived * 1000,
    endedMs,
    exitCode: 0,
    reason: '',
    logPath: '',
    sandbox: 'reused',
    ...story,
  };
  const loop = findPodLoop({
    nowMs: endedMs + (paused + age) * 1000,
    runsSinceMs: endedMs + paused * 1000,
    supervisedSinceMs: 0,
    runs: recentRuns([run], sinceMs),
    log: [],
    error: undefined,
    kubeletLog: [],
    probes: [startup, liveness],
    results: [startup, liveness].map((probe) => ({ probe, result: 'passed' })),
    ...story,
  });
  return loop?.probe?.kind ?? loop?.endedBy;
}

const down = { runsSinceMs: undefined, results: [] };

test.each<[string, Story, string]>([
  ['exits every two minutes', { exitCode: 1 }, 'itself'],
  ['exceeds its memory limit', { exitCode: 137, reason: 'OOMKilled' }, 'memory'],
  ['loses its sandbox', { sandbox: 'gone' }, 'sandbox'],
  ['is killed by a cron job', { exitCode: 137 }, 'signal'],
  ['is killed every 20 minutes, which resets the back-off', { lived: 1200, paused: 0, attempt: 180 }, 'signal'],
  [
    'waits in its back-off',
    { ...down, lived: 30, kubeletLog: ['back-off 1m20s restarting failed container'] },
    'signal',
  ],
  ['ends when its startup probe gives up', { ...down, lived: 275, exitCode: 137 }, 'startup'],
  ['ends when its liveness probe gives up', { ...down, lived: 100, exitCode: 2 }, 'liveness'],
  ['hangs now and then', { lived: 700, kubeletLog: ['"Probe failed" probeType="Liveness"'] }, 'liveness'],
])('finds the loop of a pod that %s', (_, story, endedBy) => {
  expect(whoEnds(story)).toBe(endedBy);
});

test.each<[string, Story]>([
  ['restarted once after a long run', { attempt: 50, lived: 86_400, exitCode: 1 }],
  ['has outlived its loop', { age: 600, exitCode: 1 }],
  ['was ended by a power cut', { exitCode: 255, reason: 'Unknown' }],
  ['last ended before the boot or an edit', { exitCode: 1, sinceMs: endedMs + 1 }],
  ['exited once after a boot', { attempt: 50, exitCode: 1, sandbox: 'new', paused: 10 }],
  ['was restarted twice by hand', { paused: 10 }],
  ['lost its sandbox until the runtime was restarted', { sandbox: 'gone', supervisedSinceMs: endedMs }],
  ['failed at each start, and runs now', { lived: 1, age: 6, exitCode: 1 }],
  ['has passed the startup probe that used to kill it', { lived: 250 }],
  ['fails its probe for lack of a quorum', { ...down, lived: 250, log: ['failed to publish local member to cluster'] }],
])('finds no loop in a pod that %s', (_, story) => {
  expect(whoEnds(story)).toBeUndefined();
});

test.each([
  ['code=exited, status=1/FAILURE', 'exit-code', 60, 10, 'itself'],
  ['code=killed, status=9/KILL', 'oom-kill', 60, 10, 'memory'],
  ['code=killed, status=9/KILL', 'signal', 60, 10, 'signal'],
  ['code=killed, status=15/TERM', 'timeout', 90, 10, undefined],
  ['code=exited, status=1/FAILURE', 'exit-code', 60, 600, undefined],
  ['code=exited, status=1/FAILURE', 'exit-code', 0.2, 5, undefined],
])('a unit that ended with %s (%s) after %d s, and is %d s old: %s', (code, result, lived, age, endedBy) => {
  const lines = [
    { atMs: endedMs - lived * 1000, text: 'Started kubelet.service.' },
    { atMs: endedMs, text: `kubelet.service: Main process exited, ${code}` },
    { atMs: endedMs, text: `kubelet.service: Failed with result '${result}'.` },
    { atMs: endedMs + 10_000, text: 'Started kubelet.service.' },
  ];
  expect(findUnitLoop({ restarts: 5, ageMs: age * 1000, lines })?.endedBy).toBe(endedBy);
});

test.each([
  ['2026-11-21T09:59:30Z', true],
  ['2026-11-20T00:00:00Z', false],
])("an etcd that started at %s explains the scheduler's loop: %s", (startedAt, isExplained) => {
  const restartLoop = { restarts: 3, endedBy: 'itself', livedMs: 60_000, endedAt: '2026-11-21T10:00:00Z' } as const;
  const scheduler = componentOf('kube-scheduler', { restartLoop });
  expect(isLoopCausedByDependency(scheduler, [componentOf('etcd', { startedAt })])).toBe(isExplained);
});

test.each([
  ['Leaderelection lost', '2026-11-21T09:58:40Z', false],
  ['Leaderelection lost', '2026-11-21T09:57:00Z', true],
  ['panic: runtime error', '2026-11-21T09:58:40Z', true],
])('a scheduler that exits with "%s", whose API server started at %s, is in a loop: %s', (error, startedAt, isLoop) => {
  const endedAt = '2026-11-21T10:00:00Z';
  const restartLoop = { restarts: 4, endedBy: 'itself', livedMs: 60_000, endedAt, error } as const;
  const scheduler = componentOf('kube-scheduler', { restartLoop });
  expect(isLoopCausedByDependency(scheduler, [componentOf('kube-apiserver', { startedAt })])).toBe(!isLoop);
});

test.each([
  ['loading audit policy file: rules[0].level: Unsupported value', 5, true],
  ['loading audit policy file: rules[0].level: Unsupported value', -5, false],
  ['oidc-issuer-url and oidc-client-id must be specified together', 5, true],
  ['"kube-apiserver" does not take any arguments', 5, true],
  ['no kind "KubeSchedulerConfiguration" is registered for version', 5, true],
  ['failed to listen on 0.0.0.0:6443: bind: address already in use', 5, false],
])('"%s", %d s after the last edit, would happen again: %s', async (startError, seconds, expected) => {
  await using scratch = await scratchRoot({ '/policy.yaml': '' });
  const startedAt = new Date(Date.now() + seconds * 1000).toISOString();
  const exited = {
    role: 'kube-apiserver',
    state: 'exiting',
    startedAt,
    startError,
    definitionFiles: [],
    inputFiles: ['/policy.yaml'],
  } as const;
  expect(await wouldFailAgain(exited, { node: 'cp1', root: scratch.root })).toBe(expected);
});

test.each([
  ['is outdated once the file that it names has changed', 'cannot decode "/etc/enc.yaml"', -60_000, true],
  ['still applies while that file is unchanged', 'cannot decode "/etc/enc.yaml"', 60_000, false],
  ['still applies if only another file has changed', 'unknown flag: --profilng', -60_000, false],
])("a component's error %s", async (_, startError, startsInMs, isOutdated) => {
  await using host = await scratchRoot({ '/etc/enc.yaml': '' });
  const startedAt = new Date(Date.now() + startsInMs).toISOString();
  const exited = {
    role: 'kube-apiserver',
    state: 'exiting',
    startedAt,
    startError,
    inputFiles: ['/etc/enc.yaml'],
  } as const;
  expect(await isErrorOutdated(exited, { root: host.root, node: 'cp1' })).toBe(isOutdated);
});

test("a component's error holds if the file was changed before the clock was set back", async () => {
  await using host = await scratchRoot({ '/etc/enc.yaml': '' });
  const nowMs = Date.now() - 3_600_000;
  using _clock = jest.spyOn(Date, 'now').mockReturnValue(nowMs);
  const [startedAt, startError] = [new Date(nowMs).toISOString(), 'cannot decode "/etc/enc.yaml"'];
  const exited = {
    role: 'kube-apiserver',
    state: 'exiting',
    startedAt,
    startError,
    inputFiles: ['/etc/enc.yaml'],
  } as const;
  expect(await isErrorOutdated(exited, { root: host.root, node: 'cp1' })).toBe(false);
});

test.each([
  ['working', true],
  ['unready', false],
] as const)('exits in a hook that waits for the quorum are over if the API server is now %s: %s', (state, isOver) => {
  const error = 'PostStartHook "rbac/bootstrap-roles" failed: unable to initialize roles';
  const restartLoop = { restarts: 3, endedBy: 'itself', livedMs: 60_000, error } as const;
  const apiServer = componentOf('kube-apiserver', { state, restartLoop });
  expect(isLoopCausedByDependency(apiServer, [componentOf('etcd'), apiServer])).toBe(isOver);
});
