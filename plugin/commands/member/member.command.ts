import { once } from '../../../core/base/async/once.ts';
import { advise, wrongUsage, type ExitCode } from '../../../core/base/errors/failure.ts';
import { defineGroup, defineCommand, runRepair } from '../../command-line/command.ts';
import { operationExitCodes } from '../../command-line/exits.ts';
import {
  lostDiskFlag,
  outputFlag,
  deadNodesFlag,
  consentFlags,
  dryRunFlag,
  multiValueFlag,
  writeOutFlag,
} from '../../command-line/flags.ts';
import type { CommandInput } from '../../connect/context.ts';
import { hasEndpointFlag, hasEndpointHint } from '../../connect/endpoints/selection.ts';
import type { RepairFlags } from '../../operation/run-repair.ts';
import type { MemberChange } from '../../repairs/member/change-without-node.ts';

/** For commands that add, repair or remove members. */
const memberFlags = {
  ...consentFlags,
  '--wiped <node>': multiValueFlag('Ignore this other node, which lost its data and started a cluster of its own'),
  '--drop-cluster <id>': multiValueFlag(
    'Discard the etcd cluster with this ID, so that its nodes can join a smaller one',
  ),
  '--allow-data-loss': "Set the node's data aside even if it has writes that the cluster lacks",
  ...dryRunFlag,
  ...outputFlag('json or yaml'),
} as const;

/** For a new member whose node has no etcd manifest. */
const memberUrlFlags = {
  '--peer-url <url>': "URL for the other members; default: like theirs, with the node's address",
  '--client-url <url>': "URL for clients; default: like those of the others, with the node's address",
} as const;

/**
 * Returns the machines to connect through. For `add` and `replace`, --ssh names these only if it is a comma-separated
 * list. A single machine in --ssh is instead the new machine to set up.
 */
function machinesToConnectThrough({ ssh = '' }: { readonly ssh?: string | undefined }): string[] {
  return ssh.includes(',') ? ssh.split(',').flatMap((destination) => destination.trim() || []) : [];
}

const nodeOnlyFlags = ['--ssh', '--wiped', '--drop-cluster', '--allow-data-loss', '--lost-disk', '--client-url'];

/** Makes the change over etcd's API if the command connects to etcd itself, and otherwise calls `throughAgents`. */
async function runChange<Flags extends RepairFlags>(
  change: MemberChange,
  commandInput: CommandInput<Flags>,
  throughAgents: (input: CommandInput<Flags>) => Promise<ExitCode>,
): Promise<ExitCode> {
  const { flags, context } = commandInput;
  if (!hasEndpointFlag(flags) && !hasEndpointHint(flags, context.environment)) return await throughAgents(commandInput);
  const input = { ...commandInput, open: once(commandInput.open) };
  if ((await input.open()).endpoints === undefined) return await throughAgents(input);
  return await runRepair((await import('../../repairs/member/propose-change.ts')).proposeChange, change, input);
}

const add = defineCommand({
  name: 'add',
  summary: 'Add a member on a control-plane node that has none',
  details:
    "The node needs an agent. If it lacks etcd's manifest or certificates, they are created; if it lacks etcd's certificate authority, that is copied from a healthy node. Its private key comes along only on a kubeadm control plane, or if all other machines have it.\n\nThe new member copies the data of the others before it votes. Then the manifests of the other members are updated, one node at a time.\n\nWith --endpoints, only adds the member to the list, at --peer-urls, and prints the settings that you start it with.",
  arguments: { '<node>': "Node to add the member on; with --endpoints, the member's name" },
  connect: 'operation',
  flags: {
    ...memberFlags,
    ...lostDiskFlag,
    ...memberUrlFlags,
    '--peer-urls <urls>': "With --endpoints: the member's URLs for the other members, separated by commas",
    '--learner': 'With --endpoints: the member does not vote until you promote it',
    '--ssh <machine>':
      "Set up an empty machine first: it gets an agent and, under systemd, a healthy node's programs, unit and configuration. A list of machines only says how to reach the nodes",
  },
  logins: machinesToConnectThrough,
  examples: {
    'Show the plan without changing anything': 'kubectl etcd member add cp3 --dry-run',
    'Grow from one member to three': 'kubectl etcd member add cp2; kubectl etcd member add cp3',
    'Add an empty machine to an external etcd': 'kubectl etcd member add etcd4 --ssh root@etcd4',
    'Use a separate network between members': 'kubectl etcd member add cp3 --peer-url https://192.168.7.13:2380',
  },
  withoutNode: { except: nodeOnlyFlags },
  exits: { done: 'the new member votes; with --endpoints, it is listed', ...operationExitCodes },
  run: (commandInput, { node }) => {
    const { peerUrl, peerUrls, learner: isLearner = false } = commandInput.flags;
    const change = { does: 'add', name: node, peerUrls: (peerUrls ?? peerUrl)?.split(',') ?? [], isLearner } as const;
    return runChange(change, commandInput, async (input) => {
      if (peerUrls !== undefined || isLearner) {
        throw wrongUsage(
          '--peer-urls and --learner work only with --endpoints',
          advise`the agents start and promote the member themselves: $ kubectl etcd member add NODE --peer-url URL`,
        );
      }
      const { proposeAdd } = await import('../../repairs/member/join.ts');
      return await runRepair(proposeAdd, { ...input.flags, node }, input);
    });
  },
});

