import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { compareVersions, etcdVersionHasBehavior, parseVersion, type EtcdVersion } from '../../core/etcd-versions.ts';
import { advise, Failure } from '../../core/failure.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readToolVersion } from './ask-version.ts';
import { librariesFolder, toolsFolder } from './keep-tools.ts';
import { dynamicLoaderArguments } from './shared-libraries.ts';

/**
 * What restores data for this node's etcd: an etcdutl or etcdctl that has been run and has reported its version, or our
 * own code.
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

/** `etcdutl 3.5.16`, for messages. */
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

/** root's PATH on the usual hosts; /opt/bin on those with a read-only /usr. */
const hostFolders = ['/usr/local/sbin', '/usr/local/bin', '/usr/sbin', '/usr/bin', '/sbin', '/bin', '/opt/bin'];
const imageFolders = ['/usr/local/bin', '/usr/bin'];
const programs: readonly ToolProgram[] = ['etcdutl', 'etcdctl'];

/** A directory to search. */
export interface ToolDirectory {
  /** The name to show in messages. */
  readonly name: string;
  readonly here: string;
}

/**
 * Finds a tool for an offline restore, and runs it to check that it works. See `placesOf` for the search order.
 * Without a suitable one, returns the built-in restore.
 * @throws {Failure} `no-etcd-tool`, listing all candidates, if the built-in restore doesn't know this version either.
 */
export async function findRestoreTool(options: FindToolOptions): Promise<EtcdRestoreTool> {
  const { version, needsBump = false } = options;
  const unfit: string[] = [];
  const empty: string[] = [];
  for await (const place of toolDirectories(options)) {
    const { tool, said } = await tryPrograms(place, { version, needsBump });
    if (tool !== undefined) return tool;
    if (said.length === 0) empty.push(place.name);
    unfit.push(...said);
  }
  if (etcdVersionHasBehavior(version, 'hasKnownDataLayout'))
    return { path: '', program: 'built-in', version, argvPrefix: [], canBump: true };
  const nowhere = empty.length === 0 ? [] : [`there is neither etcdutl nor etcdctl in ${empty.join(', ')}`];
  throw new Failure({
    reason: 'no-etcd-tool',
    what: `no etcdutl or etcdctl on this node can build data for etcd ${version}${needsBump ? ' and bump its revision' : ''}`,
    why: [...unfit, ...nowhere, "the built-in restore doesn't know this version"].join('; '),
    next: advise`put etcdutl ${wantedVersion(version)} in /usr/local/bin on the node; you can copy it from etcd's release archive or image`,
  });
}

/** The tool that a restore uses by default: one that can bump the revision, or else any. */
export function findBestRestoreTool(options: Omit<FindToolOptions, 'needsBump'>): Promise<EtcdRestoreTool> {
  return findRestoreTool({ ...options, needsBump: true }).catch(() => findRestoreTool(options));
}

function wantedVersion(version: string): string {
  const isEtcdctl =
    etcdVersionHasBehavior(version, 'etcdctlRestores') && !etcdVersionHasBehavior(version, 'etcdutlRestores');
  return isEtcdctl ? `${version} (there it is etcdctl)` : version;
}

async function tryPrograms(
  place: ToolDirectory,
  { version, needsBump }: { readonly version: string; readonly needsBump: boolean },
): Promise<{ readonly tool?: EtcdRestoreTool; readonly said: readonly string[] }> {
  const said: string[] = [];
  const loader = await dynamicLoaderArguments(join(place.here, librariesFolder));
  for (const program of programs) {
    const path = join(place.here, program);
    if ((await stat(path).catch(() => undefined))?.isFile() !== true) continue;
    const answer = await probeToolVersion(path, loader);
    if ('why' in answer) {
      said.push(`${join(place.name, program)} ${answer.why}`);
      continue;
    }
    const fit = toolSuitability({ program, toolVersion: answer.version, serverVersion: version, needsBump });
    if (fit.suits) return { tool: { path, program, ...answer, canBump: fit.canBump }, said };
    said.push(`${join(place.name, program)} ${fit.why}`);
  }
  return { said };
}

