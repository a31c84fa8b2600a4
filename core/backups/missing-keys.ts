/** Reports the old stores that get plain text although their owner hasn't chosen it. Pure. */
import type { BackupState } from './node-state.ts';

/** @param selectedSchedules limits the report to their stores. */
export function missingKeyProblems(
  states: readonly BackupState[],
  selectedSchedules: readonly { readonly store: string }[] | undefined,
) {
  const urls = new Map(
    states.flatMap(({ storesWithoutKey = [] }) => storesWithoutKey.map(({ name, url }) => [name, url])),
  );
  return [...urls]
    .filter(([name]) => selectedSchedules?.some(({ store }) => store === name) ?? true)
    .map(([name, url]) => {
      const overwrite = ['store', 'add', name, url, '--overwrite'];
      return {
        kind: 'backup-not-encrypted' as const,
        schedule: null,
        nodes: [],
        what: `store ${name} has no key, so its backups are not encrypted`,
        evidence: [`anyone who can read ${url} can read every Secret`],
        next: [
          { note: 'on a machine outside the cluster, create a key and keep it safe', run: 'age-keygen -o key.txt' },
          { note: 'encrypt new backups with its public key', args: [...overwrite, '--encrypt-to', 'age1...'] },
          { when: 'if you want plain text', args: [...overwrite, '--no-encryption'] },
        ],
      };
    });
}
