import { uptime } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import type { BackupState, LastNotification } from '../../../core/backups/node-state.ts';
import { readSchedules, type ScheduleRecord } from '../../../core/backups/schedule.ts';
import { judgeBackups, type BackupVerdict, type BackupProblem } from '../../../core/backups/verdict.ts';
import { messageOf } from '../../../core/base/errors/failure.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import type { BackupService } from '../backup-service.ts';
import { clusterBackupStates } from '../state.ts';
import { accessNoticeFor, accessFileNotificationKey } from './access-files.ts';
import { sendNotification } from './send-notification.ts';

const checkIntervalMs = scaledDelayMs(30_000);
/** After a failed delivery, this node waits this long before trying again, and lets other nodes notify meanwhile. */
const retryDelayMs = 120_000;

/**
 * Sends a notification when a schedule's backups have a problem or an access file expires, and again when the problem
 * is resolved. Each notification is sent once, by the first reachable node in name order. During a network partition,
 * both sides may send it.
 */
export class Notifier {
  readonly #backups: BackupService;
  readonly #send: typeof sendNotification;
  readonly #uptimeSeconds: () => number;
  /**
   * The schedules that had webhooks when they last ran. Their webhooks are notified if the last schedule is removed or
   * suspended.
   */
  #watchedSchedules: readonly ScheduleRecord[] = [];

  /** @param send lets tests receive the messages. */
  constructor(backups: BackupService, send = sendNotification, uptimeSeconds = uptime) {
    this.#uptimeSeconds = uptimeSeconds;
    this.#backups = backups;
    this.#send = send;
  }

  /** Runs until `signal`. Never fails. */
  async run(signal: AbortSignal): Promise<void> {
    const { records, dependencies } = this.#backups;
    let wakeUp = Promise.withResolvers<undefined>();
    records.onRun(() => wakeUp.resolve(undefined));
    dependencies.installation.onChange(() => wakeUp.resolve(undefined));
    dependencies.etcd.damage?.onRecord(() => wakeUp.resolve(undefined));
    while (!signal.aborted) {
      wakeUp = Promise.withResolvers();
      await this.inspect(signal).catch((error: unknown) => {
        if (!signal.aborted) dependencies.log(`cannot check the state of the backups: ${messageOf(error)}`);
      });
      await Promise.race([wakeUp.promise, sleep(checkIntervalMs, undefined, { signal, ref: false })]).catch(
        () => undefined,
      );
    }
  }

