/** Compares the values that a restore has brought back with others. Pure. See DESIGN.md. */
import * as v from 'valibot';
import { parseBoundedYaml } from '../../core/files/bounded-yaml.ts';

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
