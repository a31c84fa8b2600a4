import { defined } from '../../../../core/defined.ts';
import { Failure, refusal, wrongUsage } from '../../../../core/failure.ts';
import { textAt } from '../../../../core/kubernetes/fields.ts';
import { keysOf, parseKeyName } from '../../../../core/kubernetes/key-name.ts';
import { decodeObject } from '../../../../core/kubernetes/object.ts';
import type { CommandInput, ReachFlags } from '../../../connect/context.ts';
import type { SnapshotFlags } from '../../../snapshot-source/flags.ts';
import { findObject } from '../../keys/custom-resources.ts';
import { decodeViaServer } from '../../keys/decode-via-server.ts';
import { LiveKeys } from '../../keys/live-keys.ts';
import { keyText, type KeyReader, type KeyWithValue, type ListedKey } from '../../keys/reader.ts';
import { parseRevisionFlag } from '../../keys/revision-flag.ts';
import { SnapshotKeys } from '../snapshot-keys.ts';
import { formToApply, type ObjectToApply } from './put-back-form.ts';
import { isClaimOf, orderOf, withReasonsToLeaveOut } from './put-back-selection.ts';

export type PutBackFlags = ReachFlags &
  SnapshotFlags & {
    readonly namespace?: string;
    readonly from?: string;
    readonly revision?: string;
    readonly index: boolean;
    readonly dryRun?: boolean;
    readonly overwrite?: boolean;
    readonly etcdPrefix: string;
    readonly output?: string;
  };

export type PutBackOptions = CommandInput<PutBackFlags> & { readonly resource: string; readonly name: string };

/** An object as a snapshot, or an older revision, has it. */
export interface OldObject {
  readonly resource: string;
  readonly key: string;
  /** With its old UID and status, as far as this program can decode it. */
  readonly object: ObjectToApply;
  /** Fields that only the API server can decode. */
  readonly unknown: readonly string[];
  /** Why it cannot be put back at all. */
  readonly unreadable: Failure | undefined;
  /** Returns the form to apply, with all fields. The API server decodes an object only once its namespace exists. */
  readonly complete: () => Promise<ObjectToApply>;
  /** Why it is not put back along with its namespace. */
  readonly leftOut?: string;
  /** The volume that a claim was bound to. */
  readonly volume?: OldObject;
  /** Set if it only comes along because the named object needs it. It is then never overwritten. */
  readonly isDependency?: boolean;
}

export interface OldObjects {
  /** The object that the user named. */
  readonly wanted: OldObject;
  /** That object and all that come with it, in the order in which they are put back. */
  readonly all: readonly OldObject[];
}

/** @throws {Failure} `nothing-found`; `half-deleted` for a namespace whose deletion had already begun. */
export async function findOldObjects(options: PutBackOptions): Promise<OldObjects> {
  const { flags, resource, name, context } = options;
  const { from, etcdPrefix: prefix, namespace } = flags;
  const revision = parseRevisionFlag(flags.revision);
  if (from === undefined && revision === undefined)
    throw wrongUsage({
      reason: 'wrong-usage',
      what: 'no snapshot or revision was given',
      next: 'give a snapshot with --snapshot SNAPSHOT, or an older state of the running etcd with --revision N',
    });
  await using undo = new AsyncDisposableStack();
  const reader: KeyReader =
    from === undefined
      ? undo.use(await LiveKeys.open({ ...options, flags: {}, revision }))
      : undo.use(await SnapshotKeys.open({ ...options, file: from }));
  const key = await findObject(reader, { typed: resource, name, namespace, prefix });
  const named = key && objectOf(key, options);
  if (named === undefined)
    throw new Failure({
      reason: 'nothing-found',
      what: `${reader.title} has no ${resource} ${JSON.stringify(name)} in namespace ${namespace ?? 'default'}`,
      next: reader.command('ls', [resource]),
    });
  const wanted = await withVolume(named);
  const { metadata } = wanted.object;
  if (wanted.resource === 'statefulsets') {
    // Without its claims it would make new ones, and start on empty volumes.
    const claims = await objectsIn(metadata.namespace, `${prefix}/persistentvolumeclaims/`);
    const own = claims.filter((claim) => isClaimOf(wanted.object, claim.object.metadata.name));
    return { wanted, all: [...own.map((claim) => ({ ...claim, isDependency: true })), wanted] };
  }
  if (wanted.resource !== 'namespaces') return { wanted, all: [wanted] };
  if (metadata.deletionTimestamp !== undefined)
    throw refusal({
      reason: 'half-deleted',
      what: `namespace ${name} was already being deleted in ${reader.title}`,
      why: `its deletion began at ${metadata.deletionTimestamp}, so some of its objects may be missing`,
      next: 'nothing was touched; use a snapshot or a --revision from before that time',
    });
  const inside = withReasonsToLeaveOut(await objectsIn(name, `${prefix}/`));
  return { wanted, all: [wanted, ...inside.sort((one, other) => orderOf(one.resource) - orderOf(other.resource))] };

  async function objectsIn(inNamespace: string | undefined, keyPrefix: string): Promise<OldObject[]> {
    const listed: ListedKey[] = [];
    for await (const each of reader.keys([keyPrefix]))
      if (parseKeyName(keyText(each), prefix)?.namespace === inNamespace) listed.push(each);
    const objects: OldObject[] = [];
    for await (const each of reader.withValues(listed)) {
      const found = objectOf(each, options);
      if (found !== undefined) objects.push(found);
    }
    for (const [at, found] of objects.entries()) objects[at] = await withVolume(found);
    context.signal.throwIfAborted();
    return objects;
  }

  async function withVolume(found: OldObject): Promise<OldObject> {
    const volumeName = textAt(found.object, 'spec', 'volumeName');
    if (found.resource !== 'persistentvolumeclaims' || volumeName === undefined) return found;
    const stored = await reader.find(keysOf({ typed: 'pv', name: volumeName, namespace: undefined, prefix }));
    return { ...found, ...defined({ volume: stored && objectOf(stored, options) }) };
  }
}

export function titleOf({ resource, object }: Pick<OldObject, 'resource' | 'object'>): string {
  return `${resource}/${object.metadata.name}`;
}

function objectOf(key: KeyWithValue, { flags, context }: PutBackOptions): OldObject | undefined {
  const text = keyText(key);
  const name = parseKeyName(text, flags.etcdPrefix);
  if (name === undefined) return undefined;
  const { resource } = name;
  const stored = decodeObject(key.value);
  if (stored.form === 'other' || stored.form === 'encrypted') {
    const metadata = { name: name.name, ...defined({ namespace: name.namespace }) };
    const unreadable = new Failure({
      reason: stored.form === 'encrypted' ? 'value-encrypted' : 'value-undecodable',
      what: `cannot read ${text}`,
      why: stored.form === 'encrypted' ? `it is encrypted at rest by ${stored.encryption.provider}` : stored.why,
      next: 'a restore of the whole snapshot brings it back',
    });
    const object = { apiVersion: '', kind: '', metadata };
    return { resource, key: text, object, unknown: [], unreadable, complete: () => Promise.reject(unreadable) };
  }
  const { environment, signal } = context;
  const next = 'a restore of the whole snapshot brings it back as well';
  return {
    resource,
    key: text,
    object: { metadata: { name: name.name }, ...stored.object, apiVersion: stored.apiVersion, kind: stored.kind },
    unknown: stored.unknown,
    unreadable: undefined,
    complete: async () =>
      formToApply((await decodeViaServer(stored, key.value, { name, flags, environment, signal, next })).object),
  };
}
