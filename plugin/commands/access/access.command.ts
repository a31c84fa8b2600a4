import { defineGroup, defineCommand } from '../../command-line/command.ts';
import { outputFlag, consentFlags, sshFlag } from '../../command-line/flags.ts';
import { saveFlags } from './flags.ts';

const list = defineCommand({
  name: 'list',
  summary: 'List all access files that were issued',
  details: 'Shows the owner of each file, who issued it, when it expires, and whether it was revoked.',
  flags: outputFlag('json, yaml or name'),
  examples: { 'See who can reach the agents': 'kubectl etcd access list' },
  anyRole: true,
  exits: { done: 'listed' },
  run: async (input) => (await import('./run-list.ts')).runAccessList(input),
});

const replaceCa = defineCommand({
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
  run: async (input) => (await import('../../deliver/enroll/run-replace-ca.ts')).runReplaceCa(input),
});

const revoke = defineCommand({
  name: 'revoke',
  summary: 'Revoke an access file on all nodes',
  details:
    "Revokes every access file of this owner, and everything issued with it, and closes their connections. A node that is down is updated when it returns. The stores' credentials in the file stay valid; the output names the stores.",
  arguments: { '<name>': 'Owner or serial number, as shown by "access list"' },
  flags: outputFlag('json or yaml'),
  examples: { 'Revoke the access of a stolen laptop': 'kubectl etcd access revoke anna@laptop' },
  exits: { done: 'revoked on all nodes', degraded: 'revoked, but an agent is not updated yet; the output names it' },
  run: async (input, { name }) =>
    (await import('../../deliver/enroll/run-revoke.ts')).runAccessRevoke({ ...input, name }),
});

const save = defineCommand({
  name: 'save',
  summary: 'Save a new access file',
  details:
    'The file has mode 0600. The plugin uses it automatically when the API server of its cluster does not answer. If you save it elsewhere, name it with --access.\n\nWith --overwrite, the file keeps its owner, role and validity period, unless you change them with flags.',
  arguments: { '[file]': 'File to write; default: ~/.kube/kubectl-etcd/CLUSTER.json' },
  flags: saveFlags,
  examples: {
    'Save an access file for yourself': 'kubectl etcd access save',
    'Save one for the people on call': 'kubectl etcd access save on-call.json --name on-call --life 90d',
    'Save one that can only take backups': 'kubectl etcd access save backup.json --name backup-job --role backup',
    'Renew a file that is still valid': 'kubectl etcd access save --overwrite',
  },
  exits: { done: 'saved', refused: 'refused, because the file exists or its role cannot be read; nothing was changed' },
  run: async (input, { file }) => (await import('./run-save.ts')).runAccessSave({ ...input, file }),
});

const show = defineCommand({
  name: 'show',
  summary: 'Show an access file and test it',
  details: 'Shows the owner, when the file expires, and which agents answer. Never shows the key.',
  arguments: { '[file]': 'Access file; default: the one used if the API server is down' },
  flags: outputFlag('json or yaml'),
  examples: { 'Check that you can connect without the API server': 'kubectl etcd access show' },
  anyRole: true,
  exits: { done: 'valid, and every agent answers', degraded: 'valid, but an agent does not answer' },
  run: async ({ flags, context }, { file }) => {
    const { runAccessShow } = await import('./run-show.ts');
    const { resolveAccessFile } = await import('../../connect/find-access.ts');
    const findAccessFile = () => resolveAccessFile(file ?? flags.access, flags, context);
    return await runAccessShow({ find: findAccessFile, flags, context });
  },
});

export const access = defineGroup({
  name: 'access',
  summary: 'Manage access to the agents while the API server is down',
  details:
    'An access file lets you connect to the agents without the API server. Anyone who has one is root on the control plane, unless it was saved with a more limited --role.',
  examples: { 'Get an access file before you need it': 'kubectl etcd access save' },
  commands: [save, show, list, revoke, replaceCa],
});
