import type { NotifyDelivery } from '../../../core/backup/messages.ts';
import { redactedNotifyUrl } from '../../../core/backup/notify-url.ts';
import { messageOf } from '../../../core/failure.ts';
import type { BackupDependencies } from '../backups.ts';
import { postWebhook, type NotificationMessage } from './post-webhook.ts';
import { runNotifyProgram } from './run-notify-program.ts';

/**
 * Sends a message to all of a schedule's `--notify` targets, and logs each failure.
 * @returns `isTold`: whether any target accepted the message (a retry would send that target a duplicate). `why`: the
 * errors of the targets that failed, or an empty string.
 */
export async function sendNotification(
  urls: readonly string[],
  message: NotificationMessage,
  parts: Pick<BackupDependencies, 'hostRoot' | 'say'>,
): Promise<{ readonly isTold: boolean; readonly why: string }> {
  const deliveries = await deliverToEach(urls, message, parts);
  const why = deliveries.flatMap((each) => (each.why === undefined ? [] : `${each.to}: ${each.why}`)).join('; ');
  if (why !== '') parts.say(`cannot notify ${why}`);
  return { isTold: deliveries.some((each) => each.why === undefined), why };
}

/** Sends a message to each target. Never fails, and the results contain no secret URL. */
export function deliverToEach(
  urls: readonly string[],
  message: NotificationMessage,
  parts: Pick<BackupDependencies, 'hostRoot'>,
): Promise<NotifyDelivery[]> {
  return Promise.all(
    urls.map((url) =>
      (url.startsWith('exec:') ? runNotifyProgram(url, message, parts) : postWebhook(url, message)).then(
        () => ({ to: redactedNotifyUrl(url) }),
        (thrown: unknown) => ({ to: redactedNotifyUrl(url), why: messageOf(thrown) }),
      ),
    ),
  );
}
