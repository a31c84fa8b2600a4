import { statfs, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { DrillEvent, DrillReport } from '../../../core/backup/drill-messages.ts';
import { Failure } from '../../../core/failure.ts';
import { requireRoom, roomAt } from '../../../core/files/room.ts';
import { openFile } from '../../../core/files/source.ts';
import { readKeyContent } from '../../../core/snapshot/file/status.ts';
import { readSummary } from '../../../core/snapshot/file/summary.ts';
import { verifySnapshot } from '../../../core/snapshot/file/verify.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { buildData } from '../../etcd/tools/build-data.ts';
import { findEtcd } from '../../etcd/tools/find-etcd.ts';
import { findTool } from '../../etcd/tools/find-tool.ts';
import { endLoneMember, withLoneMember } from '../../etcd/tools/lone-member.ts';
import { reservedBytes } from '../../host/fs/disk.ts';
import { makeFolders } from '../../host/fs/durable.ts';
import type { HostNode } from '../../host/fs/root.ts';
import { checkMemory } from '../../inspect/needs/memory.ts';
import { compareSample, compareWithEtcd, requireSameContent } from './compare.ts';
import { writeDatabase, type Tell } from './write-database.ts';

export interface Drill {
  /** Its name in the store, or the file's that was sent. */
  readonly snapshot: string;
  readonly from: DrillReport['from'];
  /** The database as etcd gave it, unsealed. */
  readonly plain: AsyncIterable<Buffer>;
  /** Of the database; about right is enough. */
  readonly expectedBytes: number;
  readonly manifest: SnapshotManifest | undefined;
  /** Of the etcd that it is to run under: the manifest's, else that of this node. */
  readonly etcdVersion: string;
  readonly etcdFolder?: string | undefined;
  readonly place: DrillPlace;
  readonly signal: AbortSignal;
  readonly onEvent: (event: DrillEvent) => void;
}

export interface DrillPlace extends HostNode {
  readonly stateDirectory: string;
}

type Part = DrillReport['parts'][number]['part'];

const mostSampled = 100;
/** Never dialled: nobody listens there for it. */
const peerUrls = ['http://127.0.0.1:2380'];

/**
 * Restores a snapshot into a throw-away etcd and checks that everything is there: the only proof that a backup can be restored. Cleans up, and does
 * not touch the member beside it. @throws {Failure} what the parts throw.
 */
export async function runDrill(drill: Drill): Promise<DrillReport> {
  const { snapshot, from, manifest, etcdVersion: version, etcdFolder, place, signal, onEvent } = drill;
  const { root, stateDirectory, node } = place;
  const begunMs = performance.now();
  const time = new Date().toISOString();
  const parts: { part: Part; tookMs: number }[] = [];
  const begin = (part: Part): { readonly tell: Tell; readonly end: () => void } => {
    signal.throwIfAborted();
    const partBegunMs = performance.now();
    onEvent({ event: 'progress', part });
    return {
      tell: (doneBytes, totalBytes) => onEvent({ event: 'progress', part, doneBytes, totalBytes }),
      end: () => parts.push({ part, tookMs: Math.round(performance.now() - partBegunMs) }),
    };
  };
  const timed = async <Result>(part: Part, work: (tell: Tell) => Promise<Result>): Promise<Result> => {
    const { tell, end } = begin(part);
    const result = await work(tell);
    end();
    return result;
  };
  const folder = drillFolder(stateDirectory);
  const file = join(folder, 'snapshot.db');
  const data = join(folder, 'kubectl-etcd-drill');

  await sweepDrill(place);
  try {
    await makeFolders(folder);
    const tool = await findTool({ version, stateDirectory, root, etcdFolder });
    const program = await findEtcd({ version, stateDirectory, root, etcdFolder });
    await checkNeeds(drill.expectedBytes, place);
    await timed('fetch', (tell) => writeDatabase({ ...drill, file, tell }));
    const expected = await timed('verify', (tell) => verified({ file, manifest, node, signal, tell }));
    await timed('restore', (tell) =>
      buildData({
        tool,
        snapshot: file,
        into: data,
        name: 'drill',
        token: 'kubectl-etcd-drill',
        peerUrls,
        signal,
        initialCluster: `drill=${peerUrls.join(',')}`,
        skipHashCheck: expected.trailer === 'absent',
        onProgress: tell,
      }),
    );
    requireSameContent(expected, await contentOf(join(data, 'member/snap/db'), signal));
    const starting = begin('start');
    const found = await withLoneMember(
      {
        data: 'built',
        program,
        dataDir: data,
        walDir: undefined,
        name: 'drill',
        peerUrls,
        folder,
        signal,
        clientUrls: ['http://127.0.0.1:2379'],
        isPatient: true,
        next: `do not rely on this snapshot: save another; also check the disk and memory of ${node}`,
      },
      async (client) => {
        starting.end();
        const hash = await timed('compare', () => compareWithEtcd(client, expected));
        await using source = await openFile(file);
        const sampledObjects = await timed('sample', () =>
          compareSample(client, source, { most: mostSampled, signal }),
        );
        return { hash, sampledObjects };
      },
    );
    const { revision, liveKeys: keys } = expected;
    const tookMs = Math.round(performance.now() - begunMs);
    return { snapshot, from, time, etcdVersion: program.version, revision, keys, ...found, parts, tookMs };
  } finally {
    await sweepDrill(place);
  }
}

/** Ends and deletes whatever a drill has left here, also one whose agent was killed. */
export async function sweepDrill({ root, stateDirectory }: DrillPlace): Promise<void> {
  const folder = drillFolder(stateDirectory);
  await endLoneMember(join(folder, 'kubectl-etcd-drill'), root);
  await rm(folder, { recursive: true, force: true });
}

/** Short: the path of a socket has a limit of about a hundred letters. */
export function drillFolder(stateDirectory: string): string {
  return join(stateDirectory, 'drill');
}

/** Memory for a second etcd, and room for the snapshot and for the data that is built from it. */
async function checkNeeds(expectedBytes: number, { stateDirectory, root, node }: DrillPlace): Promise<void> {
  const [noMemory] = await checkMemory({ root, node });
  if (noMemory !== undefined) throw noMemory;
  const folder = drillFolder(stateDirectory);
  requireRoom(
    await roomAt(folder),
    { bytes: 2 * expectedBytes, inodes: 20, leaveFreeBytes: reservedBytes(await statfs(folder)) },
    (why) =>
      new Failure({
        reason: 'drill-no-room',
        what: `not enough space to test a restore on the file system of ${folder}`,
        node,
        why,
        next: 'run the drill on another node, or give this one more disk; kubectl etcd kept list shows old data',
      }),
  );
}

/** Every page, etcd's own checksum, and the manifest where there is one; and what the snapshot says of itself. */
async function verified(options: {
  readonly file: string;
  readonly manifest: SnapshotManifest | undefined;
  readonly node: string;
  readonly signal: AbortSignal;
  readonly tell: Tell;
}) {
  const { file, manifest, node, signal, tell } = options;
  await using source = await openFile(file);
  const verdict = await verifySnapshot({ source, manifest, signal, onProgress: tell });
  if (!verdict.sound)
    throw new Failure({
      reason: 'snapshot-damaged',
      what: 'the snapshot is damaged, and was not restored',
      node,
      why: verdict.problems[0]?.text,
      next: 'do not rely on it: kubectl etcd snapshot verify shows more, kubectl etcd snapshot save saves another',
    });
  const { revision, compactedRevision } = await readSummary(source);
  return { ...(await readKeyContent(source, signal)), revision, compactedRevision, trailer: verdict.trailer };
}

async function contentOf(file: string, signal: AbortSignal) {
  await using source = await openFile(file);
  return await readKeyContent(source, signal);
}
