/** The rule for a member whose database has values that differ from its write-ahead log. */
import type { Advice } from '../../../core/advice.ts';
import { describeAlteredValues, listMemberDataCopies } from '../../../core/cluster-view/hazards.ts';
import { deriveClusterFacts } from '../../inspect/facts.ts';
import type { Findings, Rule } from '../finding.ts';
import type { Remedy } from '../remedy.ts';

export const corruptValuesRule: Rule = (inspection) => {
  const { view, quorum, voters } = deriveClusterFacts(inspection);
  const altered = listMemberDataCopies(view).filter(({ alteredCount }) => alteredCount !== undefined);
  return altered.flatMap((copy): Findings => {
    const { node } = copy;
    const salvage = ['salvage', '--node', node, '--restore'];
    const rejoin = { args: ['member', 'rejoin', node] };
    // With several corrupt members, the hashes decide who is right.
    const [steps, remedies]: [Advice[], Remedy[]] =
      quorum === 'kept' && voters > 1
        ? [[rejoin], altered.length === 1 ? [rejoin] : []]
        : quorum === 'kept'
          ? [[{ on: node, note: 'stop etcd, because a salvage needs its files at rest' }, { args: salvage }], []]
          : voters === 1
            ? [[{ args: salvage }], [{ args: [...salvage, '--exact'] }]]
            : [['repair the quorum first, as shown below'], []];
    return {
      severity: 'critical',
      rule: 'values-corrupt',
      what: `found ${describeAlteredValues(copy) ?? ''}`,
      where: [node],
      evidence: ['the write-ahead log has checksums, and holds other bytes than the database'],
      commands: [{ on: node, note: 'check the disk', run: 'journalctl -k -p err' }, ...steps],
      remedies,
    };
  });
};
