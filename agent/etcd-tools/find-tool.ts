import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { isFileAt } from '../../core/base/files/file-kind.ts';
import {
  compareVersions,
  etcdVersionHasBehavior,
  parseVersion,
  type EtcdVersion,
} from '../../core/base/versions/etcd-versions.ts';
import { advise, Failure } from '../../core/base/errors/failure.ts';
import { hostSearchPath } from '../../core/base/files/host-path.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readToolVersion } from './tool-version.ts';
import { librariesFolder, toolsFolder } from './cache-tools.ts';
import { dynamicLoaderArguments } from './shared-libraries.ts';

/**
 * The tool that restores data for this node's etcd: an etcdutl or etcdctl that has been run and has reported its
 * version, or our own code.
 */
export interface EtcdRestoreTool {
  /** The path as this process sees it. Empty for the built-in restore. */
  readonly path: string;
  readonly program: ToolProgram | 'built-in';
  /** For the built-in restore, the version of the etcd that it writes for. */
  readonly version: string;
  /** Arguments that go before the path: its dynamic loader, if needed. */
  readonly argvPrefix: readonly string[];
  /** Whether its `snapshot restore` supports --bump-revision and --mark-compacted. */
  readonly canBump: boolean;
}

/** The tool's name and version for messages, such as `etcdutl 3.5.16`. */
export function nameOfTool({ program, version }: EtcdRestoreTool): string {
  return program === 'built-in' ? `the built-in restore for etcd ${version}` : `${program} ${version}`;
}

export interface FindToolOptions {
  /** The version of the etcd that will run on the data. */
  readonly version: string;
  readonly stateDirectory: string;
  readonly root: HostFilesystem;
  /** The host directory that holds the etcd binary, if known. */
  readonly etcdFolder?: string | undefined;
  /** Skips tools that cannot bump the revision. */
  readonly needsBump?: boolean | undefined;
}

const hostFolders = hostSearchPath.split(':');
const agentImageFolders = ['/usr/local/bin', '/usr/bin'];
const restorePrograms: readonly ToolProgram[] = ['etcdutl', 'etcdctl'];

/** A directory to search. */
export interface ToolDirectory {
  /** The name to show in messages. */
  readonly name: string;
  readonly localPath: string;
}

/**
 * Finds a tool for an offline restore, and runs it to check that it works. See `toolDirectories` for the search order.
 * Without a suitable one, returns the built-in restore.
 * @throws {Failure} `no-etcd-tool`, listing all candidates, if the built-in restore doesn't know this version either.
 */
export async function findRestoreTool(options: FindToolOptions): Promise<EtcdRestoreTool> {
  const { version, needsBump = false } = options;
  const allRejections: string[] = [];
  const emptyFolders: string[] = [];
  for await (const directory of toolDirectories(options)) {
    const { tool, rejections } = await tryPrograms(directory, { version, needsBump });
    if (tool !== undefined) return tool;
    if (rejections.length === 0) emptyFolders.push(directory.name);
    allRejections.push(...rejections);
  }
  if (etcdVersionHasBehavior(version, 'hasKnownDataLayout')) {
    return { path: '', program: 'built-in', version, argvPrefix: [], canBump: true };
  }
  const emptyFoldersNote =
    emptyFolders.length === 0 ? [] : [`there is neither etcdutl nor etcdctl in ${emptyFolders.join(', ')}`];
  throw new Failure({
    reason: 'no-etcd-tool',
    what: `no etcdutl or etcdctl on this node can build data for etcd ${version}${needsBump ? ' and bump its revision' : ''}`,
    why: [...allRejections, ...emptyFoldersNote, "the built-in restore doesn't know this version"].join('; '),
    next: advise`put etcdutl ${requiredVersionText(version)} in /usr/local/bin on the node; you can copy it from etcd's release archive or image`,
  });
}

/**
 * Finds the default tool for a restore. Prefers a tool that can bump the revision, and falls back to one that can't.
 */
export function findBestRestoreTool(options: Omit<FindToolOptions, 'needsBump'>): Promise<EtcdRestoreTool> {
  return findRestoreTool({ ...options, needsBump: true }).catch(() => findRestoreTool(options));
}

function requiredVersionText(version: string): string {
  const isEtcdctl =
    etcdVersionHasBehavior(version, 'etcdctlRestores') && !etcdVersionHasBehavior(version, 'etcdutlRestores');
  return isEtcdctl ? `${version} (there it is etcdctl)` : version;
}

