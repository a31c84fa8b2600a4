import type { ScheduleAssessment } from '../../../core/backups/assess.ts';
import { ageHeaderOf, resolveAgeFileKey } from '../../../core/backups/seal/unseal.ts';
import { chainReadFailure } from '../../../core/backups/unpack/unreadable-link.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import { findTrustedBackup, type SnapshotOptions } from '../../snapshot-source/local-snapshot.ts';
import { reportKeyUse } from '../../stores/report-key-use.ts';

/**
 * Tries the keys of `--identity` on each schedule's newest backup, and tells the agents. Reads only the file's header,
 * and sends no key anywhere.
 * @throws {Failure} `seal-wrong-identity`; the errors of the store.
 */
export async function testKeyOfSchedules(
  schedules: readonly ScheduleAssessment[],
  options: SnapshotOptions,
): Promise<void> {
  const { context, open } = options.storeContext;
  const { terminal, signal } = context;
  const identities = await loadDecryptionKeys(options.flags.identity, context);
  for (const { name: schedule, store, restorable } of schedules) {
    if (restorable === null) {
      terminal.doubt(`the key was not tested on schedule ${schedule}, which has no backup`);
      continue;
    }
    const location = { storeLocation: { kind: 'name', name: store }, name: restorable.name } as const;
    await using backup = await findTrustedBackup(location, { ...options, identities });
    const header = 'manifest' in backup ? await ageHeaderOf(backup.store.read(backup.name, signal)) : undefined;
    if (header === undefined || !('manifest' in backup) || backup.manifest === undefined) {
      terminal.note(`${restorable.name} is not encrypted, so it needs no key.`);
      continue;
    }
    await resolveAgeFileKey(header, identities).catch((error: unknown) => {
      throw chainReadFailure(backup.name, error);
    });
    terminal.note(`The key opens ${backup.name}.`);
    await reportKeyUse(backup.manifest, await open(), signal);
  }
}
