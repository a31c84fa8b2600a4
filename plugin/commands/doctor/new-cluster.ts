/** Lists the ways to form a new cluster when a quorum can't be restored, and the data that each would lose. Pure. */
import { defined } from '../../../core/defined.ts';
import { quorumOf } from '../../../core/operation/quorum.ts';
import { newestVerifiedOf } from '../../inspect/backup-states.ts';
import type { Inspection } from '../../inspect/inspection.ts';
import { chooseSurvivor, type Candidate } from '../../plans/recover/choose-survivor.ts';
import { newestEntry } from '../../plans/recover/rank.ts';
import type { Remedy } from './remedy.ts';

export function newCluster(inspection: Inspection, dead: readonly string[]): Remedy[] {
  const without = dead.flatMap((node) => ['--dead', node]);
  const states = inspection.nodes.flatMap(({ state }) => state ?? []).filter(({ fencedBy }) => fencedBy === undefined);
  const { survivor } = chooseSurvivor(states, undefined);
  const backup = newestVerifiedOf(inspection.nodes.flatMap(({ backups }) => backups ?? []));
  const remedies: Remedy[] = [];
  if (survivor !== undefined) {
    const loses = lostBy(survivor, inspection);
    const kept = { keepsRevision: survivor.raft.revision, ...defined({ loses }) };
    remedies.push({ args: ['recover', ...without], ...kept });
    // A database above its quota cannot go on as it is. A restore compacts it.
    if (survivor.nodeState.status?.errors.some((error) => error.includes('NOSPACE')) === true)
      remedies.push({ args: ['recover', '--method', 'restore', ...without], ...kept });
  }
  if (backup !== undefined)
    remedies.push({
      args: ['restore', 'latest', '--store', backup.store, ...without],
      loses: `everything written since the backup of ${backup.time}`,
      keepsRevision: backup.revision,
    });
  return remedies;
}

/** A write is acknowledged once a quorum has it, so nothing is lost if too few members can be ahead to form one. */
function lostBy({ node, raft, nodeState }: Candidate, { nodes }: Inspection): string | undefined {
  const own = newestEntry(raft);
  const voters = (nodeState.members ?? []).filter(({ learner }) => learner !== true);
  const mayBeAhead = voters.filter(({ id, name }) => {
    const { state } = nodes.find((each) => each.state?.etcd?.name === name) ?? {};
    // The survivor ranks first among those that can start. A wiped member may run its own cluster under its old ID.
    if (state?.raft !== undefined)
      return state.raft.memberId !== id || state.raft.clusterId !== raft.clusterId || isAlone(state.members, voters);
    const log = state?.remains?.log;
    if (log?.clusterId !== raft.clusterId || log.last.term < 2 || state?.noRaft?.reason === 'log-behind-database')
      return true;
    return log.last.term > own.term || log.last.index > own.index;
  });
  if (mayBeAhead.length < quorumOf(voters.length)) return undefined;
  const names = mayBeAhead.map(({ name, id }) => name || id).join(', ');
  return `any writes that reached ${names} but not ${node}, whose data ends at revision ${raft.revision}`;
}

function isAlone(known: readonly unknown[] | undefined, voters: readonly unknown[]): boolean {
  return known?.length === 1 && voters.length > 1;
}
