import { join, posix } from 'node:path';
import type { OperationOutcome } from '../../core/operation/journal.ts';
import type { StoredOperation } from '../../core/operation/messages.ts';
import { allSteps, type DataDirectories, type Step, type StepOfKind } from '../../core/operation/plan.ts';
import type { Workload } from '../../core/operation/workload.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { stagedCertificatesFolder, oldCertificatesFolder } from './steps/exchange-certificates.ts';
import { copiedCaKeyFiles } from './steps/fetch-authority.ts';
import { resolveFilesToEdit } from './steps/replace-addresses.ts';
import { operationDataPaths } from './steps/step.ts';

export interface RetainedDataPath {
  /** A host path or, inside the operation's own directory, the path as this process sees it. */
  readonly path: string;
  readonly what: string;
  /** Its original path. */
  readonly inPlaceOf?: string;
}

interface Here extends HostNode {
  /** The operation's own directory. */
  readonly folder: string;
}

/** Every path where an operation may have left files on this node, whether or not it exists. */
export async function retainedDataPathsOf(operation: StoredOperation, here: Here): Promise<RetainedDataPath[]> {
  const own = allSteps(operation.plan).filter(({ node }) => node === here.node);
  const places = (await Promise.all(own.map(({ does }) => placesOfStep(does, operation, here)))).flat();
  // Several steps may use the same directory.
  return places.filter(({ path }, at) => places.findIndex((other) => other.path === path) === at);
}

/** The operation's outcome on this node. */
export function outcomeOf({ journal }: Pick<StoredOperation, 'journal'>): OperationOutcome | undefined {
  const closed = journal.findLast(({ event }) => event === 'closed');
  return closed?.event === 'closed' ? closed.outcome : undefined;
}

async function placesOfStep(
  does: Step,
  operation: StoredOperation,
  { root, folder }: Here,
): Promise<RetainedDataPath[]> {
  const { plan, closed } = operation;
  switch (does.kind) {
    case 'safeguard':
      return [
        { path: join(folder, does.file), what: 'snapshot taken before' },
        { path: join(folder, `${does.file}.copy`), what: 'copy taken before' },
        { path: join(folder, `${does.file}.damaged`), what: 'damaged snapshot taken before' },
      ];
    case 'exchange':
    case 'set-aside':
      return dataOf(does.places, closed);
    case 'issue-certificates':
    case 'issue-kubeconfigs':
    case 'stage-authorities': {
      const what = closed ? 'new certificates and keys, never used' : 'new certificates and keys, not in place yet';
      const places = await certificatesOf(
        filesOf(does),
        (file) => ({ path: stagedCertificatesFolder(file, plan.id), what }),
        root,
      );
      // Skip directories whose certificates have been moved into place.
      const names = await Promise.all(places.map(({ path }) => root.namesIn(path)));
      return places.filter((_, at) => (names[at]?.length ?? 0) > 0);
    }
    case 'exchange-certificates':
    case 'exchange-files': {
      const what = 'old certificates and keys';
      return await certificatesOf(
        filesOf(does),
        (file) => ({ path: oldCertificatesFolder(file, plan.id), what }),
        root,
      );
    }
    case 'fetch-authority': {
      // After a completed operation the key isn't a leftover: this node is meant to have it, like every other node.
      if (closed && outcomeOf(operation) !== 'abandoned') return [];
      const keys = await copiedCaKeyFiles(does, { root, folder });
      return keys.map((path) => ({
        path,
        what: `private key${plan.kind === 'certs-renew' ? '' : " of etcd's CA"}, copied here`,
      }));
    }
    case 'replace-addresses':
      return (await resolveFilesToEdit(does, plan.id, root)).map(({ file, aside }) => ({
        path: aside,
        what: 'file with old addresses',
        inPlaceOf: file,
      }));
    case 'put-back-files':
      return does.files.map(({ aside }) => ({ path: aside, what: `edited configuration of ${does.component}` }));
    case 'stop':
      return does.workloads.flatMap(configurationOf);
    default:
      return [];
  }
}

function dataOf(places: DataDirectories, closed: boolean): RetainedDataPath[] {
  const { built, builtWal, kept, keptWal, undone, undoneWal } = operationDataPaths(places);
  const old = { inPlaceOf: posix.join(places.dataDir, 'member') };
  const data: RetainedDataPath[] = [
    { path: kept, what: 'old data', ...old },
    { path: undone, what: 'data that was rolled back' },
    // Left by an operation that is still open, or was abandoned.
    { path: built, what: closed ? 'new data, never used' : 'new data, not in place yet' },
  ];
  const log = (path: string | undefined, what: string, more = {}) =>
    path === undefined ? [] : [{ path, what, ...more }];
  const logs: RetainedDataPath[] = [
    // The old data is useless without its log, so both are kept or deleted together.
    ...log(keptWal, 'old write-ahead log', old),
    ...log(undoneWal, 'write-ahead log that was rolled back'),
    ...log(builtWal, closed ? 'new write-ahead log, never used' : 'new write-ahead log, not in place yet'),
  ];
  return [...data, ...logs].flatMap((place) => [place, ...unfinishedMoves(place)]);
}

/**
 * The temporary names that set-aside.ts and exchange.ts use while moving a directory. An operation may have been
 * abandoned at that point.
 */
function unfinishedMoves(place: RetainedDataPath): RetainedDataPath[] {
  const name = posix.basename(place.path);
  const ends = { old: 'moving', 'old-wal': 'moving', 'undone-wal': 'leaving', 'kubectl-etcd-new-wal': 'entering' };
  return Object.entries(ends).flatMap(([of, end]) => (of === name ? [{ ...place, path: `${place.path}.${end}` }] : []));
}

function configurationOf(workload: Workload): RetainedDataPath[] {
  if (workload.by === 'process') return [];
  const { configuration } = workload;
  const called = workload.by === 'systemd' ? workload.unit : workload.component;
  const configured =
    configuration === undefined
      ? []
      : [{ path: configuration.aside, what: `old configuration of ${called}`, inPlaceOf: configuration.file }];
  if (workload.by === 'systemd') return configured;
  const { aside, file, component } = workload;
  return [
    ...configured,
    { path: aside, what: `old manifest of ${component}`, inPlaceOf: file },
    { path: `${aside}.edited`, what: `manifest of ${component} that was added in the meantime` },
  ];
}

function filesOf(
  step: StepOfKind<
    'issue-certificates' | 'issue-kubeconfigs' | 'stage-authorities' | 'exchange-certificates' | 'exchange-files'
  >,
): string[] {
  if ('pairs' in step) return step.pairs.flatMap(({ certFile, keyFile }) => [certFile, keyFile]);
  const listed = 'files' in step ? step.files : 'kubeconfigs' in step ? step.kubeconfigs : step.authorities;
  return listed.map(({ file }) => file);
}

/** One entry per directory, since its files were exchanged together. Resolves symlinks, as the steps do. */
async function certificatesOf(
  files: readonly string[],
  placeOf: (file: string) => RetainedDataPath,
  root: HostFilesystem,
): Promise<RetainedDataPath[]> {
  const places = (await Promise.all(files.map((file) => root.canonical(file)))).map(placeOf);
  return [...new Map(places.map((place) => [place.path, place])).values()];
}
