import { defineCommand, type CommandHandlerInput } from '../../command-line/command.ts';
import {
  encryptToFlag,
  multiValueFlag,
  noEncryptionFlag,
  outputFlag,
  retentionFlags,
} from '../../command-line/flags.ts';
import { splitUrlsOrFiles } from '../../command-line/lists.ts';
import type { SetCommandFlags } from './run-set.ts';
import { scheduleArgument } from './shared-flags.ts';

export const set = defineCommand({
  name: 'set',
  summary: 'Create or change a schedule',
  details: `Changes only what you pass. A new schedule needs --every or --cron.

A snapshot stays as long as any of the --keep and --max rules keeps it. Without rules nothing is deleted, and the newest verified snapshot never is.`,
  arguments: scheduleArgument,
  flags: {
    ...retentionFlags,
    '--every <time>': 'How often to back up: 30m, 2h, 1d',
    '--cron <expression>': 'When to back up: minute, hour, day, month, weekday, as in crontab',
    '--increments <time>': 'Also save the changes between full backups, this often: 10s to 5m',
    '--no-increments': 'Take only full backups',
    '--store <name>': 'Store to back up to; default: the only one',
    '--time-zone <zone>': 'Time zone of the expressions, such as Europe/Berlin; default: UTC',
    ...encryptToFlag("Encrypt to this age recipient; default: the store's"),
    ...noEncryptionFlag('Stop encrypting'),
    '--compress <method>': "Compression: zstd, gzip or none; default: the store's",
    '--with-pki':
      "Also save the control plane's PKI and configuration, to rebuild the cluster on new machines; default for a new schedule that encrypts",
    '--no-with-pki': 'Do not save the PKI and configuration',
    '--keep-all': 'Remove all earlier rules',
    '--drill <expression>': 'When to test that the newest snapshot restores, as in crontab',
    '--no-drill': 'Stop these tests',
    '--defrag <share>': 'After each backup, defragment members whose database has this much free space: 50%',
    '--no-defrag': 'Stop defragmenting',
    '--notify <webhook>': multiValueFlag(
      'Notify this webhook when backups fail, are overdue, or recover: its URL, or a file on this machine that holds it; or exec://PROGRAM on the nodes',
      splitUrlsOrFiles,
    ),
    '--no-notify': 'Turn off notifications',
    '--test-notify': 'Send a test message from every node to the webhooks and programs of --notify',
    '--jitter <time>': 'Delay each backup by a random time up to this; default: 1m',
    '--timeout <time>': 'How long a backup may take; default: 1h',
    '--suspend': 'Pause the schedule',
    '--no-suspend': 'Continue a paused schedule',
    ...outputFlag('json or yaml'),
  },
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
  run: async (given: CommandHandlerInput<SetCommandFlags>, name: string) =>
    (await import('./run-set.ts')).runSetAndTest({ ...given, name }),
});
