import { isObject } from './decode-message.ts';
import { metadataOf } from './object.ts';

/**
 * The field manager that changed an object last, `kube-controller-manager`; undefined where it tells none. The API server dates an entry only when the set of its
 * fields changes: of several who write the same again and again, it may be another.
 */
export function writerOf(value: Buffer): string | undefined {
  const entries = metadataOf(value)?.['managedFields'];
  if (!Array.isArray(entries)) return undefined;
  let last = { manager: '', time: '' };
  for (const { manager, time } of entries.filter(isObject)) {
    const known = { manager: typeof manager === 'string' ? manager : '', time: typeof time === 'string' ? time : '' };
    // RFC 3339 in UTC, to the second: the later text is the later time.
    if (known.time >= last.time) last = known;
  }
  return last.manager === '' ? undefined : last.manager;
}
