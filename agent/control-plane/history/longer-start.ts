import type { FileChange } from '../../../core/protocol/control-plane.ts';
import { withLongerStartupProbe } from '../../config-files/edit-probe.ts';
import { changedLines, redactedDiffLines } from '../changed-lines.ts';
import type { ComponentObservation, ControlPlaneContext } from '../observe.ts';
import { KnownGoodConfigStore, readHostFile } from '../working-versions.ts';

/**
 * The edit that lets a slow etcd finish its start. The new text is stored like a working version, so that a repair can
 * put it in place, and roll it back, in the same way.
 * @throws {Failure} if the manifest can't be edited.
 */
export async function proposeLongerStart(
  { name, source, restartLoop, failingProbes }: ComponentObservation,
  { root, stateDirectory }: Pick<ControlPlaneContext, 'root' | 'stateDirectory'>,
): Promise<FileChange | undefined> {
  if (restartLoop?.startsSlowly !== true || failingProbes !== undefined || source === undefined) return undefined;
  const now = await readHostFile(source, root);
  if (now === undefined) return undefined;
  const text = withLongerStartupProbe(now.bytes.toString(), source);
  const versions = new KnownGoodConfigStore(stateDirectory, name);
  const sha256 = await versions.keep(Buffer.from(text));
  return {
    path: source,
    now: { sha256: now.content.sha256, changedAt: new Date(now.changedMs).toISOString() },
    before: { ...now.content, sha256, keptAt: versions.pathOf(sha256) },
    lines: redactedDiffLines(changedLines(now.bytes.toString(), text)),
  };
}
