import * as v from 'valibot';
import { advise, Failure } from '../errors/failure.ts';

/** Describes the data and the node that it came from, for error messages. */
export interface DecodeErrorContext {
  readonly what: string;
  readonly node?: string | undefined;
}

/**
 * Validates and decodes external data, once, where it enters the program. Unknown fields are dropped.
 * @throws {Failure} `protocol-mismatch`, naming the wrong field.
 */
export function decode<Schema extends v.GenericSchema>(
  schema: Schema,
  value: unknown,
  context: DecodeErrorContext,
): v.InferOutput<Schema> {
  const result = v.safeParse(schema, value, { abortEarly: true });
  if (result.success) return result.output;
  throw new Failure({
    reason: 'protocol-mismatch',
    what: `cannot understand ${context.what}`,
    node: context.node,
    why: describeIssue(result.issues),
    next: advise`see whether the plugin or the agents need an upgrade: $ kubectl etcd version`,
  });
}

/** Like `decode`, for JSON text. Invalid JSON is also a `protocol-mismatch`. */
export function decodeJson<Schema extends v.GenericSchema>(
  schema: Schema,
  text: string,
  context: DecodeErrorContext,
): v.InferOutput<Schema> {
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (cause) {
    throw new Failure({
      reason: 'protocol-mismatch',
      what: `cannot understand ${context.what}`,
      node: context.node,
      why: 'it is not JSON',
      cause,
    });
  }
  return decode(schema, value, context);
}

/** Undefined if the text isn't JSON. */
export function tryParseJson(text: string | undefined): unknown {
  try {
    return JSON.parse(text ?? '');
  } catch {
    return undefined;
  }
}

/** Like `decodeJson`, for data that we can do without. Undefined if it is missing or invalid. */
export function tryDecodeJson<Schema extends v.GenericSchema>(
  schema: Schema,
  text: string | undefined,
): v.InferOutput<Schema> | undefined {
  const result = v.safeParse(schema, tryParseJson(text));
  return result.success ? result.output : undefined;
}

/** The first validation issue, with the path of its field. */
export function describeIssue([issue]: readonly [v.BaseIssue<unknown>, ...v.BaseIssue<unknown>[]]): string {
  return `${v.getDotPath(issue) ?? 'the whole'}: ${issue.message}`;
}