/** Runs the program directly or, if that fails, through the dynamic loader that was saved with it. */
export async function probeToolVersion(
  path: string,
  loader: readonly string[] | undefined,
  question: 'version' | '--version' = 'version',
): Promise<{ readonly version: string; readonly argvPrefix: readonly string[] } | { readonly why: string }> {
  const direct = await readToolVersion([path, question]);
  if ('version' in direct) return { ...direct, argvPrefix: [] };
  if (loader === undefined) return direct;
  const through = await readToolVersion([...loader, path, question]);
  return 'version' in through ? { ...through, argvPrefix: loader } : through;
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
  const tools = join(stateDirectory, toolsFolder);
  for (const name of keptFor(version, await readdir(tools).catch(() => [])))
    yield { name: join(tools, name), here: join(tools, name) };
  const seen = new Set<string>();
  for (const name of etcdFolder === undefined ? hostFolders : [etcdFolder, ...hostFolders]) {
    const here = await root.here(name);
    if (!seen.has(here)) yield { name, here };
    seen.add(here);
  }
  if (root.isOwn) return;
  for (const here of imageFolders) yield { name: `the agent's image (${here})`, here };
}

/** The exact version first, then its other patch releases, newest first. */
function keptFor(version: string, names: readonly string[]): readonly string[] {
  const server = parseVersion(version);
  const siblings = names
    .map((name) => ({ name, version: parseVersion(name) }))
    .filter((kept): kept is { name: string; version: EtcdVersion } => kept.version?.minor === server?.minor)
    .filter((kept) => kept.name !== version && kept.version.major === server?.major)
    .sort((one, other) => compareVersions(other.version, one.version));
  return [version, ...siblings.map(({ name }) => name)].filter((name) => names.includes(name));
}

// Decides which versions of etcdutl and etcdctl may restore data for which etcd. Pure.

export type ToolProgram = 'etcdutl' | 'etcdctl';

type ToolSuitability =
  | { readonly suits: true; readonly canBump: boolean }
  /** `why` is a clause that follows the program's name in a message. */
  | { readonly suits: false; readonly why: string };

/** A program is suitable if it has the server's minor version and supports restoring. */
export function toolSuitability(candidate: {
  readonly program: ToolProgram;
  readonly toolVersion: string;
  readonly serverVersion: string;
  readonly needsBump: boolean;
}): ToolSuitability {
  const { program, toolVersion, serverVersion, needsBump } = candidate;
  const [tool, server] = [parseVersion(toolVersion), parseVersion(serverVersion)];
  if (tool === undefined)
    return unsuitable(`reports ${JSON.stringify(toolVersion.slice(0, 40))}, which is not a version`);
  if (server === undefined)
    return unsuitable(
      `cannot be compared with etcd ${JSON.stringify(serverVersion.slice(0, 40))}, which is not a version`,
    );
  if (tool.major !== server.major || tool.minor !== server.minor)
    return unsuitable(
      `is ${toolVersion}: ${compareVersions(tool, server) > 0 ? 'newer' : 'older'} by more than a patch release`,
    );
  if (!etcdVersionHasBehavior(toolVersion, program === 'etcdctl' ? 'etcdctlRestores' : 'etcdutlRestores'))
    return unsuitable(
      `is ${toolVersion}: ${program} cannot restore snapshots ${program === 'etcdctl' ? 'since 3.6' : 'before 3.5'}`,
    );
  const bumps = etcdVersionHasBehavior(toolVersion, 'restoreBumpsRevision');
  if (needsBump && !bumps) return unsuitable(`is ${toolVersion}: it cannot bump the revision`);
  return { suits: true, canBump: bumps };
}

function unsuitable(why: string): ToolSuitability {
  return { suits: false, why };
}
