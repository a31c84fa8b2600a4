/** Hooks for the files whose cases leave the lab unusable. The next file then gets a new lab of the usual shape. */
import { afterAll, beforeAll } from '@jest/globals';
import { discardLab } from '../lab/down.ts';
import type { LabShape } from '../lab/lab-shape.ts';
import { currentState } from '../lab/state.ts';
import { openStage, type Stage } from './stage.ts';
import { meetStranger, type Stranger } from './stranger.ts';

const hookTimeoutMs = 900_000;

/** Prepares the cases. What it adds to `cleanup` is disposed of after the last one. */
type OnReady<Fixture> = (fixture: Fixture, cleanup: AsyncDisposableStack) => unknown;

/** Gives a file a new lab without agents, and a user who has only downloaded the archive. */
export function useOwnLab(shapeFrom: (usual: LabShape) => LabShape, onReady: OnReady<Stranger>): void {
  useLabToSpoil(async (usual, cleanup) => onReady(cleanup.use(await meetStranger(shapeFrom(usual))), cleanup));
}

/** Gives a file a stage. It uses the running lab, unless that has another shape, or may have unwanted agents. */
export function useStageToSpoil(
  { withoutAgents = false, ...changes }: Partial<LabShape> & { readonly withoutAgents?: boolean },
  onReady: OnReady<Stage>,
): void {
  useLabToSpoil(async (usual, cleanup) => {
    const differs = Object.entries(changes).some(([name, value]) => usual[name as keyof LabShape] !== value);
    if (differs || withoutAgents) await discardLab({ ...usual, ...changes });
    const stage = cleanup.adopt(await openStage({ installed: !withoutAgents }), ({ close }) => close());
    await onReady(stage, cleanup);
  });
}

function useLabToSpoil(prepare: OnReady<LabShape>): void {
  let cleanup: AsyncDisposableStack;
  beforeAll(async () => {
    // A retry runs the hooks again.
    cleanup = new AsyncDisposableStack();
    const usual = await currentState();
    cleanup.defer(() => discardLab(usual));
    await prepare(usual, cleanup);
  }, hookTimeoutMs);
  afterAll(() => cleanup.disposeAsync(), hookTimeoutMs);
}
