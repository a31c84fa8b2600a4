import { advise, Failure, messageOf, refusalFailure, nothingTouched } from '../../core/failure.ts';
import type { KeyChangeRequest } from '../../core/protocol/key-changes.ts';
import type { MemberEndpoint } from '../etcd/member-client.ts';

/**
 * Writes or deletes one key in a transaction, provided that it hasn't changed since it was read.
 * @returns the revision of the change.
 * @throws {Failure} `key-changed` or `lease-gone` (nothing was changed); `key-not-written`.
 */
export async function putOrDeleteKey(own: MemberEndpoint, node: string, change: KeyChangeRequest): Promise<number> {
  const { seenRevision, value, keepsLease = false, lease } = change;
  const key = Buffer.from(change.key, 'latin1');
  const leased =
    lease === undefined ? { ignore_lease: keepsLease } : { lease: BigInt.asIntN(64, BigInt(`0x${lease}`)).toString() };
  // Loaded here because it is large and rarely needed.
  const { createEtcd3Client } = await import('./etcd3-client.ts');
  const etcd = createEtcd3Client(own);
  try {
    const { succeeded, header } = await etcd.kv.txn({
      compare: [{ key, target: 'Mod', result: 'Equal', mod_revision: seenRevision }],
      success: [
        value === undefined
          ? { request_delete_range: { key } }
          : { request_put: { key, value: Buffer.from(value, 'base64'), ...leased } },
      ],
    });
    if (succeeded) return Number(header.revision);
  } catch (thrown) {
    if (lease !== undefined && /lease not found|lease.*expired/i.test(messageOf(thrown)))
      throw refusalFailure({
        reason: 'lease-gone',
        what: `etcd has no lease ${lease}`,
        why: 'the lease has expired or was revoked, so no key can be attached to it',
        next: advise`${nothingTouched}; to write the key so that it never expires, leave out --lease`,
      });
    throw new Failure({
      reason: 'key-not-written',
      what: 'etcd did not confirm the change',
      node,
      why: messageOf(thrown),
      next: advise`check whether it was applied before you try again: $ kubectl etcd get KEY`,
      cause: thrown,
    });
  } finally {
    etcd.close();
  }
  throw refusalFailure({
    reason: 'key-changed',
    what: 'another client has just changed this key',
    node,
    next: advise`${nothingTouched}; check its current value: $ kubectl etcd get KEY`,
  });
}
