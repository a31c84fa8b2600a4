/** A member whose database failed the page check. Its etcd looks healthy until it reads the bad page. */
import { snapshotSourceNodes } from '../../cluster/cluster.ts';
import { repairStep } from '../../repairs/repair.ts';
import type { Findings, Rule } from '../finding.ts';
import { safetySnapshotAdvice } from '../first-steps.ts';

export const memberDamagedRule: Rule = (inspection) =>
  inspection.nodes.flatMap(({ name, backups }): Findings => {
    if (backups?.damage === undefined) return [];
    const { foundAt, why } = backups.damage;
    const damaged = inspection.nodes.filter((node) => node.backups?.damage !== undefined).map((node) => node.name);
    const isSoundLeft = inspection.members.some(({ node, learner }) => !learner && !damaged.includes(node ?? ''));
    const sound = snapshotSourceNodes(inspection).filter((node) => !damaged.includes(node));
    const finding = {
      severity: 'critical',
      rule: 'member-damaged',
      what: `the database on ${name} is damaged`,
    } as const;
    const evidence = [`found at ${foundAt}: ${why}`, 'etcd may crash or return wrong data when it reads that page'];
    const disk = { on: name, note: 'check the disk', run: 'journalctl -k -p err' };
    // Without a member list we can't tell whether a restore is needed. The quorum findings give that advice.
    if (inspection.answering.length === 0) return { ...finding, where: [name], evidence, commands: [disk] };
    return {
      ...finding,
      where: [name],
      evidence: [
        ...evidence,
        isSoundLeft
          ? 'backups are taken from the other members'
          : 'no undamaged member is left, so no new backup can be taken',
      ],
      commands: isSoundLeft
        ? [...safetySnapshotAdvice(sound.slice(0, 1)), disk, repairStep({ kind: 'rejoin', node: name })]
        : [
            {
              note: 'to keep what is still readable',
              args: ['snapshot', 'save', '--node', name, '--allow-damaged', 'damaged.db'],
            },
            disk,
            repairStep({ kind: 'restore', snapshot: 'latest' }),
          ],
    };
  });
