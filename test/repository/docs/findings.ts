/** The text of docs/reference/findings.md. The names come from doctor's own table, so none can be missing. */
import { join } from 'node:path';
import type { BackupProblemKind } from '../../../core/backups/verdict.ts';
import { claimOf, rulesByPart, type RuleName } from '../../../plugin/diagnosis/parts.ts';

export const findingsFile = join(import.meta.dirname, '../../../docs/reference/findings.md');

/** The thresholds, and the findings whose names don't say enough. */
const explanations: Partial<Record<RuleName, string>> = {
  'disk-nearly-full': "Less than 10% of etcd's disk is free.",
  'inodes-low': 'Less than 5% of its inodes are free.',
  'quota-nearly-full': 'A database has reached 80% of its quota.',
  'clocks-differ': "The nodes' clocks differ by more than a second.",
  'component-stalled': 'A new namespace or pod has waited for 20 seconds, and the queue is not moving.',
  'no-recent-snapshot': 'The agents know of no snapshot from the last 24 hours.',
  'data-volatile': "etcd's data is on a tmpfs or in /tmp, so a reboot erases it.",
  'data-detached': 'etcd runs on files that were moved, deleted or replaced, so a restart would lose data.',
  'quorum-unseen': "The members that answer have no quorum, but those that don't may have one.",
  'restart-trap': 'This version of etcd may fail to restart after a member is removed.',
  'upgrade-trap': 'etcd is too old for a safe upgrade to 3.6, which could bring back removed members.',
};

/** Alerts and notifications carry only these names, so each has a sentence. */
const backupFindings: Record<BackupProblemKind, string> = {
  'no-backup-schedule': 'There is no backup schedule, or all schedules are suspended.',
  'backup-overdue': 'A backup or an increment that was due is not in the store.',
  'backup-failed': 'A backup has failed, and no later backup has succeeded.',
  'backup-chain-broken': "The newest backup can't be restored, because one of its files is missing or damaged.",
  'backup-store-unreadable': 'No node can list the store, so it is unknown whether the backups are still there.',
  'backup-outdated':
    'No backup matches the cluster as it is now, for example after a restore or a change of encryption keys. Or the newest recovery bundle is incomplete.',
  'backup-holds-less': 'The newest backup has far less data than an earlier one.',
  'backup-other-writer':
    'The store has backups of an earlier installation, a copy of the cluster or another cluster, and you have not answered.',
  'backup-set-back':
    'The store has later backups than the agents remember, as after a machine is reverted to an image.',
  'backup-left-behind':
    'Backups that a rebuild or a new CA has left behind never expire. The current backups are not affected.',
  'backup-not-encrypted':
    'A store has no key, and nobody has chosen plain text for it. Its backups go on, [unencrypted](encryption.md#stores-without-a-key).',
  'backup-machine-changed':
    'An agent runs on another machine or address than before, as in a clone. The agents delete no backups until you answer.',
  'backup-disputed': 'The members had different data at a backup, and no majority shows which is right.',
  'backup-key-untested':
    'No key has opened an encrypted backup in the last 90 days, or since the key was set over a day ago.',
  'backup-of-other-cluster':
    'The schedules have stopped because etcd now holds a different cluster, for example after a new `kubeadm init`.',
  'backup-declaration-ignored':
    'The agents ignore the [settings from Git](../guides/gitops.md#changes), because the settings are invalid or a restore brought back old ones.',
  'work-held-back':
    'The agents keep skipping a scheduled defragmentation or an automatic renewal, or cannot save their history. The backups are not affected.',
  'backup-retention-failed': "Old backups can't be deleted, so the store keeps growing.",
  'backup-clock-wrong': "A node's clock is off by more than five minutes, so backups may run at the wrong times.",
  'drill-failed': "The last test restore of a schedule's backups has failed.",
};

const introduction = `# Findings
[\`doctor\`](doctor-checks.md) explains each problem that it finds, with the evidence and the fix. This page lists the
names that scripts see in the field \`rule\` of \`doctor -o json\`, for each part of the cluster.

| kind | what the finding claims |
|---|---|
| cause | A direct check has found this fault. |
| risk | A direct check has found a fault that breaks nothing yet. Its \`standing\` is \`cause\`. |
| symptom | Something fails. It counts as a cause only if an error or a check shows why. |
| observation | Something differs, or coincides. It has no steps, unless a check shows that it matters. |

<!-- Do not edit. Generated from test/repository/docs/findings.ts by: hack/node test/repository/docs/write-reference.ts -->
`;

export function findingsPage(): string {
  const parts = Object.entries(rulesByPart).flatMap(([part, rules]) => {
    const kinds = [...Map.groupBy(Object.keys(rules) as RuleName[], claimOf)].map(
      ([kind, names]) => `**${kind}:** \`${names.join('` `')}\``,
    );
    return kinds.length === 0 ? [] : `| ${part === 'kubelet' ? 'any component' : part} | ${kinds.join(' <br> ')} |\n`;
  });
  return [
    introduction,
    `## All findings\n| part | findings |\n|---|---|\n${parts.join('')}`,
    `Some of these need an explanation:\n\n${meanings(explanations)}`,
    `## Backups\n\`schedule status\` and the metric \`backup_problem\` report these risks too.\n\n${meanings(backupFindings)}`,
  ].join('\n');
}

function meanings(findings: Readonly<Record<string, string>>): string {
  const rows = Object.entries(findings).map(([name, meaning]) => `| \`${name}\` | ${meaning} |\n`);
  return `| finding | meaning |\n|---|---|\n${rows.join('')}`;
}
