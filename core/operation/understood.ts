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

/** A field that an agent must not ignore. */
export interface RequiredField {
  /** After its step or its parent: `stop.withoutRuntime`. */
  readonly name: string;
  readonly path: readonly string[];
  /** Where the schema defines it: the path without indexes, and with the kinds of steps and assumptions. */
  readonly place: string;
  readonly value: unknown;
}

/** Lists the fields at every depth, each before those inside it. `false` and `[]` mean the same as no field. */
export function requiredFields(
  sent: unknown,
  parent: string,
  above: Pick<RequiredField, 'path' | 'place'> = { path: [], place: '' },
): RequiredField[] {
  if (!isObject(sent)) return [];
  return Object.entries(sent).flatMap(([key, value]) => {
    const path = [...above.path, key];
    if (Array.isArray(sent)) return requiredFields(value, parent, { ...above, path });
    const place = [above.place, sent['kind'], sent['that'], key].filter((part) => typeof part === 'string').join('.');
    const name = `${parent === 'does' ? String(sent['kind']) : parent}.${key}`;
    const isEmpty = value === undefined || value === false || (Array.isArray(value) && value.length === 0);
    return isEmpty || notes.has(name)
      ? []
      : [{ name, path, place, value }, ...requiredFields(value, key, { path, place })];
  });
}

/** @throws {Failure} `agent-too-old`, naming the fields that `understood` lacks. */
export function assertUnderstood(
  sent: unknown,
  understood: unknown,
  { what, node }: { readonly what: 'plan' | 'job'; readonly node: string },
): void {
  assertNoneIgnored(
    requiredFields(sent, what).filter(({ path }) => lacks(understood, path)),
    node,
  );
}

/** @throws {Failure} `agent-too-old`, naming the outermost of these fields. */
export function assertNoneIgnored(ignored: readonly RequiredField[], node: string): void {
  const names = ignored
    .filter((field) => !ignored.some((outer) => field.place.startsWith(`${outer.place}.`)))
    .map(({ name }) => name);
  if (names.length > 0) throw tooOldForPlanRefusal(node, `it would ignore ${[...new Set(names)].join(', ')}`);
}

export function tooOldForPlanRefusal(node: string, why: string): Failure {
  const what = 'the agent is too old for this plan';
  return refusalFailure({ reason: 'agent-too-old', what, node, why, next: upgradeAgentsAdvice });
}

function lacks(value: unknown, [key, ...rest]: readonly string[]): boolean {
  return key !== undefined && isObject(value) && (!Object.hasOwn(value, key) || lacks(value[key], rest));
}

function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null;
}
