/** Field schemas shared by many messages and records. */
import * as v from 'valibot';
import { redactMessage } from '../text/redact.ts';

export const nonNegativeInt = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

/** An etcd member or cluster ID. Hexadecimal, because it exceeds 2^53. */
export const hexId = v.pipe(v.string(), v.regex(/^[0-9a-f]{1,16}$/));

/** Lower-case hexadecimal. */
export const sha256 = v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/));

/** RFC 3339. */
export const isoTimeString = v.pipe(v.string(), v.isoTimestamp('it is not a time'));

export const port = v.pipe(v.number(), v.integer(), v.minValue(1), v.maxValue(65_535));

export const shortText = v.pipe(v.string(), v.maxLength(300));

/** An absolute path on a node. */
export const absolutePath = v.pipe(v.string(), v.startsWith('/'), v.maxLength(4096));

/** Text quoted from another program. It is redacted again when decoded, because older agents redact less thoroughly. */
export const quotedText = v.pipe(v.string(), v.transform(redactMessage));

export interface Digest {
  readonly sizeBytes: number;
  /** Hexadecimal. */
  readonly sha256: string;
}
