import { defineCommand } from '../../command-line/command.ts';
import { outputFlag } from '../../command-line/flags.ts';

export const revoke = defineCommand({
  name: 'revoke',
  summary: 'Revoke an access file on all nodes',
  details:
    "Revokes every access file of this owner, and everything issued with it, and closes their connections. A node that is down is updated when it returns. The stores' credentials in the file stay valid; the output names the stores.",
  arguments: { '<name>': 'Owner or serial number, as shown by "access list"' },
  flags: outputFlag('json or yaml'),
  examples: { 'Revoke the access of a stolen laptop': 'kubectl etcd access revoke anna@laptop' },
  exits: { done: 'revoked on all nodes', degraded: 'revoked, but an agent is not updated yet; the output names it' },
  run: async (given, { name }) => (await import('./run-revoke.ts')).runAccessRevoke({ ...given, name }),
});
