import { expect, test } from '@jest/globals';
import { exitCode, Failure, refusalFailure } from '../../../../core/base/errors/failure.ts';
import type { Cluster, InspectedNode } from '../../../../plugin/cluster/cluster.ts';
import { applyRemedies } from '../../../../plugin/diagnosis/fix/fix.ts';
import { findLastResort, withLastResort } from '../../../../plugin/diagnosis/fix/last-resort.ts';
import type { Repair } from '../../../../plugin/repairs/repair.ts';
import { componentOf } from '../../repairs/config-repair/control-planes.ts';
import { diagnose } from '../checked.ts';
import { inspected } from '../inspections.ts';
import { fixing } from './fixing.ts';

const noEtcd = { reason: 'etcd-not-found', what: 'there is no etcd on this node' } as const;
const broken = { etcd: undefined, member: undefined, apiServer: undefined, certificates: [], noEtcd };
const faults = [{ kind: 'manifest-missing' as const, file: '/etc/kubernetes/manifests/etcd.yaml' }];
const components = [componentOf('kubelet', { state: 'working' }), componentOf('etcd', { state: 'stopped', faults })];
const withoutManifest: Partial<InspectedNode> = { controlPlane: { components, fullDisks: [] } };
const ofNodes = [withoutManifest, withoutManifest, withoutManifest];
const silent = new Failure({ reason: 'agent-unreachable', what: 'no answer' });
const outage = inspected([broken, broken, broken], { ofNodes });
const resultOf = (inspection: Cluster) => ({ inspection, findings: diagnose(inspection).diagnosis.findings });
const { repairer } = fixing();

test('doctor ends with the last resort', async () => {
  const [first] = await withLastResort(resultOf(outage), repairer);
  expect(first?.commands.at(-1)).toContain('kubectl etcd rebuild --in-place');
});

test('no rule has steps by hand for a lost manifest, unless the cluster still serves', () => {
  const stepsFor = (cluster: Cluster) =>
    resultOf(cluster)
      .findings.flatMap(({ commands }) => commands)
      .join('\n');
  expect(stepsFor(outage)).toContain('kubectl etcd rebuild --in-place');
  expect(stepsFor(outage)).not.toContain('kubeadm init');
  expect(stepsFor(inspected([broken], { ofNodes: [withoutManifest] }))).toContain('kubeadm init phase etcd local');
});

test.each([
  ['the cluster is healthy', inspected()],
  ['an API server works', inspected([broken, broken, {}], { ofNodes })],
  [
    'a machine neither answers nor is declared dead',
    inspected([broken, broken, silent], { ofNodes: ofNodes.slice(1) }),
  ],
  [
    'etcd is external',
    inspected([{ ...broken, noEtcd: { ...noEtcd, reason: 'etcd-external' } }, broken, broken], { ofNodes }),
  ],
])('there is no last resort if %s', async (_, cluster) => {
  expect(await findLastResort(resultOf(cluster), repairer)).toBeUndefined();
});

test('there is no last resort without a copy of the data', async () => {
  const failure = refusalFailure({ reason: 'no-copy', what: 'found no copy' });
  expect(await findLastResort(resultOf(outage), { ask: () => Promise.resolve({ failure }) })).toBeUndefined();
});

test.each([false, true])('--fix runs it once, and allows a loss only if the user has: %s', async (allowDataLoss) => {
  const ran: Repair[] = [];
  const run = (repair: Repair) => Promise.resolve(ran.push(repair) && exitCode.done);
  await applyRemedies({
    ...fixing({ run }, { allowDataLoss }),
    inspectAndDiagnose: () => Promise.resolve(resultOf(outage)),
  });
  expect(ran.map((repair) => [repair.kind, 'allowDataLoss' in repair])).toEqual([['rebuild', allowDataLoss]]);
});

test('--fix ends with the error of a failed rehearsal', async () => {
  const failure = refusalFailure({ reason: 'rehearsal-failed', what: 'etcd exits' });
  const context = fixing({ run: () => Promise.reject(failure) });
  const { refusal } = await applyRemedies({ ...context, inspectAndDiagnose: () => Promise.resolve(resultOf(outage)) });
  expect(refusal).toBe(failure);
});
