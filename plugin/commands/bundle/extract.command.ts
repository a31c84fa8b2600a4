import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';
import { bundleArgument, bundleFlags } from './shared-flags.ts';

export const extract = defineCommand({
  name: 'extract',
  summary: 'Extract the files of a bundle to a new directory',
  details: 'The files get mode 0600. Their paths show where they belong; copy them there yourself.',
  arguments: { ...bundleArgument, '<directory>': 'Directory to create; may exist if it is empty' },
  flags: { ...bundleFlags, ...outputFlag('json, yaml or name') },
  examples: {
    'Extract the newest bundle for a new machine':
      'kubectl etcd bundle extract latest ./pki --store offsite --identity key.txt',
  },
  exits: {
    done: 'extracted',
    refused: 'refused, because the directory is not empty, or the bundle is not from this installation',
  },
  run: async (given, { bundle, directory }) =>
    (await import('./run-bundle.ts')).runBundleExtract({ ...given, given: bundle, directory }),
});
