import { defineCommand } from '../../command-line/command.ts';
import { putFlags } from './flags.ts';

export const keyChangeExitCodes = {
  refused:
    'refused, because it could break the cluster, was not confirmed, or the key has changed; nothing was changed',
} as const;

export const put = defineCommand({
  name: 'put',
  summary: 'Write a key of the running etcd',
  details:
    'For emergencies only: while the API server answers, use kubectl, which validates what you write. Saves the old value to the current directory, and writes only if the key has not changed in the meantime.',
  arguments: { '<key>': 'Key, or an object: deployment/cart', '[value]': 'New value; default: standard input' },
  flags: putFlags,
  examples: {
    'Put back an old value':
      'kubectl etcd put /registry/configmaps/shop/cart --file registry-configmaps-shop-cart.4812.value',
  },
  exits: { done: 'written', ...keyChangeExitCodes },
  run: async (given, { key: what, value }) =>
    (await import('./run-change.ts')).runPut({ ...given, what, name: undefined, value }),
});
