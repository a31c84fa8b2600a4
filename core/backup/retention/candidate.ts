import type { Holding } from '../../snapshot/holds-less.ts';

/** A complete snapshot as retention sees it: what its manifest says, and how much it takes in the store. */
export interface Candidate {
  readonly name: string;
  readonly timeMs: number;
  readonly storedBytes: number;
  /** The increments that build on it: their size in the store, and when the last one was taken. */
  readonly increments?: { readonly storedBytes: number; readonly endMs: number } | undefined;
  readonly cluster: { readonly name: string; readonly uid?: string | undefined };
  /** What was stored has been read back, or the store has vouched for it. */
  readonly verified: boolean;
  /** It holds every write that was acknowledged before it; else its member may have been cut off. */
  readonly confirmed: boolean;
  /** How much it holds. */
  readonly holding: Holding;
  readonly schedule?: { readonly name: string; readonly tick: string } | undefined;
}

/** By the UID where both have one: names are given twice, and change. */
export function isSameCluster(one: Candidate['cluster'], other: Candidate['cluster']): boolean {
  if (one.uid !== undefined && other.uid !== undefined) return one.uid === other.uid;
  return one.name === other.name;
}

/** A snapshot that a rule wants, and why, as a person reads it: `daily 3 of 7 (2026-11-19)`. */
export interface Wanted {
  readonly name: string;
  readonly because: string;
}

/** One rule: the newest comes first. */
export type Rule = (newestFirst: readonly Candidate[], nowMs: number) => readonly Wanted[];
