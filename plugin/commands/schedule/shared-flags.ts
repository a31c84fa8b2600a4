import {
  encryptToFlag,
  multiValueFlag,
  noEncryptionFlag,
  outputFlag,
  retentionFlags,
  type CommandFlags,
} from '../../command-line/flags.ts';
import { splitUrlsOrFiles } from '../../command-line/lists.ts';

export const scheduleArgument = { '<name>': 'Name of the schedule' } as const;

export const setCommandFlags = {
  ...retentionFlags,
  '--every <time>': 'How often to back up: 30m, 2h, 1d',
  '--cron <expression>': 'When to back up: minute, hour, day, month, weekday, as in crontab',
  '--increments <time>': 'Also save the changes between full backups, this often: 10s to 5m',
  '--no-increments': 'Take only full backups',
  '--store <name>': 'Store to back up to; default: the only one',
  '--time-zone <zone>': 'Time zone of the expressions, such as Europe/Berlin; default: UTC',
  ...encryptToFlag("Encrypt to this age recipient; default: the store's key, or the cluster's"),
  ...noEncryptionFlag('Do not encrypt backups, although they contain every Secret'),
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
} as const;
export type SetCommandFlags = CommandFlags<typeof setCommandFlags>;
