import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';
import { bundleArgument, bundleFlags } from './shared-flags.ts';

export const show = defineCommand({
  name: 'show',
  summary: 'List the files in a bundle',
  arguments: bundleArgument,
  flags: { ...bundleFlags, ...outputFlag('json, yaml or name') },
  examples: {
    'List the newest bundle in a store': 'kubectl etcd bundle show latest --store offsite --identity key.txt',
  },
  exits: { done: 'listed' },
  run: async (given, { bundle }) => (await import('./run-bundle.ts')).runBundleShow({ ...given, given: bundle }),
});
