import { statSync } from 'node:fs';
import * as path from 'node:path';
import { exitCode, Failure, systemCode } from '../../../core/failure.ts';

/** A snapshot as it was named on the command line: words for a command to paste. */
export function asNamed({
  file,
  flags,
}: {
  readonly file: string;
  readonly flags: { readonly store?: string };
}): readonly string[] {
  return flags.store === undefined ? [file] : [file, '--store', flags.store];
}

/** `deployment cart` or `deployment/cart`, as kubectl takes them. @throws {Failure} `wrong-usage`, exit code 2. */
export function parseObjectArguments(
  resource: string,
  name: string | undefined,
): { readonly resource: string; readonly name: string } {
  if (name !== undefined) return { resource, name };
  const [before = '', after = '', ...more] = resource.split('/');
  if (before !== '' && after !== '' && more.length === 0) return { resource: before, name: after };
  throw new Failure({
    reason: 'wrong-usage',
    what: `${JSON.stringify(resource)} is not an object name`,
    why: 'give a resource and a name: deployment cart, or deployment/cart',
    next: 'kubectl etcd snapshot get --help',
    exit: exitCode.usage,
  });
}

/**
 * Where the keys of large snapshots are kept between commands: the user's cache directory, by the XDG base directory specification; nowhere with
 * `--no-index`, or where that is somebody else's: sudo may leave root the HOME of whoever called it, who could exchange what lies there.
 */
export function indexFor(
  flags: { readonly index: boolean },
  { environment }: { readonly environment: NodeJS.ProcessEnv },
): { readonly indexDirectory: string | undefined } {
  const { XDG_CACHE_HOME: cache = '', HOME: home = '' } = environment;
  // By the specification a relative path is to be ignored.
  const base = path.isAbsolute(cache) ? cache : path.isAbsolute(home) ? path.join(home, '.cache') : undefined;
  const isKept = flags.index && base !== undefined && isOwn(base);
  return { indexDirectory: isKept ? path.join(base, 'kubectl-etcd', 'keys') : undefined };
}

/** Of what is not there yet, the directory that it will be in counts. */
function isOwn(file: string): boolean {
  try {
    return process.geteuid === undefined || statSync(file).uid === process.geteuid();
  } catch (thrown) {
    return systemCode(thrown) === 'ENOENT' && path.dirname(file) !== file && isOwn(path.dirname(file));
  }
}
