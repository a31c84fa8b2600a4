/** Which tier runs which files, and what those files need. */
import { availableParallelism } from 'node:os';
import { filesOf, hasSuffix } from '../test/support/environment/projects.ts';
import { succeeds, type TestRun } from './test-run.ts';

/** More workers than cores, so that a test that waits for an election leaves no core idle. */
export const workers = availableParallelism() + 1;

const isQuick = (file: string) => !hasSuffix(file, 'slow');

export const allFiles = filesOf('story', 'unit', 'integration', 'e2e', 'vm');
export const firstTier = filesOf('story', 'unit').filter(isQuick);
export const secondTier = {
  unit: filesOf('story', 'unit'),
  integration: filesOf('integration').filter(isQuick),
  lab: ['closed-network', 'restore', 'from-nothing'].map((name) => `test/e2e/${name}.test.ts`),
};

/** Fetches the programs that integration tests start. @returns those of `files` that can run on this machine. */
export async function prepareIntegration(run: TestRun, files: readonly string[]): Promise<string[]> {
  await run.check('etcd is fetched', [process.execPath, 'test/lab/fetch-etcd.ts']);
  if (!(await succeeds(['sh', '-c', 'command -v micromamba >/dev/null']))) {
    const leftOut = files.filter((file) => hasSuffix(file, 'conda'));
    run.skip(
      leftOut,
      `without micromamba, the lab has Kubernetes 1.20, and these were NOT TESTED: ${leftOut.join(' ')}`,
    );
    return files.filter((file) => !leftOut.includes(file));
  }
  await run.check('Kubernetes is fetched', [process.execPath, 'test/lab/fetch-kubernetes.ts']);
  await run.check('Helm is fetched', [process.execPath, 'test/lab/fetch-helm.ts']);
  return [...files];
}
