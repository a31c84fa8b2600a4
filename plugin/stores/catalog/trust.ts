import { accessApi } from '../../../core/api/routes/access.ts';
import {
  advise,
  Failure,
  refusalFailure,
  formatFailureSummary,
  nothingTouched,
} from '../../../core/base/errors/failure.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { checkSignature } from '../../../core/backups/seal/sign.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import { hasExpired } from '../../connect/agent/local-access.ts';
import { resolveAccessFile } from '../../connect/find-access.ts';
import type { Terminal } from '../../report/terminal.ts';
import type { StoreContext } from '../store-connections.ts';

export interface SignatureVerdict {
  /** `unchecked`: the cluster's CA wasn't available. */
  readonly verdict: 'good' | 'unsigned' | 'foreign' | 'revoked' | 'forged' | 'unchecked';
  readonly by: string | null;
  readonly why: string | null;
}

/** Checks who signed a snapshot, as far as this machine can tell. */
export interface SignatureChecker {
  check(manifest: SnapshotManifest): SignatureVerdict;
  /** Whether this installation's CA is known. If so, an unsigned snapshot isn't one of ours. */
  readonly isKnown: boolean;
  /** Set if we know the CA only from an expired access file, so the CA may have been replaced since. */
  readonly mayBeOutdated?: boolean | undefined;
  /** Set if `latest` may be a snapshot that was saved with --endpoints, and therefore has no signature. */
  readonly acceptsEndpointSaves?: boolean;
}

type DoubtfulVerdict = 'unsigned' | 'foreign' | 'revoked';
/** The verdicts to reject. A forged snapshot is always rejected. */
export type SignatureVerdictsToReject = readonly DoubtfulVerdict[];

/** The inputs for checking a signature. */
export interface TrustAnchors extends Pick<SignatureChecker, 'mayBeOutdated'> {
  /** This installation's CA; undefined if unknown. */
  readonly authority: string | undefined;
  /** Serial numbers of revoked certificates. */
  readonly revoked: ReadonlySet<string>;
}

/**
 * Creates a checker that trusts this installation's CA. The CA comes from the access file, which is independent of the
 * store, or else from the agents. Without either, signatures are `unchecked`. Revocations come from both sources.
 */
export async function createSignatureChecker(storeContext: StoreContext): Promise<SignatureChecker> {
  const trustAnchors = await loadTrustAnchors(storeContext);
  // Choosing and opening a backup asks about each manifest of its chain several times.
  const verdicts = new WeakMap<SnapshotManifest, SignatureVerdict>();
  return {
    check: (manifest) => {
      const verdict = verdicts.get(manifest) ?? signatureVerdictOf(manifest, trustAnchors);
      verdicts.set(manifest, verdict);
      return verdict;
    },
    isKnown: trustAnchors.authority !== undefined,
    mayBeOutdated: trustAnchors.mayBeOutdated,
  };
}

export async function loadTrustAnchors({ flags, context, open }: StoreContext): Promise<TrustAnchors> {
  const { environment, signal } = context;
  const accessFile = await resolveAccessFile(flags.access, flags, { environment, signal }).catch(() => undefined);
  const isExpired = accessFile !== undefined && hasExpired(accessFile.access);
  const fileRevocations = (accessFile?.access.revocations ?? []).map(({ serial }) => serial);
  try {
    const state = await askAnyAgent(await open(), accessApi.state.request(), signal);
    // Prefer the agents' CA to that of an expired access file, which may be left over from an earlier installation.
    const agentsCa = accessFile === undefined || isExpired ? state.authority?.certificate : undefined;
    return {
      authority: agentsCa ?? accessFile?.access.authority,
      mayBeOutdated: isExpired && agentsCa === undefined,
      revoked: new Set([...fileRevocations, ...state.register.revocations.map(({ serial }) => serial)]),
    };
  } catch {
    // The cluster is unreachable, so use the access file. Without one, a restore relies on checksums alone and prints a
    // warning.
    signal.throwIfAborted();
    return { authority: accessFile?.access.authority, revoked: new Set(fileRevocations), mayBeOutdated: isExpired };
  }
}

export function signatureVerdictOf(manifest: SnapshotManifest, { authority, revoked }: TrustAnchors): SignatureVerdict {
  if (authority === undefined) {
    return { verdict: manifest.signature === undefined ? 'unsigned' : 'unchecked', by: null, why: null };
  }
  try {
    const { by, serial } = checkSignature(manifest, [authority]);
    if (!revoked.has(serial)) return { verdict: 'good', by, why: null };
    return { verdict: 'revoked', by, why: `certificate ${serial} was revoked` };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    const verdict = verdictOfReason[error.reason];
    if (verdict === undefined) throw error;
    return { verdict, by: null, why: formatFailureSummary(error) };
  }
}

const verdictOfReason: Readonly<Partial<Record<Reason, 'unsigned' | 'foreign' | 'forged'>>> = {
  'manifest-unsigned': 'unsigned',
  'manifest-forged': 'forged',
  'manifest-foreign-authority': 'foreign',
};

