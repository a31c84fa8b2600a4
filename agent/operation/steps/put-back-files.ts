import { mkdir } from 'node:fs/promises';
import { dirname } from 'node:path';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import { fileChangedFailure, readPreviousFileVersion, readHostFile } from '../../control-plane/working-versions.ts';
import { removeDurably, renameDurably, writeDurably } from '../../host/fs/durable.ts';
import { assertMemberDataPresent } from './move-data.ts';
import type { StepContext } from './step.ts';

type PutBackFiles = StepOfKind<'put-back-files'>;
type Context = Pick<StepContext, 'root' | 'stateDirectory' | 'run'>;

/** Replaces files with their earlier versions, and keeps what they held. Never overwrites an edit made after planning. */
export const revertFilesStep = {
  apply: async ({ component, files, reloadsUnits, startsEtcdOn }: PutBackFiles, context: Context): Promise<void> => {
    const { root, run } = context;
    await assertMemberDataPresent(startsEtcdOn, root);
    // Read and check everything first, so that a refusal leaves all files as they are.
    const pending = await Promise.all(
      files.map(async (file) => {
        const now = await readHostFile(file.path, root);
        if (now?.content.sha256 === file.before?.sha256) return [];
        if (now?.content.sha256 !== file.sha256) throw fileChangedFailure(file.path);
        return [
          { ...file, now, bytes: file.before && (await readPreviousFileVersion(component, file.before, context, now)) },
        ];
      }),
    );
    for (const { path, aside, before, now, bytes } of pending.flat()) {
      const here = await root.here(path);
      if (now !== undefined) await writeDurably(await root.here(aside), now.bytes, { like: here });
      await mkdir(dirname(here), { recursive: true, mode: 0o755 });
      if (before === undefined || bytes === undefined) await removeDurably(here);
      else await writeDurably(here, bytes, now === undefined ? { mode: before.mode, owner: before } : { like: here });
    }
    if (reloadsUnits) await run(['systemctl', 'daemon-reload']);
  },

  undo: async ({ files, reloadsUnits }: PutBackFiles, { root, run }: Context): Promise<void> => {
    for (const { path, aside, sha256, before } of files.toReversed()) {
      // The file was never replaced, is already back, or has been edited again.
      if ((await readHostFile(path, root))?.content.sha256 !== before?.sha256) continue;
      const [here, asideHere, kept] = await Promise.all([root.here(path), root.here(aside), readHostFile(aside, root)]);
      // The file was missing before, but by now this may be its only copy.
      if (sha256 === undefined) await renameDurably(here, asideHere);
      else if (kept !== undefined) await writeDurably(here, kept.bytes, { like: asideHere });
    }
    if (reloadsUnits) await run(['systemctl', 'daemon-reload']);
  },
};
