/** Keeps an agent from running a plan that it understands only in part. Decoding drops unknown fields without a word. */
import type * as v from 'valibot';
import { refusalFailure, type Failure } from '../failure.ts';
import { decode } from '../protocol/decode.ts';
import { upgradeAgentsAdvice } from '../upgrade-advice.ts';

/**
 * Asks the agent to refuse a plan or job with unknown fields. It is optional because early plugins send fields that no
 * schema ever had.
 */
export const wholeQueryParam = 'whole';

/**
 * Decodes a plan or a job.
 * @throws {Failure} `protocol-mismatch`; `agent-too-old` if the query has `wholeQueryParam` and a field is unknown.
 */
export function decodeInstructions<Schema extends v.GenericSchema>(
  schema: Schema,
  sent: unknown,
  { what, node, query }: { readonly what: 'plan' | 'job'; readonly node: string; readonly query: URLSearchParams },
): v.InferOutput<Schema> {
  const understood = decode(schema, sent, { what: `the ${what}`, node });
  if (query.has(wholeQueryParam)) assertUnderstood(sent, understood, { what, node });
  return understood;
}

/**
 * Fields that no step acts on: they only inform later commands. Early agents drop them, which must not block a repair in
 * an outage.
 */
const notes: ReadonlySet<string> = new Set([
  'force-new-cluster.source',
  'leftOut.isMemberId',
  'plan.isRebuild',
  'plan.salvagedFrom',
  'plan.unrecordedMoves',
]);

/** @throws {Failure} `agent-too-old`, naming the fields that `understood` lacks. */
export function assertUnderstood(
  sent: unknown,
  understood: unknown,
  { what, node }: { readonly what: 'plan' | 'job'; readonly node: string },
): void {
  const dropped = [...new Set(droppedFields(sent, understood, what))].filter((field) => !notes.has(field));
  if (dropped.length > 0) throw tooOldForPlanRefusal(node, `it would ignore ${dropped.join(', ')}`);
}

export function tooOldForPlanRefusal(node: string, why: string): Failure {
  const what = 'the agent is too old for this plan';
  return refusalFailure({ reason: 'agent-too-old', what, node, why, next: upgradeAgentsAdvice });
}

/** Names each field after its step or its parent: `stop.withoutRuntime`. `false` and `[]` mean the same as no field. */
function droppedFields(sent: unknown, understood: unknown, parent: string): string[] {
  if (!isObject(sent) || !isObject(understood)) return [];
  const name = parent === 'does' ? String(sent['kind']) : parent;
  return Object.entries(sent).flatMap(([key, value]) => {
    if (Object.hasOwn(understood, key))
      return droppedFields(value, understood[key], Array.isArray(sent) ? parent : key);
    const isEmpty = value === undefined || value === false || (Array.isArray(value) && value.length === 0);
    return isEmpty ? [] : [`${name}.${key}`];
  });
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}
