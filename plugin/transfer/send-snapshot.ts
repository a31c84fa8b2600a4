import type { SnapshotFacts } from '../../core/backup/examine.ts';
import type { Plan } from '../../core/operation/plan.ts';
import { encodeFileAsBlocks } from '../../core/protocol/file-blocks.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { sendFile } from '../operation/session.ts';
import type { Progress } from '../report/progress.ts';
import type { CheckedSnapshot } from './checked-snapshot.ts';

/** Uploads the snapshot to the first node. The others copy it from there. */
export async function sendSnapshot(options: {
  readonly connection: ClusterConnection;
  readonly plan: Plan;
  readonly node: string;
  readonly snapshot: SnapshotFacts;
  /** The local, unpacked file. */
  readonly path: string;
  readonly file: string;
  readonly onBytes: (done: number) => void;
  readonly signal: AbortSignal;
}): Promise<void> {
  const { connection, plan, node, snapshot, path, file, onBytes, signal } = options;
  const { sizeBytes, sha256 } = snapshot;
  const bytes = encodeFileAsBlocks({ path, sizeBytes, sha256, onBytes });
  await sendFile({ connection, plan, node, file, bytes, signal });
}

/** The body of a request that takes a snapshot: compressed blocks, or nothing if the node has fetched it. */
export async function* streamSnapshotUploadBody(
  { facts, onNode, localFile }: CheckedSnapshot,
  progress: Progress,
): AsyncGenerator<Buffer, void, undefined> {
  if (onNode !== undefined) return;
  const { sizeBytes, sha256 } = facts;
  yield* encodeFileAsBlocks({
    path: await localFile(),
    sizeBytes,
    sha256,
    onBytes: (done) => progress.bytes(done, sizeBytes),
  });
}
