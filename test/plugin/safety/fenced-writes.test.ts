import { describe, expect, test } from '@jest/globals';
import type { MemberDataCopy } from '../../../core/base/protocol/node-data.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import type { RaftState } from '../../../plugin/cluster/survivors/rank.ts';
import { createPhase } from '../../../plugin/operation/plan-parts.ts';
import { planRecover } from '../../../plugin/repairs/recover/plan-recover.ts';
import { checkRecoverable } from '../../../plugin/repairs/recover/refusals.ts';
import { findFencedWrites } from '../../../plugin/safety/fenced-writes.ts';
import { clusterWith } from '../cluster/clusters.ts';
import { known, leftOver, raftOf } from '../repairs/recover/facts.ts';
import { prod } from '../repairs/restore/facts.ts';

/** cp1 was recovered alone, with 5000 entries known to be committed. */
const survivor = raftOf('cp1', '5000/7.5003', { source: 'live', revision: 800 });
const checked = checkRecoverable(
  { from: undefined, dead: ['cp2', 'cp3'] },
  clusterWith({ nodes: known, nodeStates: [leftOver('cp1', survivor)], unreachableNodes: new Map() }),
);
const now = new Date('2026-11-21T08:00:00.000Z');
const recovery = planRecover({ ...checked, id: 'v-7kq2m', now, by: 'anna@laptop', cluster: prod });

describe("a fenced node's data", () => {
  const behind = raftOf('cp2', '4990/7.4990', { revision: 790 });
  const ahead = raftOf('cp2', '5120/8.5123', { revision: 900 });
  const reelected = raftOf('cp2', '5002/8.5004', { revision: 800 });
  const filesAt = (newestRevision: number): MemberDataCopy => ({
    folder: '',
    removed: [],
    revision: 800,
    newestRevision,
  });
  const restore = { ...recovery, phases: recovery.phases.filter(({ name }) => name !== 'force-new-cluster') };
  const rejoin = {
    ...recovery,
    phases: [createPhase('lift', '', [{ node: 'cp2', does: { kind: 'lift-fence', by: 'root' } }])],
  };

  test.each<['kept' | 'lost' | 'in doubt', when: string, RaftState, Plan | null, MemberDataCopy?]>([
    ['kept', 'it was behind the survivor', behind, recovery],
    ['kept', 'its extra entries change no key', reelected, recovery, filesAt(800)],
    ['kept', 'the cluster went on without being rebuilt', ahead, { ...recovery, phases: [] }],
    ['lost', 'it was ahead of the survivor', ahead, recovery],
    ['lost', 'a write is only in its log', reelected, recovery, filesAt(801)],
    ['in doubt', 'it is from another cluster', { ...behind, clusterId: 'dead' }, recovery],
    ['in doubt', 'a restore fenced the node', ahead, restore],
    ['in doubt', 'a rejoin was rolled back', ahead, rejoin],
    ['in doubt', 'no node has the plan that fenced it', behind, null],
  ])('is %s if %s', (expected, _, raft, fencingPlan, ...[fencedCopy]) => {
    const writes = findFencedWrites({ node: 'cp2', raft, fencingPlan, fencedCopy });
    expect(writes?.isProven).toBe({ kept: undefined, lost: true, 'in doubt': false }[expected]);
  });

  test.each<[later: string, Plan | null, RaftState, isProven: boolean | undefined]>([
    ['a recovery', recovery, behind, undefined],
    ['a restore', { ...restore, kind: 'restore' }, behind, false],
    ['a forgotten operation', null, behind, false],
    ['a restore, and it was ahead anyway', { ...restore, kind: 'restore' }, ahead, true],
  ])('is judged again if it was also left out by %s', (_, later, raft, isProven) => {
    const writes = findFencedWrites({ node: 'cp2', raft, fencingPlan: recovery, laterFencingPlans: [later] });
    expect(writes?.isProven).toBe(isProven);
  });
});
