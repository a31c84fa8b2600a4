import {
  deadNodesFlag,
  skipConfirmationFlags,
  etcdSelectorFlag,
  outputFlag,
  temporaryPodsFlag,
  type CommandFlags,
} from '../../command-line/flags.ts';

export const doctorFlags = {
  '--fix': 'Run the remedies, the one that loses least first, until only a person can help',
  ...skipConfirmationFlags('With --fix, skip the confirmations'),
  '--allow-data-loss': 'With --fix --yes, also run remedies that lose acknowledged writes',
  ...deadNodesFlag('Nodes that are powered off for good, so that remedies may go on without them'),
  ...etcdSelectorFlag,
  ...temporaryPodsFlag,
  ...outputFlag('json, yaml, or wide to show the notes during an outage too'),
} as const;
export type DoctorFlags = CommandFlags<typeof doctorFlags>;
