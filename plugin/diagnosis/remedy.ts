/** A fix that `doctor --fix` can run: one of our own commands. */
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { type Repair, needsNoConfirmation, repairArguments, type JustifiedRepair } from '../repairs/repair.ts';

/** Rules only suggest remedies. The repair's own planner decides whether one applies (check-remedies.ts). */
export type Remedy = JustifiedRepair & {
  /** A phrase that describes the acknowledged writes that this remedy may lose. Absent if it loses none. */
  readonly loses?: string;
  /** The revision that the cluster would have afterwards, if known. Among lossy remedies the highest wins. */
  readonly keepsRevision?: number;
  /**
   * Marks a remedy that only prevents future trouble. The only such remedy that `--fix` runs is the renewal of expiring
   * certificates, and only on a healthy cluster.
   */
  readonly prevents?: true;
};

export function formatRemedyCommand(repair: Repair): string {
  return quotedCommand`kubectl etcd ${repairArguments(repair)}`;
}

/** A remedy as `doctor -o json` prints it. Scripts rely on this format, so fields are only ever added. */
export function reportRemedy(remedy: Remedy) {
  const { loses, keepsRevision, prevents } = remedy;
  const unconfirmed = needsNoConfirmation(remedy) || undefined;
  return { args: repairArguments(remedy), ...omitUndefined({ loses, keepsRevision, prevents, unconfirmed }) };
}

/**
 * The order in which `--fix` repairs faults of equal severity. Each stage depends on the earlier ones: a new
 * certificate can't be tested on a component that doesn't start, data can't be copied to a node whose address is wrong,
 * and a joining machine gets the cluster's address from what is published. Repairs that aren't listed come last.
 */
const repairOrder: readonly Repair['kind'][] = ['fence', 'config-repair', 'renew', 'readdress', 'publish'];

export function sortByRepairOrder(remedies: readonly Remedy[]): Remedy[] {
  return [
    ...repairOrder.flatMap((stage) => remedies.filter(({ kind }) => kind === stage)),
    ...remedies.filter(({ kind }) => !repairOrder.includes(kind)),
  ];
}

/** Sorts lossless remedies first, in their given order, then lossy ones by how much data they keep. */
export function sortByDataLoss<Item extends Pick<Remedy, 'loses' | 'keepsRevision'>>(
  remedies: readonly Item[],
): Item[] {
  const lossyRemedies = remedies.filter(({ loses }) => loses !== undefined);
  return [
    ...remedies.filter(({ loses }) => loses === undefined),
    ...lossyRemedies.toSorted((a, b) => (b.keepsRevision ?? 0) - (a.keepsRevision ?? 0)),
  ];
}

/** Whether the remedies are two cures for the same thing, so that `--fix` needs only one of them. */
export function areAlternatives(first: Remedy, second: Remedy): boolean {
  const targetOf = (remedy: Remedy) => {
    if (['recover', 'restore', 'salvage'].includes(remedy.kind)) return 'the data';
    if (remedy.kind === 'resume' || remedy.kind === 'rollback') return remedy.id;
    if (remedy.kind === 'remove') return remedy.member;
    return ['start', 'rejoin', 'replace'].includes(remedy.kind) && 'node' in remedy
      ? remedy.node
      : formatRemedyCommand(remedy);
  };
  return targetOf(first) === targetOf(second);
}

export function isSameRepair(first: Remedy, second: Remedy): boolean {
  return formatRemedyCommand(first) === formatRemedyCommand(second);
}
