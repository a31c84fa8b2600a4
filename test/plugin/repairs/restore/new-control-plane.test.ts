import { expect, test } from '@jest/globals';
import { allSteps } from '../../../../core/cluster/operation/plan.ts';
import type { PublicationReport } from '../../../../core/base/protocol/certificates.ts';
import { reachableNodes } from '../../../../plugin/cluster/cluster.ts';
import { formerControlPlaneRule } from '../../../../plugin/diagnosis/rules/workers.ts';
import { planPublish } from '../../../../plugin/repairs/certs/plan-publish.ts';
import { chooseAddressChange } from '../../../../plugin/repairs/restore/current-address.ts';
import { publicationAfterRestore } from '../../../../plugin/repairs/restore/new-control-plane.ts';
import { certificate, inspected } from '../../diagnosis/inspections.ts';
import { nodeStateOf, without } from './facts.ts';

const members = ['cp1', 'cp2'].map((name, at) => ({ id: `${at}`, name, peerUrls: [], learner: false }));
const node = nodeStateOf('cp1', { kubernetesCas: ['new'], members });

test.each([
  ['its own snapshot', node, true, 'new', undefined],
  ['its own snapshot from before the CA was replaced', node, true, 'old', true],
  ['a snapshot from before kubeadm init', node, false, 'old', true],
  ['a snapshot from before kubeadm init with the old keys', node, false, 'new', false],
  ['an agent that lacks the step', without(node, 'kubernetesCas'), false, 'old', undefined],
])('decides what a restore publishes, given %s', (_, state, isOurs, ca, hasNewCa) => {
  const snapshot = { clusterUid: 'uid', authorities: [ca] };
  expect(publicationAfterRestore({ snapshot, isOurs, nodeStates: [state], keep: [] })?.hasNewCa).toBe(hasNewCa);
});

const [oldServer, newServer] = ['https://10.0.0.99:6443', 'https://10.0.0.11:6443'];
const moved = { from: '10.0.0.99:6443', to: '10.0.0.11:6443' };

test("a restore of the cluster's own snapshot keeps the present address, and leaves the workers alone", () => {
  const snapshot = { clusterUid: 'uid', authorities: ['new'] };
  expect(
    publicationAfterRestore({ snapshot, isOurs: true, nodeStates: [node], keep: [], addressChange: moved }),
  ).toMatchObject({ step: { endpoint: moved.to }, hasNewCa: false, isOnlyAddress: true });
});

/** Nodes with these servers in admin.conf, and these names in the API server's certificate. */
function nodesWith(servers: readonly string[], names: string[]) {
  const { facts, ...certificateReport } = certificate('etcd-server');
  const changes = servers.map((server) => ({
    controlPlane: [
      { ...certificateReport, role: 'admin.conf' as const, kubeconfig: { file: 'admin.conf', server, trusts: [] } },
      { ...certificateReport, role: 'apiserver' as const, facts: facts && { ...facts, names } },
    ],
  }));
  return reachableNodes(inspected(changes));
}

type Published = Parameters<typeof chooseAddressChange>[2];
const outdated: Published = { server: oldServer, outdated: ['endpoint'], endpoint: moved };

test.each<[what: string, adminConf: string[], names: string[], published: Published, to: string | undefined]>([
  ['nothing has changed', [oldServer], ['10.0.0.99'], { server: oldServer, outdated: [] }, undefined],
  ['the old address still works', [newServer], ['10.0.0.99'], { server: newServer, outdated: [] }, moved.to],
  ['an earlier restore brought the old one back', [newServer], [], outdated, moved.to],
  ['the workers use a proxy', [newServer], [], { ...outdated, mayBeIntended: true }, undefined],
  ['it is down, and its node has moved', [newServer], ['10.0.0.11'], undefined, moved.to],
  ['it is down, and has a new name', ['https://api:443'], ['10.0.0.99'], undefined, 'api:443'],
  ['it is down, and admin.conf bypasses a load balancer', [newServer], ['10.0.0.99'], undefined, undefined],
  ['it is down, and admin.conf has the loopback address', ['https://127.0.0.1:6443'], [], undefined, undefined],
  ['it is down, and the nodes disagree', [newServer, 'https://10.0.0.12:6443'], [], undefined, undefined],
])("finds the cluster's present address if %s", (_, adminConf, names, published, to) => {
  expect(chooseAddressChange(oldServer, nodesWith(adminConf, names), published)?.to).toBe(to);
});

const report: PublicationReport = {
  outdated: ['ca', 'tokens'],
  wasReplaced: false,
  controlPlane: ['cp1', 'cp2', 'lost', 'reports'],
  cutOff: ['cp1', 'cp2', 'lost', 'worker'].map((name) => ({ name, isControlPlane: name !== 'worker' })),
};

test.each<[string, typeof node, Partial<PublicationReport>, string[]]>([
  ['removes only a silent Node that has no member', node, {}, ['cp1', 'cp2', 'reports']],
  ['removes no Node if the CA is the same', node, { outdated: ['endpoint'] }, report.controlPlane],
  ['removes no Node if the members are unknown', without(node, 'members'), {}, report.controlPlane],
  ['removes no Node if etcd is external', without(node, 'etcd'), {}, report.controlPlane],
])('certs publish %s', (_, state, change, keep) => {
  const facts = { id: 'b-22222', now: new Date(), by: 'admin', cluster: { name: 'demo', uid: 'uid' }, workers: [] };
  const { plan } = planPublish({ ...facts, report: { ...report, ...change }, nodeStates: [state] });
  expect(allSteps(plan)).toMatchObject([{ does: { keep } }]);
});

test.each<[string, Partial<PublicationReport>, object]>([
  ['repairs objects that cut off the workers', {}, { severity: 'critical', remedies: [{ kind: 'publish' }] }],
  ['only warns if the difference may be intended', { mayBeIntended: true }, { severity: 'warning', remedies: [] }],
  ['names a worker that is left', { outdated: [], wasReplaced: true }, { rule: 'worker-cut-off', where: ['worker'] }],
  ['is silent once all workers report', { outdated: [], wasReplaced: true, cutOff: [] }, []],
])('doctor %s', (_, change, expected) => {
  const publication = { ...report, ...change, sshTargets: [] };
  expect({ found: formerControlPlaneRule({ ...inspected(), publication }) }).toMatchObject({ found: expected });
});

test("doesn't take a dead node's address for the cluster's, if admin.conf bypasses a load balancer", () => {
  const survivors = nodesWith(['https://10.0.0.77:6443'], ['10.0.0.99']);
  const deadNode = { name: 'cp9', addresses: ['10.0.0.77'] };
  expect(chooseAddressChange(oldServer, survivors, undefined, [deadNode])).toBeUndefined();
});
