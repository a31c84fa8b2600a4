import { advise } from '../../../core/failure.ts';
import type { SalvageContext } from '../../salvage/find-remains.ts';
import { salvageNode } from '../../salvage/salvage-node.ts';
import { requireExactSalvage, writeSalvagedSnapshot } from '../../salvage/write-salvaged.ts';
import { requireUnusedPath, type SaveResult } from './save.ts';

/** Saves a stopped member, including the writes that are only in its log. @throws {Failure} `salvage-inexact`. */
export async function saveSnapshotFromDataDir(
  { file, replace, node }: { readonly file: string; readonly replace: boolean; readonly node: string | undefined },
  parts: Omit<SalvageContext, 'held'>,
): Promise<Pick<SaveResult, 'file' | 'manifest'>> {
  const { progress, context } = parts;
  await requireUnusedPath(file, replace);
  await using held = new AsyncDisposableStack();
  const salvaged = await salvageNode({ node, donors: [], isOfMemberOnly: true }, { ...parts, held });
  requireExactSalvage(
    salvaged,
    advise`to save what there is: $ kubectl etcd salvage --node ${salvaged.name} --to ${file}`,
  );
  const { cluster } = await parts.open();
  const manifest = await writeSalvagedSnapshot(salvaged, { file, replace, cluster, progress, signal: context.signal });
  progress.end();
  context.terminal.note(`warning: ${salvaged.name} is stopped, so other members may have later writes`);
  return { file, manifest };
}