const fence = defineCommand({
  name: 'fence',
  summary: 'Stop members that were left out, but are back',
  details:
    'For machines that missed a restore or a recovery, and have no agent, or one that has not heard of its fence. Installs the agent if needed, and hands it the fence. The agent keeps etcd and the control plane stopped there and leaves the data in place. Then saves a snapshot of that data on this machine (see "kept list"), and says what was written there.',
  connect: 'operation',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: {
    'cp2 and cp3 are back after a recovery from cp1': 'kubectl etcd member fence --ssh root@cp1,root@cp2,root@cp3',
  },
  exits: {
    done: 'they are stopped, or none is back',
    degraded: 'some are stopped, but one was not reached, or its data could not be read',
    refused: 'refused; nothing was changed',
  },
  run: async (input) => runRepair((await import('../../repairs/member/fence.ts')).proposeFence, {}, input),
});

const list = defineCommand({
  name: 'list',
  summary: 'List the members and their nodes',
  connect: 'prefer-direct',
  flags: { ...outputFlag('wide, json, yaml or name'), ...writeOutFlag },
  examples: { 'List all members': 'kubectl etcd member list', 'Add their URLs': 'kubectl etcd member list -o wide' },
  anyRole: true,
  withoutNode: true,
  exits: { done: 'listed' },
  run: async (input) => (await import('./run-list.ts')).runMemberList(input),
});

const moveLeader = defineCommand({
  name: 'move-leader',
  summary: 'Make the member on a node the leader',
  details: 'This is safe: reads and writes pause for a few milliseconds.',
  arguments: { '<node>': "Node of the new leader; with --endpoints, the member's name or ID" },
  connect: 'prefer-direct',
  examples: { 'Move the leader away before maintenance on cp1': 'kubectl etcd member move-leader cp2' },
  exits: { done: 'the member leads', refused: 'refused; nothing was changed' },
  withoutNode: true,
  run: (commandInput, { node }) =>
    runChange({ does: 'move-leader', member: node }, commandInput, async (input) => {
      const { proposeMoveLeader } = await import('../../repairs/member/change-role.ts');
      return await runRepair(proposeMoveLeader, { node }, input);
    }),
});

const promote = defineCommand({
  name: 'promote',
  summary: 'Promote a learner to a voting member',
  details: 'Finishes an interrupted attempt to join. The learner must be in sync.',
  arguments: { '<node>': 'Node of the learner; with --endpoints, its name or ID' },
  connect: 'prefer-direct',
  examples: { 'Promote the learner on cp3': 'kubectl etcd member promote cp3' },
  exits: { done: 'the member votes', refused: 'refused; nothing was changed' },
  withoutNode: true,
  run: (commandInput, { node }) =>
    runChange({ does: 'promote', member: node }, commandInput, async (input) => {
      const { proposePromote } = await import('../../repairs/member/change-role.ts');
      return await runRepair(proposePromote, { node }, input);
    }),
});

const rejoin = defineCommand({
  name: 'rejoin',
  summary: 'Repair the member on a node with the data of the others',
  details: `For a node whose data is lost, damaged or stale, or that a restore left out. Moves the old data aside, and replaces the member with a new one that copies the data of the others before it votes.

Only this node stops. Refuses if the others would have no quorum.`,
  arguments: { '<node>': 'Node whose member to repair' },
  connect: 'operation',
  flags: { ...memberFlags, ...lostDiskFlag },
  examples: {
    'Show the plan without changing anything': 'kubectl etcd member rejoin cp3 --dry-run',
    'Repair the member on cp3': 'kubectl etcd member rejoin cp3',
    'Run it in a script': 'kubectl etcd member rejoin cp3 --yes --cluster-name prod-eu1',
  },
  exits: { done: 'the new member votes', ...operationExitCodes },
  run: async (input, { node }) => {
    const { proposeRejoin } = await import('../../repairs/member/join.ts');
    // Here --ssh only says how to connect. It doesn't name a new machine, as it does for `add` and `replace`.
    return await runRepair(proposeRejoin, { ...input.flags, ssh: undefined, node }, input);
  },
});

