import { hash } from 'node:crypto';
import { posix } from 'node:path';
import { applyAddressMappings } from '../../core/cluster/operation/address-moves.ts';
import { allSteps } from '../../core/cluster/operation/plan.ts';
import { stallOf, componentsKeptStopped, stepsInEffect } from '../../core/cluster/operation/state.ts';
import type { Step } from '../../core/cluster/operation/steps.ts';
import type { Workload } from '../../core/cluster/operation/workload.ts';
import { tryExtendStartupProbe } from '../control-plane/known-good-store.ts';
import type { ControlPlaneContext, TimeSpan } from '../control-plane/observe.ts';
import { createHostCommandRunner } from '../host/host-commands.ts';
import { outcomeOf } from './retained-paths.ts';
import type { NodeOperationService } from './operations.ts';
import { configurationEditOf } from './steps/start.ts';

/** Builds the context for inspecting the control plane, including which components our own operations have stopped. */
export function createControlPlaneContext(operations: NodeOperationService): ControlPlaneContext {
  const { node, root, store, fenceEnforcer, dependencies } = operations;
  const { hostRoot, stateDirectory, processDirectory } = dependencies.configuration;
  return {
    node,
    root,
    stateDirectory,
    processDirectory,
    etcd: dependencies.etcd,
    run: createHostCommandRunner(hostRoot),
    isHeld: async () => fenceEnforcer.fence !== undefined || (await store.open()) !== undefined,
    stalled: () => findStalledOperation(operations),
    stoppedComponents: async () => {
      const openOperation = await store.open();
      return openOperation === undefined ? [] : componentsKeptStopped(openOperation, operations.node);
    },
    editsSince: (time) => createEditReplayer(time, operations),
    retiredManifests: () => manifestsLeftStopped(operations),
    stepTimes: () => listStepTimeSpans(operations),
  };
}

/** File timestamps can lag behind the system clock by one kernel tick. */
const clockTickMs = 10;

async function listStepTimeSpans({ store, node }: NodeOperationService): Promise<TimeSpan[]> {
  const spans: TimeSpan[] = [];
  for await (const { plan, journal } of store.iterate()) {
    const steps = new Map(allSteps(plan).flatMap((step) => (step.node === node ? [[step.id, step.does]] : [])));
    for (const record of journal) {
      if (record.event !== 'done' && record.event !== 'undone' && record.event !== 'failed') continue;
      const toMs = Date.parse(record.at);
      // A step that failed may have waited for minutes, while somebody tried to help it with an edit.
      const step = record.event === 'failed' ? undefined : steps.get(record.step);
      spans.push({ fromMs: toMs - record.tookMs - clockTickMs, toMs, files: step ? filesWrittenBy(step) : [] });
    }
  }
  return spans;
}

function filesWrittenBy(step: Step): readonly string[] {
  if (step.kind === 'put-back-files' || step.kind === 'exchange-configuration') {
    return step.files.map(({ path }) => path);
  }
  if (step.kind === 'replace-addresses') return step.files;
  if (step.kind !== 'start' && step.kind !== 'list-members') return [];
  return step.workloads.flatMap(
    (workload) => (configurationEditOf(workload, step) && configurationFileOf(workload)) ?? [],
  );
}

/**
 * Lists the manifests of pods that an operation has stopped and no operation has started since. Includes the pods of
 * abandoned operations, which may still be stopped.
 */
async function manifestsLeftStopped({ store, node }: NodeOperationService): Promise<string[]> {
  const stoppedFiles = new Set<string>();
  for (const operation of (await store.all()).toSorted((a, b) => a.plan.createdAt.localeCompare(b.plan.createdAt))) {
    const outcome = outcomeOf(operation);
    if (outcome !== 'done' && outcome !== 'abandoned') continue;
    for (const { does: action } of allSteps(operation.plan).filter((step) => step.node === node)) {
      if (action.kind !== 'stop' && action.kind !== 'start') continue;
      for (const file of action.workloads.flatMap((workload) => (workload.by === 'static-pod' ? workload.file : []))) {
        if (action.kind === 'start' && outcome === 'done') stoppedFiles.delete(file);
        else stoppedFiles.add(file);
      }
    }
  }
  return [...stoppedFiles];
}

async function findStalledOperation({ store, fenceEnforcer }: NodeOperationService) {
  const openOperation = await store.open();
  if (openOperation === undefined || stallOf(openOperation) === undefined || fenceEnforcer.fence !== undefined) {
    return undefined;
  }
  return { id: openOperation.plan.id };
}

/**
 * Returns a function that reapplies the edits that operations have made to a file since `time`. Otherwise, reverting to
 * a saved copy of the file would also undo a new address or member list.
 */
async function createEditReplayer(time: string, { store, node }: NodeOperationService) {
  const steps = (await store.all(({ at }) => at > time))
    .toReversed()
    .flatMap((operation) => stepsInEffect(operation, node));
  return (path: string, originalText: string) => {
    let text = originalText;
    for (const action of steps) {
      // Compare only file names, because a manifest is in a different folder while it is being edited.
      if (
        action.kind === 'replace-addresses' &&
        action.files.some((file) => posix.basename(file) === posix.basename(path))
      ) {
        text = applyAddressMappings(text, action.moves);
      }
      if (action.kind === 'put-back-files') {
        const extended = tryExtendStartupProbe(text) ?? text;
        if (action.files.some(({ before }) => before?.sha256 === hash('sha256', extended))) text = extended;
      }
      if (action.kind !== 'start' && action.kind !== 'list-members') continue;
      for (const workload of action.workloads) {
        if (configurationFileOf(workload) === path) text = configurationEditOf(workload, action)?.(text) ?? text;
      }
    }
    return text;
  };
}

function configurationFileOf(workload: Workload): string | undefined {
  if (workload.by === 'process') return undefined;
  return workload.configuration?.file ?? (workload.by === 'static-pod' ? workload.file : undefined);
}
