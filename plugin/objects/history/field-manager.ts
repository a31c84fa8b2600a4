/** Works out from `managedFields` which client made a change. Pure. */
import { isDeepStrictEqual } from 'node:util';
import { isObject } from '../../../core/data/kubernetes/decode-message.ts';
import type { Json } from '../../../core/data/kubernetes/exact-json.ts';
import { getStringAtPath, getValueAtPath } from '../../../core/data/kubernetes/fields.ts';

/**
 * The field manager that wrote `object`. The API server gives a changed field to its writer, and updates the time of
 * that writer's entry. Neither sign is enough alone: a removed field has no owner, times are whole seconds, and `kubectl
 * scale` records no time.
 * @param oldObject the version right before; undefined if this write created the object.
 * @returns undefined unless the signs point to exactly one manager. Some writes leave none, such as a pod's binding.
 */
export function fieldManagerOf(object: unknown, oldObject: unknown): string | undefined {
  const oldStamps = new Set(entriesOf(oldObject).map(stampOf));
  const writers = entriesOf(object)
    .filter(
      (entry) => !oldStamps.has(stampOf(entry)) || ownsChange(getValueAtPath(entry, ['fieldsV1']), object, oldObject),
    )
    .map((entry) => getStringAtPath(entry, 'manager'))
    // The API server invents this manager for the fields that predate the first server-side apply.
    .filter((manager) => manager !== 'before-first-apply');
  return new Set(writers).size === 1 ? writers[0] : undefined;
}

function entriesOf(object: unknown): Json[] {
  return [getValueAtPath(object, ['metadata', 'managedFields']) ?? []].flat();
}

function stampOf(entry: Json): string {
  return ['manager', 'operation', 'subresource', 'time'].map((name) => getStringAtPath(entry, name)).join();
}

/** Whether a field in this FieldsV1 set was added or changed. */
function ownsChange(fields: Json | undefined, value: unknown, oldValue: unknown): boolean {
  if (!isObject(fields) || value === undefined) return false;
  const selectors = Object.keys(fields).filter((selector) => selector !== '.');
  if (selectors.length > 0) {
    return selectors.some((selector) =>
      ownsChange(fields[selector], select(value, selector), select(oldValue, selector)),
    );
  }
  // The owner of an empty map, such as `resources: {}`, doesn't own what others add to it.
  if ('.' in fields || isObject(value as Json)) return oldValue === undefined;
  return !isDeepStrictEqual(value, oldValue);
}

/** Follows one step of a FieldsV1 path: `f:NAME` is a field, `k:KEYS` an item of a list, and `v:VALUE` a member of a set. */
function select(value: unknown, selector: string): unknown {
  const argument = selector.slice(2);
  if (selector.startsWith('f:')) return getValueAtPath(value, [argument]);
  if (!Array.isArray(value)) return undefined;
  const items: unknown[] = value;
  if (selector.startsWith('v:')) return items.find((item) => JSON.stringify(item) === argument);
  const keys = parseKeys(argument);
  return keys && items.find((item) => keys.every(([name, key]) => (getValueAtPath(item, [name]) ?? key) === key));
}

function parseKeys(text: string): [string, unknown][] | undefined {
  try {
    return Object.entries(Object(JSON.parse(text)) as object);
  } catch {
    return undefined;
  }
}