const remove = defineCommand({
  name: 'remove',
  summary: 'Remove a member for good',
  details:
    'If its node answers, also stops etcd there and moves the data aside. The control plane there stops too, unless its API server lists other members. If the node does not answer, make sure that it stays off. Refuses if the other members would have no quorum.',
  arguments: { '<node|id>': { text: 'Node, or ID of a member as shown by "member list"', field: 'member' } },
  connect: 'operation',
  flags: memberFlags,
  examples: {
    'Remove a machine that is gone for good': 'kubectl etcd member remove cp3',
    'Remove a member left by a failed join': 'kubectl etcd member remove 3f1c09e2a4b7d855',
  },
  exits: { done: 'removed', ...operationExitCodes },
  withoutNode: { except: nodeOnlyFlags },
  run: (commandInput, { member }) =>
    runChange({ does: 'remove', member }, commandInput, async (input) => {
      const { proposeRemove } = await import('../../repairs/member/remove.ts');
      return await runRepair(proposeRemove, { ...input.flags, member }, input);
    }),
});

const replace = defineCommand({
  name: 'replace',
  summary: 'Replace a member with one on a new machine',
  details: `The new machine has the name and address of the old one, or is another node (--with). It needs an agent, or --ssh. A reinstalled kubeadm node is joined with kubeadm; without --ssh, the steps are printed. Whatever another machine lacks is created or copied, as with "member add".

A healthy member stays until the new one votes. Refuses if the others would have no quorum.`,
  arguments: { '<node>': 'Node whose member to replace' },
  connect: 'operation',
  flags: {
    ...memberFlags,
    ...lostDiskFlag,
    ...memberUrlFlags,
    '--with <newnode>': 'Node that takes its place; default: a new machine with the same name',
    '--ssh <machine>':
      "The reinstalled machine, which gets an agent first and, under systemd, a healthy node's programs, unit and configuration. A list of machines only says how to reach the nodes",
    ...deadNodesFlag('Confirm that these nodes are powered off for good'),
  },
  logins: machinesToConnectThrough,
  examples: {
    'Use a new machine with the same name': 'kubectl etcd member replace cp3',
    'cp3 was reinstalled': 'kubectl etcd member replace cp3 --ssh root@cp3',
    'The same, in a cluster without agents': 'kubectl etcd member replace cp3 --ssh root@cp1,root@cp2,root@cp3',
    'Use another machine': 'kubectl etcd member replace cp3 --with cp4',
    'Use another machine; cp3 is gone for good': 'kubectl etcd member replace cp3 --with cp4 --dead cp3',
  },
  exits: { done: 'the new member votes', ...operationExitCodes },
  run: async (input, { node }) => {
    const { proposeReplace } = await import('../../repairs/member/join.ts');
    return await runRepair(proposeReplace, { ...input.flags, node }, input);
  },
});

const start = defineCommand({
  name: 'start',
  summary: 'Start a member that is down but has its data',
  details:
    "Checks the member's files, stops etcd if it hangs, fixes the ownership of files in the data directory, and starts etcd. An API server that uses only this member is restarted too. Needs no quorum.",
  arguments: { '<node>': 'Node whose member to start' },
  connect: 'operation',
  flags: { ...consentFlags, ...dryRunFlag, ...outputFlag('json or yaml') },
  examples: { 'Start the member on cp3': 'kubectl etcd member start cp3' },
  exits: { done: 'etcd runs', ...operationExitCodes },
  run: async (input, { node }) => {
    const { proposeStart } = await import('../../repairs/member/start.ts');
    return await runRepair(proposeStart, { node }, input);
  },
});

const update = defineCommand({
  name: 'update',
  summary: "Change a member's peer URLs in the member list",
  details: 'Works only with --endpoints, and changes no file. To move a node to another address, use "readdress".',
  arguments: { '<name|id>': { text: 'Name or ID of a member, as shown by "member list"', field: 'member' } },
  flags: {
    '--peer-urls <urls>': "The member's new URLs for the other members, separated by commas",
    ...consentFlags,
    ...dryRunFlag,
    ...outputFlag('json or yaml'),
  },
  examples: {
    'Move etcd3 to another address':
      'kubectl etcd member update etcd3 --peer-urls http://10.0.0.23:2380 --endpoints 10.0.0.11:2379',
  },
  withoutNode: true,
  exits: { done: 'changed', refused: 'refused; nothing was changed' },
  run: (input, { member }) =>
    runChange({ does: 'update', member, peerUrls: input.flags.peerUrls?.split(',') ?? [] }, input, () => {
      throw wrongUsage(
        'member update works only with --endpoints',
        advise`after a node's address has changed: $ kubectl etcd readdress`,
      );
    }),
});

export const member = defineGroup({
  name: 'member',
  summary: 'Repair, add, replace or remove single members',
  details:
    'While a majority of the members is healthy, a broken one gets its data back from the others, without a snapshot and without an outage.',
  examples: { 'Repair the member on cp3': 'kubectl etcd member rejoin cp3' },
  commands: [list, start, rejoin, add, replace, remove, fence, moveLeader, promote, update],
});
