import { join, posix } from 'node:path';
import type { OperationOutcome } from '../../core/cluster/operation/journal.ts';
import type { StoredOperation } from '../../core/cluster/operation/messages.ts';
import { allSteps, type DataDirectories, type Step, type StepOfKind } from '../../core/cluster/operation/plan.ts';
import type { Workload } from '../../core/cluster/operation/workload.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { stagedCertificatesFolder, oldCertificatesFolder } from './steps/exchange-certificates.ts';
import { copiedCaKeyFiles } from './steps/fetch-authority.ts';
import { resolveFilesToEdit } from './steps/replace-addresses.ts';
import { operationDataPaths } from './steps/step.ts';

export interface RetainedDataPath {
  /** The path on the host. For files in the operation's own directory, the path as this process sees it. */
  readonly path: string;
  readonly what: string;
  /** Where the file or directory was before it was moved aside. */
  readonly inPlaceOf?: string;
}

interface OperationHost extends HostNode {
  /** The operation's own directory. */
  readonly folder: string;
}

/** Every path where an operation may have left files on this node, whether or not it exists. */
export async function retainedDataPathsOf(
  operation: StoredOperation,
  host: OperationHost,
): Promise<RetainedDataPath[]> {
  const ownSteps = allSteps(operation.plan).filter(({ node }) => node === host.node);
  const paths = (await Promise.all(ownSteps.map(({ does }) => pathsOfStep(does, operation, host)))).flat();
  // Several steps may use the same directory.
  return paths.filter(({ path }, index) => paths.findIndex((other) => other.path === path) === index);
}

/** The operation's outcome on this node. */
export function outcomeOf({ journal }: Pick<StoredOperation, 'journal'>): OperationOutcome | undefined {
  const closeRecord = journal.findLast(({ event }) => event === 'closed');
  return closeRecord?.event === 'closed' ? closeRecord.outcome : undefined;
}

async function pathsOfStep(
  step: Step,
  operation: StoredOperation,
  { root, folder }: OperationHost,
): Promise<RetainedDataPath[]> {
  const { plan, closed } = operation;
  switch (step.kind) {
    case 'safeguard':
      return [
        { path: join(folder, step.file), what: 'snapshot taken before' },
        { path: join(folder, `${step.file}.copy`), what: 'copy taken before' },
        { path: join(folder, `${step.file}.damaged`), what: 'damaged snapshot taken before' },
      ];
    case 'exchange':
    case 'set-aside':
      return retainedDataDirs(step.places, closed);
    case 'issue-certificates':
    case 'issue-kubeconfigs':
    case 'stage-authorities': {
      const what = closed ? 'new certificates and keys, never used' : 'new certificates and keys, not in place yet';
      const paths = await retainedCertificateDirs(
        certificateFilesOf(step),
        (file) => ({ path: stagedCertificatesFolder(file, plan.id), what }),
        root,
      );
      // Skip directories whose certificates have been moved into place.
      const directoryListings = await Promise.all(paths.map(({ path }) => root.namesIn(path)));
      return paths.filter((_, index) => (directoryListings[index]?.length ?? 0) > 0);
    }
    case 'exchange-certificates':
    case 'exchange-files': {
      const what = 'old certificates and keys';
      return await retainedCertificateDirs(
        certificateFilesOf(step),
        (file) => ({ path: oldCertificatesFolder(file, plan.id), what }),
        root,
      );
    }
    case 'fetch-authority': {
      // After a completed operation the key isn't a leftover: this node is meant to have it, like every other node.
      if (closed && outcomeOf(operation) !== 'abandoned') return [];
      const keyFiles = await copiedCaKeyFiles(step, { root, folder });
      return keyFiles.map((path) => ({
        path,
        what: `private key${plan.kind === 'certs-renew' ? '' : " of etcd's CA"}, copied here`,
      }));
    }
    case 'replace-addresses':
      return (await resolveFilesToEdit(step, plan.id, root)).map(({ file, aside }) => ({
        path: aside,
        what: 'file with old addresses',
        inPlaceOf: file,
      }));
    case 'put-back-files':
      return step.files.map(({ aside }) => ({ path: aside, what: `edited configuration of ${step.component}` }));
    case 'exchange-configuration':
      return step.files.flatMap(({ path, aside }) => {
        const what = 'old configuration';
        // Once the new files are in use, none of the old ones is the last of its kind, so list only their folders.
        if (outcomeOf(operation) === 'done') {
          return { path: aside.replace(new RegExp(`(/${plan.id}(?:/old)?)/.*`), '$1'), what };
        }
        return [
          { path: aside, what, inPlaceOf: path },
          { path: `${aside}.undone`, what: 'configuration that was rolled back' },
        ];
      });
    case 'stop':
      return step.workloads.flatMap(retainedConfigPaths);
    default:
      return [];
  }
}

