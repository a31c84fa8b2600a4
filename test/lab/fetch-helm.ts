/** Helm, from conda-forge. Run as a program, this fetches it, so that the download doesn't count against a test's timeout. */
import { rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { cached } from './cache.ts';
import { installFromCondaForge } from './packages.ts';

const version = '4.2.0';

/** The path of the program. Needs micromamba the first time. */
export async function helmProgram(): Promise<string> {
  const path = await cached({
    name: `helm-${version}`,
    what: `Helm ${version}`,
    make: async ({ directory }) => {
      const work = join(directory, 'download');
      await installFromCondaForge(work, [`kubernetes-helm=${version}`]);
      await rename(join(work, 'bin/helm'), join(directory, 'helm'));
      await rm(work, { recursive: true });
    },
  });
  return join(path, 'helm');
}

if (import.meta.main) await helmProgram();
