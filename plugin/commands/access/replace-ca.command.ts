import { defineCommand } from '../../command-line/command.ts';
import { consentFlags, sshFlag } from '../../command-line/flags.ts';

export const replaceCa = defineCommand({
  name: 'replace-ca',
  summary: 'Replace the CA of the agents after a break-in',
  details:
    'Anyone who was root on a control-plane node may have the key of the CA that the agents trust, and can issue access files that nobody can revoke. This gives all agents a new CA. All access files stop working, and you get a new one. Stores, schedules and fences stay.\n\nNeeds the API server. If it is interrupted, run it again.',
  flags: { ...consentFlags, ...sshFlag('Reach these machines of an external etcd through SSH') },
  examples: { 'Lock out an intruder who had access to a node': 'kubectl etcd access replace-ca' },
  exits: {
    done: 'replaced on all nodes',
    degraded: 'replaced, but a node still has the old CA; the output names it',
    refused: 'refused, because it was not confirmed or the API server does not answer; nothing was changed',
  },
  run: async (given) => (await import('./run-replace-ca.ts')).runReplaceCa(given),
});