function retainedDataDirs(directories: DataDirectories, isClosed: boolean): RetainedDataPath[] {
  const { built, builtWal, kept, keptWal, undone, undoneWal } = operationDataPaths(directories);
  const origin = { inPlaceOf: posix.join(directories.dataDir, 'member') };
  const dataPaths: RetainedDataPath[] = [
    { path: kept, what: 'old data', ...origin },
    { path: undone, what: 'data that was rolled back' },
    // Left by an operation that is still open, or was abandoned.
    { path: built, what: isClosed ? 'new data, never used' : 'new data, not in place yet' },
  ];
  const walEntries = (path: string | undefined, what: string, extraFields = {}) =>
    path === undefined ? [] : [{ path, what, ...extraFields }];
  const walPaths: RetainedDataPath[] = [
    // The old data is useless without its log, so both are kept or deleted together.
    ...walEntries(keptWal, 'old write-ahead log', origin),
    ...walEntries(undoneWal, 'write-ahead log that was rolled back'),
    ...walEntries(builtWal, isClosed ? 'new write-ahead log, never used' : 'new write-ahead log, not in place yet'),
  ];
  return [...dataPaths, ...walPaths].flatMap((retainedPath) => [retainedPath, ...unfinishedMovePaths(retainedPath)]);
}

/**
 * The temporary names that set-aside.ts and exchange.ts use while moving a directory. An operation may have been
 * abandoned at that point.
 */
function unfinishedMovePaths(retainedPath: RetainedDataPath): RetainedDataPath[] {
  const name = posix.basename(retainedPath.path);
  const suffixes = { old: 'moving', 'old-wal': 'moving', 'undone-wal': 'leaving', 'kubectl-etcd-new-wal': 'entering' };
  return Object.entries(suffixes).flatMap(([folderName, suffix]) =>
    folderName === name ? [{ ...retainedPath, path: `${retainedPath.path}.${suffix}` }] : [],
  );
}

function retainedConfigPaths(workload: Workload): RetainedDataPath[] {
  if (workload.by === 'process') return [];
  const { configuration } = workload;
  const name = workload.by === 'systemd' ? workload.unit : workload.component;
  const configurationPaths =
    configuration === undefined
      ? []
      : [{ path: configuration.aside, what: `old configuration of ${name}`, inPlaceOf: configuration.file }];
  if (workload.by === 'systemd') return configurationPaths;
  const { aside, file, component } = workload;
  return [
    ...configurationPaths,
    { path: aside, what: `old manifest of ${component}`, inPlaceOf: file },
    { path: `${aside}.edited`, what: `manifest of ${component} that was added in the meantime` },
  ];
}

function certificateFilesOf(
  step: StepOfKind<
    'issue-certificates' | 'issue-kubeconfigs' | 'stage-authorities' | 'exchange-certificates' | 'exchange-files'
  >,
): string[] {
  if ('pairs' in step) return step.pairs.flatMap(({ certFile, keyFile }) => [certFile, keyFile]);
  if ('files' in step) return step.files.map(({ file }) => file);
  if ('kubeconfigs' in step) return step.kubeconfigs.map(({ file }) => file);
  return step.authorities.map(({ file }) => file);
}

/**
 * Returns one entry per certificate directory, since the files in a directory were replaced together. Resolves
 * symlinks, as the certificate steps do.
 */
async function retainedCertificateDirs(
  files: readonly string[],
  pathOf: (file: string) => RetainedDataPath,
  root: HostFilesystem,
): Promise<RetainedDataPath[]> {
  const paths = (await Promise.all(files.map((file) => root.canonical(file)))).map(pathOf);
  return [...new Map(paths.map((retainedPath) => [retainedPath.path, retainedPath])).values()];
}
