import { defineCommand } from '../../command-line/command.ts';
import { liveGetFlags } from './flags.ts';

export const get = defineCommand({
  name: 'get',
  summary: 'Print an object or a key from the running etcd',
  details:
    'Prints objects as "kubectl get -o yaml" does, even when the API server is down. Other values are printed with the metadata of their key.',
  arguments: {
    '<key>': 'Resource as for kubectl get (deployment, deployment/cart), or a key: /registry/...',
    '[name]': 'Name of the object; without it, the resource is listed',
  },
  flags: liveGetFlags,
  examples: {
    'Print a deployment': 'kubectl etcd get deploy/cart -n shop',
    'Print it as it was at an older revision': 'kubectl etcd get deploy/cart -n shop --revision 48120994',
    'List keys, as "etcdctl get --prefix --keys-only"': 'kubectl etcd get /registry/leases/ --prefix --keys-only',
  },
  exits: { done: 'printed' },
  connect: 'quickly',
  run: async (given, { key: what, name }) =>
    (await import('./run-get.ts')).runGet({ ...given, what, name, hasFormat: !given.isDefault('output') }),
});
