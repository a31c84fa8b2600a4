import { defineCommand, runRepair } from '../../command-line/command.ts';
import { allMembersFlag, consentFlags, dryRunFlag, etcdSelectorFlag, outputFlag } from '../../command-line/flags.ts';

export const defrag = defineCommand({
  name: 'defrag',
  summary: "Free unused space in etcd's databases",
  details:
    'Defragments one member at a time, the leader last, and only while the others keep quorum. If a database has reached its quota, also compacts the history and clears the NOSPACE alarm, so that the cluster accepts writes again. With --endpoints, covers only the given members, unless you add --cluster, which then takes no name.',
  arguments: { '[node...]': 'Nodes to defragment, even if it frees little space; default: all where it is worthwhile' },
  connect: 'operation',
  flags: { ...allMembersFlag, ...etcdSelectorFlag, ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: {
    'Show how much space it would free': 'kubectl etcd defrag --dry-run',
    'Free space, and clear a NOSPACE alarm': 'kubectl etcd defrag',
    'Run it in a script': 'kubectl etcd defrag --yes --cluster-name prod-eu1',
  },
  withoutNode: true,
  exits: {
    done: 'defragmented, or there was nothing to free',
    refused: 'refused, because quorum is or would be lost, or a disk is too full; nothing was changed',
    resumable: 'interrupted half-way; resume it',
  },
  run: async (input, { node: nodes }) => {
    const { proposeDefrag } = await import('../../repairs/defrag/defrag.ts');
    return await runRepair(proposeDefrag, { nodes }, input);
  },
});
