import { setTimeout as sleep } from 'node:timers/promises';
import { readSchedules } from '../../../core/backup/schedule.ts';
import { messageOf } from '../../../core/failure.ts';
import { describeRunning, type WatchedMember } from '../../../core/protocol/former-members.ts';
import { dataRegressionReply } from '../../../core/protocol/messages.ts';
import { agentApiPath } from '../../../core/protocol/paths.ts';
import { scaledDelayMs } from '../../../core/time-scale.ts';
import type { FormerMemberWatcher } from '../../inspect/former-members.ts';
import type { BackupService } from '../backups.ts';
import { sendNotification } from './send-notification.ts';

const intervalMs = scaledDelayMs(15_000);

/**
 * Tells each schedule's `--notify` targets once when a former member runs, and once when none answers any more. Runs
 * until `signal`, and never fails.
 */
export async function notifyOfFormerMembers(
  backups: BackupService,
  watcher: Pick<FormerMemberWatcher, 'running'>,
  signal: AbortSignal,
): Promise<void> {
  let previous: typeof watcher.running;
  while (!signal.aborted) {
    const { running } = watcher;
    // Wait for two results that agree. By then, a fence has had time to act, and the other agents have checked too.
    if (running !== undefined && running.length === previous?.length) {
      await tell(backups, running, signal).catch((thrown: unknown) => {
        if (!signal.aborted) backups.parts.say(`cannot notify about former members: ${messageOf(thrown)}`);
      });
    }
    previous = running;
    await sleep(intervalMs, undefined, { signal, ref: false }).catch(() => undefined);
  }
}

async function tell(backups: BackupService, running: readonly WatchedMember[], signal: AbortSignal): Promise<void> {
  const { told, parts } = backups;
  const register = parts.installation.register();
  if (register.formerMembers === undefined) return;
  const [event, text] =
    running.length > 0
      ? ['former-member-running', `${describeRunning(running)}. Next: kubectl etcd doctor`]
      : ['former-member-stopped', 'no former member answers any more.'];
  for (const { name, store, notify = [] } of readSchedules(register).schedules) {
    const topic = `${name} former members`;
    if (notify.length === 0 || event === ((await told.get(topic))?.event ?? 'former-member-stopped')) continue;
    if (running.length > 0 && !(await isFirstWitness(backups, signal))) return;
    const cluster = backups.cluster().name;
    const at = new Date().toISOString();
    const nodes = running.map(({ node }) => node);
    const message = { text: `${cluster}: ${text}`, event, cluster, schedule: name, store, at, nodes };
    if ((await sendNotification(notify, message, parts)).isTold) await told.set(topic, { event, at });
  }
}

/** Of the agents that see a former member, the first by name sends the message. */
async function isFirstWitness({ node, parts }: BackupService, signal: AbortSignal): Promise<boolean> {
  const request = { method: 'GET', path: agentApiPath.setBack } as const;
  const others = await parts.installation.askOthers(request, dataRegressionReply, signal);
  return !others.some((other) => other.node < node && other.reply.formerMembers !== undefined);
}
