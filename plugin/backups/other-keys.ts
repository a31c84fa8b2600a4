/** Warnings about backups that aren't encrypted to their store's key. Pure. */
import type { Message } from '../../core/base/errors/advice.ts';
import {
  chooseEncoding,
  hasSameRecipients,
  isEncrypted,
  type EncodingDefinitions,
} from '../../core/backups/encoding.ts';
import { advise } from '../../core/base/errors/failure.ts';
import { storesAt } from '../../core/backups/store/same-location.ts';

type Store = EncodingDefinitions['stores'][number];

/** Describes each schedule or other store that writes to the same location as `store` without using its key. */
export function describeOtherKeys(store: Store, { stores, schedules }: EncodingDefinitions): Message[] {
  const recipients = store.encryptTo ?? [];
  const describeIfKeyDiffers = (title: string, writerRecipients: readonly string[], command: Message) =>
    hasSameRecipients(writerRecipients, recipients)
      ? []
      : [
          advise`${title} ${writerRecipients.length === 0 ? 'does not encrypt' : `keeps its own key, ${writerRecipients.join(', ')}`}, unlike store ${store.name}. To change that: ${command} ${encryptionFlagsFor(recipients)}`,
        ];
  const aliasStores = storesAt(store, stores).filter(({ name }) => name !== store.name);
  const schedulesOf = ({ name }: Store) => schedules.filter((schedule) => schedule.store === name);
  return [
    ...aliasStores.flatMap((alias) => {
      const scheduleTitles = schedulesOf(alias).map(({ name }) => `schedule ${name}`);
      const title = `store ${alias.name} (the same place${scheduleTitles.length === 0 ? '' : `, used by ${scheduleTitles.join(', ')}`})`;
      const command = advise`$ kubectl etcd store add ${alias.name} ${alias.url} --overwrite`;
      return describeIfKeyDiffers(title, alias.encryptTo ?? [], command);
    }),
    ...[store, ...aliasStores]
      .flatMap(schedulesOf)
      .flatMap((schedule) =>
        describeIfKeyDiffers(
          `schedule ${schedule.name}`,
          chooseEncoding(schedule, store).encryptTo,
          advise`$ kubectl etcd schedule set ${schedule.name}`,
        ),
      ),
  ];
}

/**
 * Messages for a schedule that doesn't use its store's key.
 * @param isChosenNow true if the user has just set the schedule's key. We then suggest updating the store instead of
 * the schedule.
 */
export function differentKeyNotes(
  schedule: EncodingDefinitions['schedules'][number],
  store: Store,
  isChosenNow: boolean,
): Message[] {
  if (!isEncrypted({}, store)) return [];
  const messages = describeOtherKeys(store, { stores: [], schedules: [schedule] });
  if (!isChosenNow || messages.length === 0) return messages;
  const command = advise`$ kubectl etcd store add ${store.name} ${store.url} --overwrite`;
  return [
    advise`Other snapshots in store ${store.name} are still encrypted to the store's key. To change that too: ${command} ${encryptionFlagsFor(schedule.encryptTo ?? [])}`,
  ];
}

function encryptionFlagsFor(recipients: readonly string[]): string {
  return recipients.length === 0
    ? '--no-encryption'
    : recipients.map((recipient) => `--encrypt-to ${recipient}`).join(' ');
}