  /** Checks the backups once, and sends a notification for each change. */
  async inspect(signal: AbortSignal): Promise<void> {
    const { installation } = this.#backups.dependencies;
    const activeSchedules = readSchedules(installation.register()).schedules.filter(({ paused }) => paused !== true);
    const notifyingSchedules = activeSchedules.filter(({ notify = [] }) => notify.length > 0);
    if (activeSchedules.length > 0) this.#watchedSchedules = notifyingSchedules;
    if (this.#watchedSchedules.length === 0) return;
    for (const schedule of notifyingSchedules) await notifyOfDamage(this.#backups, schedule);
    const states = await clusterBackupStates(this.#backups, signal);
    const verdict = judgeBackups(states, Date.now());
    // Report a problem again after a boot: a reverted machine may have forgotten that it reported the problem as solved.
    const isBeforeBoot = ({ at: sentAt = '' }: LastNotification) =>
      Date.parse(sentAt) < Date.now() - 1000 * this.#uptimeSeconds();
    for (const schedule of this.#watchedSchedules) {
      await this.#notify(schedule, states, {
        key: schedule.name,
        field: 'told',
        nextNotice: (lastSent) =>
          backupNoticeFor(schedule, verdict, lastSent) ??
          (isBeforeBoot(lastSent) ? backupNoticeFor(schedule, verdict, undefined) : undefined),
      });
    }
    for (const schedule of notifyingSchedules) {
      await this.#notify(schedule, states, {
        key: accessFileNotificationKey(schedule.name),
        field: 'toldOfAccess',
        nextNotice: (lastSent) => accessNoticeFor(installation.register(), lastSent, Date.now()),
      });
    }
    // Once no schedule is active, stop watching after this one attempt to notify. The agents don't share which
    // notifications they have sent for a removed schedule.
    if (activeSchedules.length === 0 && verdict.schedules.every(({ paused }) => paused)) this.#watchedSchedules = [];
  }

  async #notify(
    schedule: ScheduleRecord,
    states: readonly BackupState[],
    { key, field, nextNotice }: NotificationTopic,
  ): Promise<void> {
    const { node, sentNotifications, dependencies } = this.#backups;
    const { name, store, notify = [] } = schedule;
    const nowMs = Date.now();
    const notifications = states.flatMap((state) =>
      state.schedules.flatMap((schedule) =>
        schedule.schedule.name === name && schedule[field] !== undefined
          ? [{ node: state.node, ...schedule[field] }]
          : [],
      ),
    );
    const [newestNotification] = notifications.toSorted(
      (a, b) => (b.count ?? 0) - (a.count ?? 0) || ((a.at ?? '') < (b.at ?? '') ? 1 : -1),
    );
    const ownNotification = await sentNotifications.get(key);
    const { event, at: lastAt, count = 0, problems } = newestNotification ?? ownNotification ?? {};
    const lastSent = { event, at: lastAt, count, problems };
    // Save the newest notification locally, because the node that sent it may be down at the next check.
    if (lastAt !== undefined && lastAt !== ownNotification?.at) await sentNotifications.set(key, lastSent);
    const notice = nextNotice(lastSent);
    if (notice === undefined) return;
    const hasFailedRecently = (nodeName: string) =>
      notifications.some(
        (notification) =>
          notification.node === nodeName && Math.abs(nowMs - Date.parse(notification.failedAt ?? '')) < retryDelayMs,
      );
    const [sender] = states
      .map((state) => state.node)
      .filter((nodeName) => !hasFailedRecently(nodeName))
      .sort();
    if (sender !== node) return;
    const cluster = this.#backups.cluster().name;
    const sentAt = new Date(nowMs).toISOString();
    const message = {
      text: `${cluster}: ${notice.text}`,
      event: notice.event,
      cluster,
      schedule: name,
      store,
      at: sentAt,
      problems: notice.problems,
    };
    const { isDelivered, why } = await this.#send(notify, message, dependencies);
    await sentNotifications.set(key, {
      ...(isDelivered
        ? { event: notice.event, at: sentAt, count: count + 1, problems: [...notice.problems] }
        : { ...lastSent, failedAt: sentAt }),
      ...(why === '' ? {} : { why }),
    });
  }
}

/** A subject that one agent reports on behalf of all. */
interface NotificationTopic {
  /** The key of the topic's last message in `sentNotifications`. */
  readonly key: string;
  /** The field of the backup state in which the nodes share the topic's last message. */
  readonly field: 'told' | 'toldOfAccess';
  readonly nextNotice: (lastSent: LastNotification) => Notice | undefined;
}

interface Notice<Event = string> {
  readonly event: Event;
  /** The text that follows `CLUSTER: `. */
  readonly text: string;
  /** The kinds of problems that this notice reports. */
  readonly problems: readonly string[];
}

/** Problems that are symptoms of the same outage. After the first, only `backup-overdue` is reported separately. */
const outageKinds: ReadonlySet<string> = new Set([
  'backup-failed',
  'backup-chain-broken',
  'backup-store-unreadable',
  'backup-outdated',
  'backup-overdue',
]);

/**
 * Builds the notification for a schedule's webhooks. Undefined if the schedule's problems are unchanged since
 * `lastSent`, or may still resolve by themselves. Pure.
 */
