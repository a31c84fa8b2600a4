import { defineCommand } from '../../command-line/command.ts';
import { saveFlags } from './flags.ts';

export const save = defineCommand({
  name: 'save',
  summary: 'Save a new access file',
  details:
    'The file has mode 0600. The plugin uses it automatically when the API server of its cluster does not answer. If you save it elsewhere, name it with --access.',
  arguments: { '[file]': 'File to write; default: ~/.kube/kubectl-etcd/CLUSTER.json' },
  flags: saveFlags,
  examples: {
    'Save an access file for yourself': 'kubectl etcd access save',
    'Save one for the people on call': 'kubectl etcd access save on-call.json --name on-call --life 90d',
    'Save one that can only take backups': 'kubectl etcd access save backup.json --name backup-job --role backup',
    'Renew a file that is still valid': 'kubectl etcd access save --overwrite',
  },
  exits: { done: 'saved', refused: 'refused, because the file exists; nothing was changed' },
  run: async (given, { file }) => (await import('./run-save.ts')).runAccessSave({ ...given, file }),
});
