/** Remembers each component's files while it works. */
import type { EventEmitter } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { omitUndefined } from '../../core/defined.ts';
import { messageOf } from '../../core/failure.ts';
import { isComponentHealthy } from '../../core/protocol/control-plane.ts';
import { withCachedEtcd } from '../setups/local-etcd.ts';
import { secretKindOf } from './barriers.ts';
import { ageMs } from './component-state.ts';
import type { ConfiguredComponent } from './components.ts';
import { observeComponents, type ComponentObservation, type ControlPlaneContext } from './observe.ts';
import { executableFingerprint, readHostFile, KnownGoodConfigStore, type HostFile } from './working-versions.ts';

const provenAfterMs = 15_000;
const checkEveryMs = 60_000;
/** /proc gives the boot time in whole seconds, so a unit may seem to have started before its files were written. */
const unitStartErrorMs = 1_000;

interface Watcher extends ControlPlaneContext {
  readonly say: (line: string) => void;
  /** Emits `done` when an operation has succeeded. */
  readonly outcomes: EventEmitter;
}

/** Runs until the signal aborts. Never throws. */
export async function runKnownGoodConfigLoop(host: Watcher, signal: AbortSignal): Promise<void> {
  let lastProblem = '';
  // Look right after an operation, or its own edits would count against going back from the user's next one.
  let operationDone = new AbortController();
  host.outcomes.on('done', () => operationDone.abort());
  while (!signal.aborted) {
    const isAfterOperation = operationDone.signal.aborted;
    operationDone = new AbortController();
    const isSettled = await rememberWorking(host, isAfterOperation).catch((thrown: unknown) => {
      const problem = `cannot remember the control plane's files: ${messageOf(thrown)}`;
      if (problem !== lastProblem) host.say(problem);
      lastProblem = problem;
      return true;
    });
    const woken = { signal: AbortSignal.any([signal, operationDone.signal]), ref: false };
    await sleep(isSettled ? checkEveryMs : provenAfterMs, undefined, woken).catch(() => undefined);
  }
}

/** @returns false if a component has only just started. */
async function rememberWorking(host: ControlPlaneContext, isAfterOperation: boolean): Promise<boolean> {
  const observed = (await host.isHeld())
    ? []
    : await observeComponents(withCachedEtcd({ ...host, skipsCache: true, root: host.root.cached() }));
  // An operation has already checked etcd and the API server.
  const isYoung = (each: ComponentObservation) =>
    ageMs(each.startedAt) < provenAfterMs && !(isAfterOperation && servesKubectl(each));
  // A kubelet or runtime may stay up with a configuration under which no pod starts.
  const isServing = observed.filter(servesKubectl).every(isComponentHealthy);
  for (const each of isServing ? observed.filter(({ isUnproven }) => isUnproven !== true) : []) {
    if (!isComponentHealthy(each) || each.startedAt === undefined || isYoung(each) || each.needsReload === true)
      continue;
    await saveKnownGoodConfig(each, Date.parse(each.startedAt), host);
  }
  return !observed.some((each) => ageMs(each.startedAt) < checkEveryMs);
}

function servesKubectl({ role }: ConfiguredComponent): boolean {
  return role === 'etcd' || role === 'kube-apiserver';
}

/**
 * A file that changed after the component started may break its next start, so its previous version is kept instead.
 * Keys and certificates are the exception: programs reload them, and an outdated one must never come back.
 */
export async function saveKnownGoodConfig(
  { name, runsAs, definition, reads, program }: ConfiguredComponent,
  startedMs: number,
  { root, stateDirectory }: Pick<ControlPlaneContext, 'root' | 'stateDirectory'>,
): Promise<void> {
  const versions = new KnownGoodConfigStore(stateDirectory, name);
  const previous = await versions.newest();
  const paths = [...new Set([...definition, ...reads])];
  const found = (await Promise.all(paths.map((path) => readHostFile(path, root).catch(() => undefined)))).filter(
    (file) => file !== undefined,
  );
  const isProven = ({ path, bytes, changedMs }: HostFile) =>
    changedMs <= startedMs + (runsAs.by === 'systemd' ? unitStartErrorMs : 0) ||
    secretKindOf(path, bytes.toString()) !== undefined;
  // Until the component restarts, it still runs on what it read, including files that have since been deleted.
  const sameRun = previous !== undefined && Date.parse(previous.workedAt) > startedMs ? previous : undefined;
  const files = new Map(sameRun?.files.map((file) => [file.path, file]));
  for (const file of found) {
    const entry = { path: file.path, isDefinition: definition.includes(file.path) };
    if (isProven(file)) files.set(file.path, { ...entry, content: file.content });
    else if (sameRun === undefined) files.set(file.path, entry);
  }
  await versions.save(
    {
      ...omitUndefined({ program: sameRun?.program ?? (await executableFingerprint(program, root)) }),
      files: [...files.values()],
    },
    found.filter(isProven).map(({ bytes }) => bytes),
  );
}
