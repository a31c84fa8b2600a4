import { beforeEach, expect, test } from '@jest/globals';
import { hash } from 'node:crypto';
import { withLongerStartupProbe } from '../../../agent/config-files/edit-probe.ts';
import { createControlPlaneContext } from '../../../agent/operation/control-plane-host.ts';
import type { NodeOperationService } from '../../../agent/operation/operations.ts';
import { OperationStore } from '../../../agent/operation/store.ts';
import type { Step } from '../../../core/cluster/operation/steps.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const path = '/etc/kubernetes/manifests/etcd.yaml';
const manifest = `kind: Pod
metadata: {name: etcd}
spec:
  containers:
  - name: etcd
    command: [etcd]
    startupProbe:
      failureThreshold: 24
`;

let stateDirectory: string;
beforeEach(() => void (stateDirectory = temporaryFolder()));

test('knows our own edit from the journal, even while its operation is still open', async () => {
  const edited = withLongerStartupProbe(manifest, path);
  const before = { sha256: hash('sha256', edited), mode: 0o600, uid: 0, gid: 0 };
  const files = [{ path, aside: '/kept', before }];
  const does: Step = { kind: 'put-back-files', component: 'etcd', files, reloadsUnits: false };
  const phases = [{ name: 'edit', what: 'edit', steps: [{ id: 'edit.n1', node: 'n1', does }] }];
  const plan = { ...planOf('all: n1'), phases };
  const store = new OperationStore({ stateDirectory, node: 'n1' });
  const at = new Date().toISOString();
  await store.begin(plan);
  await store.append(plan.id, { event: 'begun', step: 'edit.n1', at });
  await store.append(plan.id, { event: 'done', step: 'edit.n1', at, tookMs: 5 });

  const operations = { store, node: 'n1', dependencies: { configuration: { hostRoot: stateDirectory } } };
  const { stepTimes, editsSince } = createControlPlaneContext(
    operations as Partial<NodeOperationService> as NodeOperationService,
  );
  expect(await stepTimes?.()).toMatchObject([{ toMs: Date.parse(at), files: [path] }]);
  expect((await editsSince?.(''))?.(path, manifest)).toBe(edited);
});
