import { Failure } from '../../core/failure.ts';
import { nodeSurvey, type NodeSurvey } from '../../core/operation/messages.ts';
import { operationPath } from '../../core/operation/paths.ts';
import { askEach } from '../connect/agent/ask-agents.ts';
import type { Reach } from '../connect/agent/reach.ts';

/** The input to planning: each agent's survey of its node, or why it could not be reached. */
export interface SurveyedNodes {
  readonly surveys: readonly NodeSurvey[];
  readonly unreached: ReadonlyMap<string, Failure>;
}

/**
 * A survey queries the container runtime, reads files and checks program versions, which takes seconds on a busy
 * machine.
 */
const lookedWithinMs = 15_000;

/** Surveys all nodes in parallel. Changes nothing, and doesn't fail when nodes are silent. */
export async function surveyNodes(reach: Reach, signal: AbortSignal): Promise<SurveyedNodes> {
  const answers = await askEach(
    reach,
    { target: operationPath.survey, schema: nodeSurvey, withinMs: lookedWithinMs },
    signal,
  );
  const surveys: NodeSurvey[] = [];
  const unreached = new Map<string, Failure>();
  for (const [node, answer] of answers)
    if (answer instanceof Failure) unreached.set(node, answer);
    else surveys.push(answer);
  return { surveys, unreached };
}
