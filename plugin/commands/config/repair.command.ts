import { defineCommand } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import { consentFlags, dryRunFlag, outputFlag } from '../../command-line/flags.ts';

export const repair = defineCommand({
  name: 'repair',
  summary: 'Undo the change that broke a control-plane component',
  details:
    'Puts back the files with which the component last worked, keeps your edit, and starts the component. Also returns a moved manifest, starts a stopped kubelet or container runtime, and ends a back-off.\n\nNever goes back across a change of version, encryption, keys, members or data directory. Needs no quorum and no API server.',
  arguments: {
    '<node>': 'Node to repair',
    '[component]': 'Such as kubelet, etcd or kube-apiserver; default: the first broken one',
  },
  connect: 'direct',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: {
    'See what changed on cp1, and what would be put back': 'kubectl etcd config repair cp1 --dry-run',
    'Repair the API server on cp1': 'kubectl etcd config repair cp1 kube-apiserver',
  },
  exits: {
    done: 'the component works',
    degraded: 'its files are repaired, but it waits for another repair',
    ...operationExitCodes,
  },
  run: async (given, { node, component }) => {
    const { runRepair } = await import('../../operation/run-repair.ts');
    const { proposeConfigRepair } = await import('../../repairs/config-repair/repair.ts');
    (await import('../../report/ask.ts')).validateConfirmationFlags(given.flags);
    return await runRepair(proposeConfigRepair, { node, component }, given);
  },
});