export function backupNoticeFor(
  { name, store }: Pick<ScheduleRecord, 'name' | 'store'>,
  { problems: allProblems, schedules }: BackupVerdict,
  lastSent: LastNotification | undefined,
): Notice<'failed' | 'overdue' | 'working'> | undefined {
  const reportedKinds =
    lastSent?.problems ?? { failed: ['backup-failed'], overdue: ['backup-overdue'] }[lastSent?.event ?? ''] ?? [];
  const wasReported = ({ kind }: BackupProblem) =>
    reportedKinds.some((candidate) => topicOf(candidate) === topicOf(kind));
  const scheduleProblems = allProblems.filter(
    ({ schedule, kind }) =>
      (schedule ?? name) === name && kind !== 'backup-left-behind' && kind !== 'backup-not-encrypted',
  );
  const problems = scheduleProblems.filter((problem) => problem.isSettling !== true || wasReported(problem));
  // Don't report the lack of an active schedule on a suspected clone. We advise suspending a clone's schedules, and it
  // shares the original cluster's webhooks, so the message would be a false alarm.
  const mayBeClone = ['backup-other-writer', 'backup-set-back', 'backup-machine-changed'].some((kind) =>
    reportedKinds.includes(kind),
  );
  if (mayBeClone && scheduleProblems.some(({ kind }) => kind === 'no-backup-schedule')) return undefined;
  const kinds = problems.map(({ kind }) => kind);
  const isOverdue = kinds.includes('backup-overdue');
  const isUnchanged =
    problems.every(wasReported) &&
    reportedKinds.every((reportedKind) => kinds.some((kind) => topicOf(kind) === topicOf(reportedKind)));
  if (isUnchanged && (!isOverdue || reportedKinds.includes('backup-overdue'))) return undefined;
  const schedule = schedules.find((schedule) => schedule.name === name);
  const restorePoint = schedule?.restorable;
  const restorePointText = restorePoint
    ? `The latest restore point is ${restorePoint.time}.`
    : 'No backup is known to be restorable.';
  if (problems.length === 0) {
    return scheduleProblems.length > 0 || !restorePoint || schedule.paused
      ? undefined
      : {
          event: 'working',
          text: `backups of schedule ${name} to ${store} work again. ${restorePointText}`,
          problems: [],
        };
  }
  const text = problems.map(({ what, evidence: [why] }) => (why === undefined ? what : `${what}: ${why}`)).join('; ');
  return {
    event: isOverdue ? 'overdue' : 'failed',
    text:
      schedule === undefined
        ? `${text}: schedule ${name} was removed.`
        : `${text}. ${restorePointText} Next: kubectl etcd schedule status ${name}`,
    problems: kinds,
  };
}

function topicOf(kind: string): string {
  return outageKinds.has(kind) ? 'saving' : kind;
}

/**
 * Notifies a schedule's `--notify` targets once when this node's member is damaged, and once when it is repaired. The
 * schedule's own notifications wouldn't mention it: other members take over, so backups keep working.
 */
async function notifyOfDamage(backups: BackupService, { name, store, notify = [] }: ScheduleRecord): Promise<void> {
  const { node, sentNotifications, dependencies } = backups;
  const topic = `${name} damage`;
  const damage = await dependencies.etcd.damage?.current();
  const wasReported = (await sentNotifications.get(topic))?.event === 'damaged';
  const hasChanged =
    damage === undefined ? wasReported && (await dependencies.etcd.damage?.isSuspect()) === false : !wasReported;
  if (!hasChanged) return;
  const event = damage === undefined ? 'repaired' : 'damaged';
  const text =
    damage === undefined
      ? `the etcd database on ${node} is healthy again.`
      : `the etcd database on ${node} is damaged, and cannot be backed up: ${damage.why}. Next: kubectl etcd doctor`;
  const cluster = backups.cluster().name;
  const sentAt = new Date().toISOString();
  const message = { text: `${cluster}: ${text}`, event, cluster, schedule: name, store, at: sentAt, node };
  if ((await sendNotification(notify, message, dependencies)).isDelivered) {
    await sentNotifications.set(topic, { event, at: sentAt });
  }
}
