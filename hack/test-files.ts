/** Which tier runs which integration file, and what those files need. */
import { filesOf, readSource, sourcesOf } from '../test/support/environment/projects.ts';
import { availableParallelism } from 'node:os';
import { succeeds, type TestRun } from './test-run.ts';

/** Integration files that the second tier only samples, because it has no time for them on two slow cores. */
const slowFiles = [
  /^test\/integration\/crash\/(?!restore\.|compact-restore\.|rejoin\.|changed-meanwhile\.|synced-files\.)/,
  /^test\/integration\/stores\/(?!life\.)/,
  /^test\/integration\/(access|advertised-urls|backups?|certs|enroll|fallback|from-node|sealed|snapshot-diff)\.test/,
  /^test\/integration\/(abandoned-cluster|alerts|damaged-member|defrag-readers|every-kind|held-database|kubernetes-checks|other-cluster|put-back-kinds|second-cluster|set-up-backups|store-keys|two-networks|wrong-member)\.test/,
  /^test\/integration\/(hang-up|mid-upgrade|old-etcd|etcdctl\/lines)\.test/,
  /^test\/integration\/long-run\//,
  /^test\/repository\/packaging\/windows\./,
  /^test\/core\/wal\/read-wal\./,
];

/** Unit files that the first tier leaves to the second, because each needs a core for a long time. */
const simulations = /^test\/(?:faults\/simulation\/|agent\/backup\/(?:year\/|simulation\.))/;

/** `--all` and the release run record their progress after this many integration files. */
const batchSize = 10;

/** With all its cases, each of these files runs three clusters at once. Another file beside it would starve their agents. */
const exclusiveFiles = [
  'test/integration/collisions/collisions.test.ts',
  'test/integration/disasters.test.ts',
  'test/integration/generated-disasters.test.ts',
  'test/integration/setups/setups.test.ts',
];

/** More workers than cores, so that a test that waits for an election leaves no core idle. */
export const workers = availableParallelism() + 1;

export const isSlow = (file: string) => slowFiles.some((pattern) => pattern.test(file));
export const isSimulation = (file: string) => simulations.test(file);
export const canFetchKubernetes = () => succeeds(['sh', '-c', 'command -v micromamba >/dev/null']);
export const needsCondaForge = (file: string) =>
  /(?:local-kubernetes|fetch-helm|life-stores|minio-server)\.ts/.test(readSource(file));

/** The integration files that CI doesn't run in full, apart from the one that needs Wine. */
export function integrationFilesOfRelease(): string[] {
  const hasSlowCases = (file: string) => sourcesOf(file).some((text) => text.includes('KUBECTL_ETCD_TEST_ALL'));
  return [...filesOf('story'), ...filesOf('integration')].filter(
    (file) => (isSlow(file) || hasSlowCases(file)) && file !== 'test/repository/packaging/windows.test.ts',
  );
}

/** Groups the files that may run at the same time with all their cases. */
export function batchesOf(files: readonly string[]): string[][] {
  const shared = files.filter((file) => !exclusiveFiles.includes(file));
  const batches: string[][] = [];
  while (shared.length > 0) batches.push(shared.splice(0, batchSize));
  return [...batches, ...files.filter((file) => exclusiveFiles.includes(file)).map((file) => [file])];
}

/** Fetches the programs that integration tests start. @returns those of `files` that can run on this machine. */
export async function prepareIntegration(run: TestRun, files: readonly string[]): Promise<string[]> {
  await run.check('etcd is fetched', [process.execPath, 'test/lab/fetch-etcd.ts']);
  if (!(await canFetchKubernetes())) {
    run.skip(files.filter(needsCondaForge), 'they need Kubernetes 1.34, Helm or MinIO, and so micromamba');
    return files.filter((file) => !needsCondaForge(file));
  }
  await run.check('Kubernetes is fetched', [process.execPath, 'test/lab/fetch-kubernetes.ts']);
  await run.check('Helm is fetched', [process.execPath, 'test/lab/fetch-helm.ts']);
  return [...files];
}
