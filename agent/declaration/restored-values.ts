/** Compares the values that a restore has brought back with others. Pure. See DESIGN.md. */
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { activeStoresOrSchedules, type AgentRegistry } from '../../core/access/register.ts';
import { parseBoundedYaml } from '../../core/files/bounded-yaml.ts';
import { onOrOff } from './schema.ts';

/** Reads a part of a declaration, even if the rest of it is invalid. */
function partOf<Schema extends v.GenericSchema>(schema: Schema, text: string): v.InferOutput<Schema> | undefined {
  try {
    return v.parse(schema, parseBoundedYaml(text));
  } catch {
    return undefined;
  }
}

const withRevision = v.object({ backups: v.object({ revision: v.union([v.string(), v.number()]) }) });

/** `backups.revision`; empty if there is none. */
export function revisionIn(text: string): string {
  return String(partOf(withRevision, text)?.backups.revision ?? '');
}

const keys = v.object({ encryptTo: v.optional(v.array(v.string()), []), encryption: onOrOff });
const withKeys = v.object({
  backups: v.object({ ...keys.entries, stores: v.optional(v.record(v.string(), keys), {}) }),
});

/** Each store's recipients, sorted. No encryption counts as a recipient, since it can be retired too. */
type Recipients = ReadonlyMap<string, readonly string[]>;
const listOf = (encryptTo: readonly string[]) => (encryptTo.length === 0 ? ['anybody'] : encryptTo.toSorted());

function recipientsIn(text: string): Recipients | undefined {
  const backups = partOf(withKeys, text)?.backups;
  if (backups === undefined) return undefined;
  return new Map(
    Object.entries(backups.stores).map(([name, { encryptTo, encryption }]) => [
      name,
      listOf(encryptTo.length > 0 || encryption === false ? encryptTo : backups.encryptTo),
    ]),
  );
}

function recipientsInForce({ declaration, stores }: AgentRegistry): Recipients {
  const ofRecords = activeStoresOrSchedules(stores).map(
    (store) => [store.name, listOf(v.is(v.array(v.string()), store['encryptTo']) ? store['encryptTo'] : [])] as const,
  );
  return recipientsIn(declaration?.inForce?.text ?? '') ?? new Map(ofRecords);
}

/** Whether an edit on top of restored values would bring back their recipients, without a new revision that asks for it. */
export function revivesRecipients(edit: string, restored: string, register: AgentRegistry): boolean {
  const [wanted, old, inForce] = [recipientsIn(edit), recipientsIn(restored), recipientsInForce(register)];
  if (old === undefined) return false;
  // Accepting it would end the restored state, and the next edit could bring them back.
  if (wanted === undefined) return true;
  if (revisionIn(edit) !== revisionIn(restored)) return false;
  const current = [...inForce.values()].flat();
  const retired = [...old.values()].flat().filter((recipient) => !current.includes(recipient));
  return [...wanted].some(
    ([name, list]) =>
      list.some((recipient) => retired.includes(recipient)) ||
      (isDeepStrictEqual(list, old.get(name)) && !isDeepStrictEqual(list, inForce.get(name) ?? list)),
  );
}

/** Whether an edit leaves both the revision and a store's recipients as they were. */
export function keepsRecipients(edit: string, before: string, store: string): boolean {
  return (
    revisionIn(edit) === revisionIn(before) &&
    isDeepStrictEqual(recipientsIn(edit)?.get(store), recipientsIn(before)?.get(store))
  );
}
