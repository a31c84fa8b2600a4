import { defineGroup, defineCommand } from '../../command-line/command.ts';
import { multiValueFlag, outputFlag } from '../../command-line/flags.ts';
import { splitFiles } from '../../command-line/lists.ts';
import { scheduleArgument, setCommandFlags } from './shared-flags.ts';

const listCommand = defineCommand({
  name: 'list',
  summary: 'List schedules, with their times, stores and rules',
  flags: outputFlag('json, yaml or name'),
  examples: { 'List all schedules': 'kubectl etcd schedule list' },
  anyRole: true,
  exits: { done: 'listed' },
  run: async (input) => (await import('./run-list.ts')).runScheduleList(input),
});

const removeCommand = defineCommand({
  name: 'remove',
  summary: 'Remove a schedule, but keep its snapshots',
  arguments: scheduleArgument,
  flags: outputFlag('json or yaml'),
  examples: { 'Stop the nightly backups': 'kubectl etcd schedule remove nightly' },
  exits: { done: 'removed on all nodes', degraded: 'removed, but an agent is not updated yet; the output names it' },
  run: async (input, { name }) =>
    (await import('../../backups/schedule/run-remove.ts')).runScheduleRemove({ ...input, name }),
});

const runCommand = defineCommand({
  name: 'run',
  summary: 'Run a scheduled backup now',
  details:
    'Afterwards applies the retention rules, and names the backups that they delete.\n\nWith --accept, first answers a question from schedule status: whether earlier backups or a changed machine are yours, or whether a loss of data was intended. The new backup records the answer, and nothing is deleted.',
  arguments: scheduleArgument,
  flags: {
    '--accept <id>': multiValueFlag('Answer a question about the backups, with an ID from schedule status'),
    ...outputFlag('json, yaml or name'),
  },
  examples: {
    'Test a new schedule': 'kubectl etcd schedule run main',
    'Adopt the backups of an earlier installation': 'kubectl etcd schedule run main --accept ours-5f0c2e9a41d7b3866c1e',
  },
  exits: { done: 'saved and verified', refused: 'refused, for example because an ID matches no question' },
  run: async (input, { name }) =>
    (await import('../../backups/schedule/run-run.ts')).runScheduledBackupNow({
      ...input,
      name,
      accept: input.flags.accept,
    }),
});

const setCommand = defineCommand({
  name: 'set',
  summary: 'Create or change a schedule',
  details: `Changes only what you pass. A new schedule needs --every or --cron.

A snapshot stays as long as any of the --keep and --max rules keeps it. Without rules nothing is deleted, and the newest verified snapshot never is.`,
  arguments: scheduleArgument,
  flags: setCommandFlags,
  examples: {
    'Back up every two hours; keep the last three, and daily and weekly ones':
      'kubectl etcd schedule set main --every 2h --store offsite --keep-last 3 --keep-daily 7 --keep-weekly 4',
    'Notify a Slack channel when backups fail':
      'kubectl etcd schedule set main --notify slack-webhook.txt --test-notify',
    'Save what has changed every five minutes, and all of it every night':
      'kubectl etcd schedule set main --cron "0 3 * * *" --increments 5m',
    'Change only the time': 'kubectl etcd schedule set main --cron "0 4 * * *"',
    'Back up every night, keep 15 days, and test a restore every Sunday':
      'kubectl etcd schedule set nightly --cron "30 2 * * *" --time-zone Europe/Berlin --store nas --max-age 15d --drill "0 5 * * 0"',
  },
  exits: {
    done: 'set on all nodes',
    degraded: 'set, but an agent is not updated yet, or a test message failed; the output names the node',
    refused: 'refused; nothing was changed',
  },
  run: async (input, { name }) => (await import('./run-set.ts')).runSetAndTest({ ...input, name }),
});

const statusCommand = defineCommand({
  name: 'status',
  summary: 'Show whether the backups can be restored, and what failed',
  details:
    'Shows the last and the next backup of each schedule, the last error, the last drill, and when a key last opened a backup. Test your key with --identity at least every 90 days; that reads only the start of the newest backup.',
  arguments: { '[name]': 'Only this schedule; default: all' },
  flags: {
    '--identity <file>': multiValueFlag('Test this age key on the newest backup; it stays on this machine', splitFiles),
    ...outputFlag('json or yaml'),
  },
  examples: {
    'Check the backups': 'kubectl etcd schedule status',
    'Check that your key opens them': 'kubectl etcd schedule status --identity key.txt',
    'Check them from a monitoring system': 'kubectl etcd schedule status -o json',
  },
  anyRole: true,
  exits: {
    done: 'a recent backup can be restored, or the first one is not due yet',
    degraded: 'the backups have a problem, their key is untested, no schedule takes any, or an agent does not answer',
  },
  run: async (input, { name }) => (await import('./run-status.ts')).runScheduleStatus({ ...input, name }),
});

export const schedule = defineGroup({
  name: 'schedule',
  summary: 'Back up automatically',
  details:
    'The agents make the backups themselves, and delete old ones. Schedules are on the disks of all nodes, so they survive a restore.',
  examples: {
    'Back up every two hours':
      'kubectl etcd schedule set main --cron "0 */2 * * *" --store offsite --keep-last 3 --keep-daily 7',
  },
  commands: [setCommand, listCommand, runCommand, statusCommand, removeCommand],
});
