import { statSync } from 'node:fs';
import * as path from 'node:path';
import { wrongUsage, advise, systemErrorCode, wrongUsageFailure } from '../../core/base/errors/failure.ts';

/** The arguments that named the snapshot, for use in a suggested command. */
export function snapshotArguments({
  file,
  flags,
}: {
  readonly file: string;
  readonly flags: { readonly store?: string };
}): readonly string[] {
  return flags.store === undefined ? [file] : [file, '--store', flags.store];
}

/** Parses `deployment cart` or `deployment/cart`, as kubectl does. @throws {Failure} `wrong-usage`, exit code 2. */
export function parseObjectArguments(
  resource: string,
  name: string | undefined,
): { readonly resource: string; readonly name: string } {
  if (resource.includes('/') && name?.includes('/') === true) {
    throw wrongUsage(
      `this command takes one object, but got ${JSON.stringify(resource)} and ${JSON.stringify(name)}`,
      'run it once for each object',
    );
  }
  if (name !== undefined) return { resource, name };
  const [resourcePart = '', namePart = '', ...extraParts] = resource.split('/');
  if (resourcePart !== '' && namePart !== '' && extraParts.length === 0) {
    return { resource: resourcePart, name: namePart };
  }
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: `${JSON.stringify(resource)} is not an object name`,
    why: 'give a resource and a name: deployment cart, or deployment/cart',
    next: resource.startsWith('/')
      ? advise`to read a raw key: $ kubectl etcd snapshot keys SNAPSHOT ${resource} --values`
      : advise`$ kubectl etcd snapshot get --help`,
  });
}

/**
 * The XDG cache directory for key indexes. Undefined with `--no-index`, or if another user owns it: under sudo, HOME
 * may belong to the caller, who could tamper with an index.
 */
export function resolveKeyIndexOptions(
  flags: { readonly index: boolean },
  { environment }: { readonly environment: NodeJS.ProcessEnv },
): { readonly indexDirectory: string | undefined } {
  const { XDG_CACHE_HOME: xdgCacheHome = '', HOME: home = '' } = environment;
  // The XDG specification says to ignore relative paths.
  const defaultCacheDir = path.isAbsolute(home) ? path.join(home, '.cache') : undefined;
  const cacheDir = path.isAbsolute(xdgCacheHome) ? xdgCacheHome : defaultCacheDir;
  const usesCache = flags.index && cacheDir !== undefined && isOwnedByUser(cacheDir);
  return { indexDirectory: usesCache ? path.join(cacheDir, 'kubectl-etcd', 'keys') : undefined };
}

/** Whether the current user owns the path, or its nearest existing parent if the path doesn't exist yet. */
function isOwnedByUser(file: string): boolean {
  try {
    return process.geteuid === undefined || statSync(file).uid === process.geteuid();
  } catch (error) {
    return systemErrorCode(error) === 'ENOENT' && path.dirname(file) !== file && isOwnedByUser(path.dirname(file));
  }
}