async function tryPrograms(
  directory: ToolDirectory,
  { version, needsBump }: { readonly version: string; readonly needsBump: boolean },
): Promise<{ readonly tool?: EtcdRestoreTool; readonly rejections: readonly string[] }> {
  const rejections: string[] = [];
  const loaderArgs = await dynamicLoaderArguments(join(directory.localPath, librariesFolder));
  for (const program of restorePrograms) {
    const path = join(directory.localPath, program);
    if (!(await isFileAt(path))) continue;
    const probe = await probeToolVersion(path, loaderArgs);
    if ('why' in probe) {
      rejections.push(`${join(directory.name, program)} ${probe.why}`);
      continue;
    }
    const suitability = toolSuitability({ program, toolVersion: probe.version, serverVersion: version, needsBump });
    if (suitability.isSuitable) return { tool: { path, program, ...probe, canBump: suitability.canBump }, rejections };
    rejections.push(`${join(directory.name, program)} ${suitability.why}`);
  }
  return { rejections };
}

/** Runs the program directly or, if that fails, through the dynamic loader that was saved with it. */
export async function probeToolVersion(
  path: string,
  loaderArgs: readonly string[] | undefined,
  versionArgument: 'version' | '--version' = 'version',
): Promise<{ readonly version: string; readonly argvPrefix: readonly string[] } | { readonly why: string }> {
  const directResult = await readToolVersion([path, versionArgument]);
  if ('version' in directResult) return { ...directResult, argvPrefix: [] };
  if (loaderArgs === undefined) return directResult;
  const loaderResult = await readToolVersion([...loaderArgs, path, versionArgument]);
  return 'version' in loaderResult ? { ...loaderResult, argvPrefix: loaderArgs } : loaderResult;
}

/**
 * The search order: copies that `cacheEtcdTools` saved of this exact version, then of the same minor version, then the host,
 * then the agent's image.
 */
export async function* toolDirectories({
  version,
  stateDirectory,
  root,
  etcdFolder,
}: FindToolOptions): AsyncGenerator<ToolDirectory> {
  const toolsDir = join(stateDirectory, toolsFolder);
  for (const name of cachedVersionsFor(version, await readdir(toolsDir).catch(() => []))) {
    yield { name: join(toolsDir, name), localPath: join(toolsDir, name) };
  }
  const visitedPaths = new Set<string>();
  for (const name of etcdFolder === undefined ? hostFolders : [etcdFolder, ...hostFolders]) {
    const localPath = await root.localPath(name);
    if (!visitedPaths.has(localPath)) yield { name, localPath };
    visitedPaths.add(localPath);
  }
  if (root.isOwn) return;
  for (const localPath of agentImageFolders) yield { name: `the agent's image (${localPath})`, localPath };
}

/** The exact version first, then its other patch releases, newest first. */
function cachedVersionsFor(version: string, names: readonly string[]): readonly string[] {
  const serverVersion = parseVersion(version);
  const otherPatchReleases = names
    .map((name) => ({ name, version: parseVersion(name) }))
    .filter((entry): entry is { name: string; version: EtcdVersion } => entry.version?.minor === serverVersion?.minor)
    .filter((entry) => entry.name !== version && entry.version.major === serverVersion?.major)
    .sort((a, b) => compareVersions(b.version, a.version));
  return [version, ...otherPatchReleases.map(({ name }) => name)].filter((name) => names.includes(name));
}

export type ToolProgram = 'etcdutl' | 'etcdctl';

type ToolSuitability =
  | { readonly isSuitable: true; readonly canBump: boolean }
  /** `why` is a clause that follows the program's name in a message. */
  | { readonly isSuitable: false; readonly why: string };

/** A program is suitable if it has the server's minor version and supports restoring. */
export function toolSuitability(candidate: {
  readonly program: ToolProgram;
  readonly toolVersion: string;
  readonly serverVersion: string;
  readonly needsBump: boolean;
}): ToolSuitability {
  const { program, toolVersion, serverVersion, needsBump } = candidate;
  const [tool, server] = [parseVersion(toolVersion), parseVersion(serverVersion)];
  if (tool === undefined) {
    return unsuitable(`reports ${JSON.stringify(toolVersion.slice(0, 40))}, which is not a version`);
  }
  if (server === undefined) {
    return unsuitable(
      `cannot be compared with etcd ${JSON.stringify(serverVersion.slice(0, 40))}, which is not a version`,
    );
  }
  if (tool.major !== server.major || tool.minor !== server.minor) {
    return unsuitable(
      `is ${toolVersion}: ${compareVersions(tool, server) > 0 ? 'newer' : 'older'} by more than a patch release`,
    );
  }
  if (!etcdVersionHasBehavior(toolVersion, program === 'etcdctl' ? 'etcdctlRestores' : 'etcdutlRestores')) {
    return unsuitable(
      `is ${toolVersion}: ${program} cannot restore snapshots ${program === 'etcdctl' ? 'since 3.6' : 'before 3.5'}`,
    );
  }
  const canBump = etcdVersionHasBehavior(toolVersion, 'restoreBumpsRevision');
  if (needsBump && !canBump) return unsuitable(`is ${toolVersion}: it cannot bump the revision`);
  return { isSuitable: true, canBump };
}

function unsuitable(why: string): ToolSuitability {
  return { isSuitable: false, why };
}
