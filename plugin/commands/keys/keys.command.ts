import { defineCommand } from '../../command-line/command.ts';
import { liveGetFlags, liveLsFlags, putFlags, deleteFlags, liveUsageFlags, watchFlags } from './flags.ts';

export const ls = defineCommand({
  name: 'ls',
  summary: 'List objects or keys in the running etcd',
  details: 'Without an argument, shows how many objects there are of each resource.',
  arguments: {
    '[prefix]': 'Resource as for kubectl get (pods, deploy, widgets.example.com), or a prefix of keys: /registry/pods/',
  },
  flags: liveLsFlags,
  examples: {
    'List the deployments of a namespace': 'kubectl etcd ls deployments -n shop',
    'List the keys below a prefix': 'kubectl etcd ls /registry/leases/',
  },
  withoutNode: true,
  exits: { done: 'listed' },
  connect: 'quickly',
  run: async (input, { prefix: target }) => (await import('./run-ls.ts')).runLs({ ...input, target }),
});

export const keyChangeExitCodes = {
  refused:
    'refused, because it could break the cluster, was not confirmed, or the key has changed; nothing was changed',
} as const;

export const put = defineCommand({
  name: 'put',
  summary: 'Write a key of the running etcd',
  details:
    'For emergencies only: while the API server answers, use kubectl, which validates what you write. Keeps the old value (see "kept list"), and writes only if the key has not changed in the meantime.',
  arguments: { '<key>': 'Key, or an object: deployment/cart', '[value]': 'New value; default: standard input' },
  flags: putFlags,
  examples: { 'Write a value from a file': 'kubectl etcd put /registry/configmaps/shop/cart --file cart.value' },
  withoutNode: true,
  exits: { done: 'written', ...keyChangeExitCodes },
  run: async (input, { key: target, value }) =>
    (await import('./run-change.ts')).runPut({ ...input, target, name: undefined, value }),
});

export const del = defineCommand({
  name: 'del',
  summary: 'Delete keys of the running etcd',
  details:
    'For emergencies only: while the API server answers, use kubectl delete, which runs finalizers. Either way, Kubernetes then deletes what the object owns, unless you use kubectl delete --cascade=orphan. Keeps the old value, or a snapshot if it deletes many keys: see "kept list".',
  arguments: { '<key>': 'Key, or an object: deployment, deployment/cart', '[name]': 'Name of the object' },
  flags: deleteFlags,
  examples: {
    'Delete an object that keeps the API server from starting':
      'kubectl etcd del /registry/validatingwebhookconfigurations/broken',
    'Delete a flood of objects, and free their space': 'kubectl etcd del events -A --older-than 1h --reclaim',
  },
  withoutNode: true,
  exits: { done: 'deleted', degraded: 'some keys changed in the meantime, and were kept', ...keyChangeExitCodes },
  run: async (input, { key: target, name }) => {
    const { prefix, all, allNamespaces, olderThan } = input.flags;
    return [prefix, all, allNamespaces, olderThan].some((flag) => flag !== undefined)
      ? (await import('./run-delete-many.ts')).runDeleteMany({ ...input, target, name })
      : (await import('./run-change.ts')).runDelete({ ...input, target, name });
  },
});

export const usage = defineCommand({
  name: 'usage',
  summary: "Show what fills etcd's database",
  details:
    'Shows live data, history that a compaction frees, and free space that "defrag" returns: by resource, by namespace, and the largest objects.',
  flags: liveUsageFlags,
  examples: { 'Find out why the database grows': 'kubectl etcd usage' },
  withoutNode: true,
  exits: { done: 'shown' },
  run: async (input) => (await import('./run-usage.ts')).runUsage(input),
});

export const watch = defineCommand({
  name: 'watch',
  summary: 'Show which clients write to etcd, and how much',
  details:
    'Counts writes by resource and writer, until Ctrl-C. The writer is the field manager that changed the object last.',
  arguments: { '[prefix]': 'Resource, such as leases, or a prefix of keys: /registry/leases/; default: everything' },
  flags: watchFlags,
  examples: {
    'Find the busiest writers': 'kubectl etcd watch',
    'Follow the changes in a namespace': 'kubectl etcd watch pods -n shop --events',
  },
  withoutNode: true,
  exits: { done: 'shown' },
  run: async (input, { prefix: target }) => (await import('./run-watch.ts')).runWatch({ ...input, target }),
});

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
  withoutNode: { except: ['--via-server'] },
  exits: { done: 'printed' },
  connect: 'quickly',
  run: async (input, { key: target, name }) =>
    (await import('./run-get.ts')).runGet({ ...input, target, name, hasFormat: !input.isDefault('output') }),
});