/** Whether the snapshot was saved directly to a file, rather than made for a store. */
export function isPlainSave({ signature, stored, verified, schedule, bundle }: SnapshotManifest): boolean {
  return (signature ?? stored ?? verified ?? schedule ?? bundle) === undefined;
}

/** Whether the snapshot lacks a signature only because it was saved with --endpoints, or claims so. */
export function isEndpointSave({ fromEndpoint, signature }: SnapshotManifest): boolean {
  return fromEndpoint === true && signature === undefined;
}

/**
 * Checks the signature in the manifest next to a local file. Any signature that is present is verified, and a manifest
 * made for a store must be signed. A snapshot saved directly to a file gets no warning, because such files are never
 * signed, and local file permissions are the user's concern.
 * @throws {Failure} any error from `enforceSignatureVerdict`.
 */
export async function checkFileSignature(
  file: string,
  manifest: SnapshotManifest,
  {
    storeContext,
    rejectedVerdicts,
  }: { readonly storeContext: StoreContext; readonly rejectedVerdicts: SignatureVerdictsToReject },
): Promise<SignatureVerdict['verdict']> {
  if (isPlainSave(manifest)) return 'unsigned';
  return enforceSnapshotSignature(file, manifest, {
    trust: await createSignatureChecker(storeContext),
    rejectedVerdicts,
    terminal: storeContext.context.terminal,
  });
}

/**
 * Accepts or rejects a snapshot based on its signature. Warns if the signature is doubtful but allowed.
 * @throws {Failure} any error from `enforceSignatureVerdict`.
 */
export function enforceSnapshotSignature(
  name: string,
  manifest: SnapshotManifest,
  options: {
    readonly trust: SignatureChecker;
    readonly rejectedVerdicts: SignatureVerdictsToReject;
    readonly terminal: Pick<Terminal, 'note' | 'doubt'>;
  },
): SignatureVerdict['verdict'] {
  const signature = options.trust.check(manifest);
  const warning = enforceSignatureVerdict(name, signature, options.trust.isKnown ? options.rejectedVerdicts : []);
  if (warning === undefined) return signature.verdict;
  // Reading such a snapshot is allowed, but only the user can vouch for it.
  const isDoubtful = signature.verdict === 'revoked' && options.rejectedVerdicts.length > 0;
  if (isDoubtful) options.terminal.doubt(warning);
  else options.terminal.note(`warning: ${warning}`);
  return signature.verdict;
}

/**
 * Treats a file without a manifest like an unsigned one, for a store whose backups are signed. Otherwise deleting the
 * manifest would get a replaced file accepted.
 * @throws {Failure} `manifest-unsigned`, exit code 5.
 */
export function enforceMissingManifest(
  name: string,
  trust: SignatureChecker,
  rejectedVerdicts: SignatureVerdictsToReject,
): void {
  const unsigned = { verdict: 'unsigned', by: null, why: null } as const;
  enforceSignatureVerdict(`${name} has no manifest, so it`, unsigned, trust.isKnown ? rejectedVerdicts : []);
}

/**
 * @returns a warning for an accepted snapshot, if any.
 * @throws {Failure} `manifest-forged`; `manifest-unsigned`, `manifest-foreign-authority` and `manifest-signer-revoked`
 * if `rejectedVerdicts` includes them; exit code 5.
 */
export function enforceSignatureVerdict(
  name: string,
  { verdict, why }: SignatureVerdict,
  rejectedVerdicts: SignatureVerdictsToReject,
  advice = 'use another, or if you know where this one came from: --allow-unsigned',
): string | undefined {
  switch (verdict) {
    case 'good':
      return undefined;
    case 'unchecked':
      return `cannot check who signed ${name}: there is no access file, and no agent answers`;
    case 'forged':
      throw refusalFailure({
        reason: 'manifest-forged',
        what: `${name} or its manifest has been changed since it was signed`,
        why: why ?? undefined,
        next: advise`${nothingTouched}; choose another snapshot: $ kubectl etcd snapshot list STORE; find out who can write to the store`,
      });
    default: {
      const { what, consequence, reason } = doubtfulVerdictTexts[verdict];
      if (!rejectedVerdicts.includes(verdict)) return `${name} ${what}: ${consequence}`;
      throw refusalFailure({
        reason,
        what: `${name} ${what}`,
        why: consequence,
        next: advise`${nothingTouched}; ${advice}`,
      });
    }
  }
}

const doubtfulVerdictTexts: Readonly<
  Record<DoubtfulVerdict, { readonly what: string; readonly consequence: string; readonly reason: Reason }>
> = {
  unsigned: {
    reason: 'manifest-unsigned',
    what: 'is not signed',
    consequence: 'anyone who can write to the store could have made it',
  },
  foreign: {
    reason: 'manifest-foreign-authority',
    what: 'is signed by another installation of kubectl-etcd',
    consequence: 'its CA is unknown here',
  },
  revoked: {
    reason: 'manifest-signer-revoked',
    what: 'is signed with a revoked key',
    consequence: 'anyone who has that key could have made it',
  },
};
