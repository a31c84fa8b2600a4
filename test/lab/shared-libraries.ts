import { attempt, run } from './command.ts';
import type { ImageEntry } from './image-archive.ts';

/**
 * Returns image entries for a program's shared libraries and loader, at their original paths. A static program has
 * none.
 */
export async function sharedLibraries(program: string): Promise<readonly ImageEntry[]> {
  const listed = await attempt(['ldd', program]);
  const libraries = listed.stdout.split('\n').flatMap((line) => /(?:=> )?(\/\S+) \(0x/.exec(line)?.[1] ?? []);
  // Some programs need a loader even without any library.
  const loader = /program interpreter: (\/[^\]]+)/.exec(await run(['readelf', '--program-headers', program]))?.[1];
  const paths = [...libraries, ...(loader === undefined ? [] : [loader])];
  return [...new Set(paths)].sort().map((path) => ({ path, from: path }));
}
