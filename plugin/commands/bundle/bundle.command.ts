import { defineGroup, defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';
import { bundleArgument, bundleFlags } from './shared-flags.ts';

const extract = defineCommand({
  name: 'extract',
  summary: 'Extract the files of a bundle to a new directory',
  details: 'The files get mode 0600. Their paths show where they belong; copy them there yourself.',
  arguments: { ...bundleArgument, '<directory>': 'Directory to create; may exist if it is empty' },
  flags: { ...bundleFlags, ...outputFlag('json, yaml or name') },
  examples: {
    'Extract the newest bundle for a new machine':
      'kubectl etcd bundle extract latest ./pki --store offsite --identity key.txt',
  },
  withoutNode: true,
  exits: {
    done: 'extracted',
    refused: 'refused, because the directory is not empty, or the bundle is not from this installation',
  },
  run: async (input, { bundle, directory }) =>
    (await import('./run-bundle.ts')).runBundleExtract({ ...input, bundleRef: bundle, directory }),
});

const show = defineCommand({
  name: 'show',
  summary: 'List the files in a bundle',
  arguments: bundleArgument,
  flags: { ...bundleFlags, ...outputFlag('json, yaml or name') },
  examples: {
    'List the newest bundle in a store': 'kubectl etcd bundle show latest --store offsite --identity key.txt',
  },
  withoutNode: true,
  exits: { done: 'listed' },
  run: async (input, { bundle }) => (await import('./run-bundle.ts')).runBundleShow({ ...input, bundleRef: bundle }),
});

export const bundle = defineGroup({
  name: 'bundle',
  summary: 'Read the PKI and configuration saved with a snapshot',
  details:
    'A recovery bundle holds what a restore to new machines needs but etcd does not have: the PKI, service account keys, the EncryptionConfiguration, static manifests, and the configuration of kubeadm and the kubelet. "snapshot save --with-pki" saves one. It is always encrypted.',
  examples: {
    'Extract the newest bundle for a new machine':
      'kubectl etcd bundle extract latest ./pki --store offsite --identity key.txt',
  },
  commands: [show, extract],
});
