import { defineCommand } from '../../command-line/command.ts';
import { putBackCommandFlags } from '../../objects/flags.ts';
import { parseObjectArguments } from '../../snapshot-source/read-flags.ts';

export const putBackObjectCommand = defineCommand({
  name: 'put-back',
  summary: 'Put an object or a namespace back as it was',
  details:
    'Applies the old object through the API server. Existing objects are not changed unless you add --overwrite. A namespace is put back with all its objects, except what controllers recreate. Claims are bound to their old volumes again.',
  arguments: {
    '<resource>': 'As for kubectl get: deployment, deployment/cart, namespace/shop',
    '[name]': 'Name of the object',
  },
  flags: putBackCommandFlags,
  examples: {
    'Show what would change': 'kubectl etcd snapshot put-back deploy/cart -n shop --snapshot backup.db --dry-run',
    'Bring back a deleted namespace': 'kubectl etcd snapshot put-back namespace/shop --snapshot latest --store offsite',
    'Undo a recent change': 'kubectl etcd snapshot put-back deploy/cart -n shop --revision 4812 --overwrite',
  },
  exits: {
    done: 'put back, or already as it was',
    refused: 'something exists and differs, is being deleted, or would do harm; it was left as it is',
  },
  run: async (given, { resource, name }) => {
    const { runPutBackCommand } = await import('../../objects/run-put-back.ts');
    return await runPutBackCommand({ ...given, ...parseObjectArguments(resource, name) });
  },
});
