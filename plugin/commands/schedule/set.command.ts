import { defineCommand } from '../../command-line/command.ts';
import { scheduleArgument, setCommandFlags } from './shared-flags.ts';

export const set = defineCommand({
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
  run: async (given, { name }) => (await import('./run-set.ts')).runSetAndTest({ ...given, name }),
});
