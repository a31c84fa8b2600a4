import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

test('a lab that is up keeps its Kubernetes version, and the next lab does not inherit it', async () => {
  const folder = temporaryFolder();
  for (const version of ['1.20.2', '1.33.4', '1.34.3']) mkdirSync(join(folder, `kubernetes-v${version}-1`));
  // The lab reads these variables when it is imported.
  Object.assign(process.env, { KUBECTL_ETCD_CACHE: folder, KUBECTL_ETCD_LAB: folder });
  const { cacheDirectory, labDirectory } = await import('./where.ts');
  expect([cacheDirectory, labDirectory]).toEqual([folder, folder]);
  const { kubernetesOf } = await import('./parts.ts');
  const { currentState, writeState } = await import('./state.ts');

  await writeState({ count: 3, etcd: '3.5', probes: 'health', kubernetesVersion: 'v1.33.4', phase: 'ready' });
  const lab = await currentState();
  expect((await kubernetesOf(lab)).version).toBe('v1.33.4');
  expect((await kubernetesOf({ ...lab, phase: 'starting' })).version).not.toBe('v1.33.4');
});
