/** Reads systemd services from their files, which works even when they aren't running. */
import { posix } from 'node:path';
import { readEnvironmentFile } from '../config-files/environment-file.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { readCanonicalCommand } from './snap.ts';
import { expandSystemdVariables, readUnit, createUnitSpecifierExpander } from './systemd-unit.ts';

/** A unit in an earlier directory hides those in later ones (systemd.unit(5)). */
const unitFolders = [
  '/etc/systemd/system',
  '/run/systemd/system',
  '/run/systemd/generator',
  '/usr/local/lib/systemd/system',
  '/usr/lib/systemd/system',
  '/lib/systemd/system',
];

/** The unit directories that exist, with their contents. */
async function foldersOn(
  root: HostFilesystem,
): Promise<readonly { readonly folder: string; readonly names: readonly string[] }[]> {
  const found = await Promise.all(unitFolders.map(async (folder) => ({ folder, names: await root.namesIn(folder) })));
  return found.flatMap(({ folder, names }) => (names === undefined ? [] : [{ folder, names }]));
}

/**
 * Finds a unit's file, or its template for names like `etcd@cp1.service`. Undefined if it is missing or masked (empty,
 * or a link to /dev/null).
 */
export async function findSystemdUnitFile(root: HostFilesystem, name: string): Promise<string | undefined> {
  const folders = await root.once(foldersOn);
  for (const each of [name, templateOf(name)]) {
    const folder = folders.find(({ names }) => each !== undefined && names.includes(each))?.folder;
    if (folder === undefined || each === undefined) continue;
    const file = posix.join(folder, each);
    if ((await root.canonical(file)) === '/dev/null') return undefined;
    return ((await root.readTextIfThere(file)) ?? '').trim() === '' ? undefined : file;
  }
  return undefined;
}

/** The services whose names match, without aliases. For a template, lists its enabled instances. */
export async function findSystemdServicesByName(root: HostFilesystem, fits: RegExp): Promise<readonly string[]> {
  const found = new Set<string>();
  const folders = await root.once(foldersOn);
  const fitting = folders.flatMap(({ folder, names }) =>
    names.filter((name) => name.endsWith('.service') && fits.test(name)).map((name) => ({ folder, name })),
  );
  for (const { folder, name } of fitting) {
    // An alias is a symlink to the unit.
    const file = posix.basename(await root.canonical(posix.join(folder, name)));
    if (!name.endsWith('@.service')) found.add(file.endsWith('.service') && file !== templateOf(name) ? file : name);
  }
  if (!fitting.some(({ name }) => name.endsWith('@.service'))) return [...found].sort();
  for (const { folder, names } of folders)
    for (const wants of names.filter((name) => /\.(?:wants|requires)$/.test(name)))
      for (const name of (await root.namesIn(posix.join(folder, wants))) ?? [])
        if (templateOf(name) !== undefined && fits.test(name)) found.add(name);
  return [...found].sort();
}

/** Maps `etcd@cp1.service` to `etcd@.service`. */
function templateOf(name: string): string | undefined {
  return /^[^@]+@(?=.)/.test(name) ? name.replace(/@.*\./, '@.') : undefined;
}

export interface SystemdService {
  /** The ExecStart command, with variables expanded. */
  readonly argv: readonly string[];
  /** The program as the unit names it. */
  readonly program: string | undefined;
  /** The ExecStartPre commands. */
  readonly before: readonly (readonly string[])[];
  readonly environment: Readonly<Record<string, string>>;
  readonly workingDirectory: string;
  /** The unit, its drop-ins and its existing environment files. Later files override earlier ones. */
  readonly files: readonly { readonly path: string; readonly text: string; readonly isEnvironment: boolean }[];
}

/**
 * Reads a service; undefined without ExecStart. Pass `name` if the file is a template.
 * @throws {Failure} if a required environment file is missing.
 */
export async function readSystemdService(
  unitFile: string,
  { root, node, name = posix.basename(unitFile) }: HostNode & { name?: string },
): Promise<SystemdService | undefined> {
  const own = [
    { path: unitFile, text: await root.readText(unitFile), isEnvironment: false },
    ...(await dropIns(root, name)),
  ];
  const unit = readUnit(
    own.map(({ text }) => text),
    await createUnitSpecifierExpander(name, root, node),
  );
  if (unit === undefined) return undefined;
  const variables: { path: string; text: string; isEnvironment: boolean }[] = [];
  for (const { path: pattern, optional } of unit.environmentFiles)
    for (const path of await filesLike(pattern, root)) {
      const text = optional ? await root.readTextIfThere(path) : await root.readText(path);
      if (text !== undefined) variables.push({ path, text, isEnvironment: true });
    }
  const files = [...own, ...variables];
  const environment = { ...unit.environment };
  for (const { text, isEnvironment } of files) if (isEnvironment) Object.assign(environment, readEnvironmentFile(text));
  for (const each of unit.unset) Reflect.deleteProperty(environment, each);
  const { before, workingDirectory } = unit;
  const argv = (await readCanonicalCommand(name, root)) ?? unit.argv;
  return {
    argv: expandSystemdVariables(argv, environment),
    program: argv[0],
    environment,
    workingDirectory,
    files,
    before: before.map((words) => expandSystemdVariables(words, environment)),
  };
}

/** Expands a glob pattern, sorted by name. */
export async function filesLike(pattern: string, root: HostFilesystem): Promise<readonly string[]> {
  if (!/[*?[]/.test(pattern)) return [pattern];
  const folder = posix.dirname(pattern);
  return ((await root.namesIn(folder)) ?? [])
    .map((name) => posix.join(folder, name))
    .filter((path) => posix.matchesGlob(path, pattern));
}

/** The drop-ins of the unit, of its template and of its name's prefixes (`etcd-.service.d`). */
async function dropIns(root: HostFilesystem, unit: string): Promise<SystemdService['files']> {
  const prefixes = [...unit.matchAll(/-(?=[^-])/g)].map(({ index }) => `${unit.slice(0, index + 1)}.service`).reverse();
  const template = templateOf(unit);
  const names = [unit, ...(template === undefined ? [] : [template]), ...prefixes, 'service'].map(
    (name) => `${name}.d`,
  );
  const there = await root.once(foldersOn);
  const folders = names.flatMap((name) =>
    there.flatMap(({ folder, names: has }) => (has.includes(name) ? [posix.join(folder, name)] : [])),
  );
  // For each file name the first directory wins. The files then apply in name order.
  const files = new Map<string, string>();
  for (const folder of folders)
    for (const name of (await root.namesIn(folder)) ?? [])
      if (name.endsWith('.conf') && !files.has(name)) files.set(name, posix.join(folder, name));
  const sorted = [...files].sort(([one], [other]) => (one < other ? -1 : 1));
  return Promise.all(
    sorted.map(async ([, path]) => {
      const masked = (await root.canonical(path)) === '/dev/null';
      return { path, text: masked ? '' : ((await root.readTextIfThere(path)) ?? ''), isEnvironment: false };
    }),
  );
}
