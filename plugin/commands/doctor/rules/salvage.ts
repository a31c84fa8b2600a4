/** The last resort for a cluster of one node whose files are damaged. With more nodes, a person has to choose. */
import { reachedNodes } from '../../../inspect/facts.ts';
import type { Rule } from '../finding.ts';
import { commandLine } from '../remedy.ts';
import { whyDown } from '../why-down.ts';

export const salvageable: Rule = (inspection) => {
  const [node] = reachedNodes(inspection);
  if (node === undefined || inspection.nodes.length > 1 || inspection.etcd !== undefined) return [];
  const { name, details } = node;
  if (details.disk?.hasMember !== true || whyDown(node)?.ailment !== 'data-damaged') return [];
  const args = ['salvage', '--restore'];
  return {
    severity: 'critical',
    rule: 'salvageable',
    what: `the files of the only member, on ${name}, are damaged, but much of them may be readable`,
    where: [name],
    evidence: [
      'salvage reads the sound pages and the write-ahead log, and shows what is lost before it changes anything',
    ],
    commands: [commandLine({ args })],
    remedies: [
      { args: [...args, '--exact'] },
      { args, loses: 'the objects that its report lists as uncertain or lost' },
    ],
  };
};
