/**
 * Tests the whole renewal on a node's real files: inspection, doctor, the planner, and the steps that replace the
 * files.
 */
import { type Cluster, clusterOf } from '../../../../plugin/cluster/cluster.ts';
import { X509Certificate } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';
import { findApiServer } from '../../../../agent/api-server/api-server.ts';
import { controlPlaneCertificates } from '../../../../agent/api-server/control-plane-certificates.ts';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { toExecutableStep } from '../../../../agent/operation/steps/drivers.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import { readManifests } from '../../../../agent/runtime/manifest-directory.ts';
import { renewSelfSigned } from '../../../../core/cluster/access/sign-certificate.ts';
import { extendCaValidity } from '../../../../core/cluster/certificates/authority.ts';
import { issueKeyPair } from '../../../../core/cluster/certificates/issue-pair.ts';
import { readKubeconfig } from '../../../../core/cluster/certificates/kubeconfig.ts';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import { allSteps, type Plan } from '../../../../core/cluster/operation/plan.ts';
import type { NodeDetails } from '../../../../core/base/protocol/inspection.ts';
import { buildCertificatesDocument } from '../../../../plugin/repairs/certs/certificate-rows.ts';
import { issuedCertificates, renewalPlanLines } from '../../../../plugin/repairs/certs/renew.ts';
import { reportRemedy } from '../../../../plugin/diagnosis/remedy.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { minimalRenewalScope } from '../../../../plugin/cluster/renew-command.ts';
import { planCaValidityExtensions } from '../../../../plugin/repairs/certs/extended-authorities.ts';
import { planRenew } from '../../../../plugin/repairs/certs/plan-renew.ts';
import { filesBelow, kubeletPem, pki, writeKubeadmPki } from '../../../support/local/kubeadm-pki.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { diagnose } from '../../diagnosis/checked.ts';
import { exits, found, inspected, member } from '../../diagnosis/inspections.ts';
import { nodeStateOf } from '../restore/facts.ts';

let root = '';
beforeEach(() => void (root = temporaryFolder()));
afterEach(() => void jest.useRealTimers());
const read = (file: string) => readFileSync(join(root, file), 'utf8');

async function inspect(more: Partial<NodeDetails> = {}): Promise<Cluster> {
  const on = { root: new HostFilesystem(root), node: 'cp1' };
  const server = await findApiServer(await readManifests(on.root), on);
  const controlPlane = await controlPlaneCertificates(server, undefined, on);
  const { nodes, ...rest } = inspected([{ ...more, certificates: [], controlPlane }], { nowMs: Date.now() });
  return clusterOf({ ...rest, nodes: nodes.slice(0, 1) });
}

function planOf(inspection: Cluster, all = true, state: Partial<NodeState> = {}): Plan {
  const scope = { all, only: undefined };
  const extendedCas = planCaValidityExtensions(inspection, scope).map((extension) => {
    const { file } = extension.source;
    return {
      ...extension,
      certificate: extendCaValidity({ certificate: read(file), key: read(file.replace('.crt', '.key')) }),
    };
  });
  const workloads = ['etcd', 'kube-apiserver', 'kube-scheduler'].map(
    (component) => ({ by: 'process', component }) as const,
  );
  const obstacles = [{ reason: 'kubelet-not-running', what: 'the kubelet is not running', exit: 1 } as const];
  const nodeStates = [{ node: 'cp1', workloads, obstacles, apiServer: { url: 'https://x' }, ...state }];
  return planRenew(
    clusterWith({
      id: 'c-test1',
      now: new Date(),
      by: 'anna',
      inspection,
      nodeStates,
      unreachableNodes: new Map(),
      ...scope,
      extendedCas,
    }),
  );
}

/** Runs the steps that write files, each one twice, as would happen after a crash. */
async function runFileSteps(plan: Plan, way: 'apply' | 'undo'): Promise<void> {
  const context = { root: new HostFilesystem(root), node: 'cp1', operation: plan.id, progress: () => undefined };
  const steps = allSteps(plan).filter(({ does }) => /^(stage|issue|exchange)-/.test(does.kind));
  for (const { does } of way === 'apply' ? steps : steps.toReversed()) {
    for (let round = 0; round < 2; round += 1) {
      await toExecutableStep(does)[way](context as unknown as ConnectedStepContext);
    }
  }
}

const adviceFor = (inspection: Cluster) => [
  ...new Set(
    diagnose(inspection).diagnosis.findings.flatMap(({ rule, commands }) =>
      /^(certificate|authority)-/.test(rule) ? commands : [],
    ),
  ),
];

test.each(['leaves', 'all'] as const)(
  'repairs a node with expired certificates (expired: %s), and can undo the repair',
  async (expire) => {
    writeKubeadmPki(root, 'cp1', expire);
    const [before, sick] = [filesBelow(root), await inspect()];
    const oldLeaf = new X509Certificate(read(`${pki}/apiserver.crt`));
    expect(adviceFor(sick)).toEqual(['kubectl etcd certs renew --all']);
    const finding = diagnose(sick).diagnosis.findings.find(({ rule }) => rule === 'certificate-expired');
    expect(finding?.remedies?.map(reportRemedy)).toEqual([{ args: ['certs', 'renew', '--all'] }]);
    const plan = planOf(sick);
    await runFileSteps(plan, 'apply');
    expect(minimalRenewalScope(await inspect())).toBeUndefined();
    const ca = new X509Certificate(read(`${pki}/ca.crt`));
    expect(oldLeaf.checkIssued(ca) && oldLeaf.verify(ca.publicKey)).toBe(true);
    await runFileSteps(plan, 'undo');
    expect(filesBelow(root)).toEqual(before);
  },
);

test.each([
  ['none', /^ {2}cp1 {2}\d+ certificates, the first expires in \d+ days$/m],
  ['leaves', /^ {2}cp1 {2}(\d+) certificates, \1 expired$/m],
] as const)('the plan counts the certificates instead of listing them (expired: %s)', async (expired, line) => {
  writeKubeadmPki(root, 'cp1', expired);
  const inspection = await inspect();
  const text = String(renewalPlanLines(planOf(inspection), inspection, true));
  expect(text).toMatch(line);
  expect(text.match(/^ {2}cp1 /gm)).toHaveLength(1);
});

/** Re-signs a certificate so that it expires some days from now. */
function expireIn(days: number, file: string): void {
  const notAfter = new Date(Date.now() + days * 24 * 3_600_000);
  writeFileSync(join(root, file), renewSelfSigned(new X509Certificate(read(file)), read(`${pki}/ca.key`), notAfter));
}

test.each([
  [
    'a certificate has a long lifetime',
    () => expireIn(400, `${pki}/apiserver.crt`),
    /unless noted[^]*apiserver.crt will be valid until/,
  ],
  ['the kubelet has no certificate', () => rmSync(join(root, kubeletPem)), /current.pem +is missing/],
  ['the CA expires soon', () => expireIn(40, `${pki}/ca.crt`), /the CA \S+\/ca.crt expires first/],
  ['the CA has expired', () => expireIn(-1, `${pki}/ca.crt`), /first extend the CA \S+\/ca.crt until/],
])('the plan shows the dates that the new files really get if %s', async (_, change, said) => {
  writeKubeadmPki(root, 'cp1', 'none');
  change();
  const inspection = await inspect();
  const plan = planOf(inspection);
  const text = String(renewalPlanLines(plan, inspection, true));
  await runFileSteps(plan, 'apply');
  expect(text).toMatch(said);
  const commonDay = /valid until ([\d-]{10})/.exec(text)?.[1] ?? '';
  const shown = new Map(
    issuedCertificates(plan, buildCertificatesDocument(inspection)).map(({ file }) => [file, commonDay]),
  );
  for (const [, file = '', day = ''] of text.matchAll(
    /^ {2}(?:cp1 |first extend the CA) (\/\S+).* until ([\d-]{10})/gm,
  )) {
    shown.set(file, day);
  }
  expect(shown.size).toBeGreaterThanOrEqual(7);
  for (const [file, day] of shown) {
    const pem = file.endsWith('.conf') ? readKubeconfig(read(file), file).client?.certificate : read(file);
    // Allow for a midnight between planning and issuing.
    const expiryMs = new X509Certificate(pem ?? '').validToDate.getTime();
    const days = [expiryMs - 60_000, expiryMs, expiryMs + 1_000].map((ms) => new Date(ms).toISOString().slice(0, 10));
    expect(days.map((day) => `${file} ${day}`)).toContain(`${file} ${day}`);
  }
});

test('gets the kubelet running before it stops anything', async () => {
  writeKubeadmPki(root, 'cp1', 'all');
  expect(
    allSteps(planOf(await inspect()))
      .map(({ does }) => does.kind)
      .join(' '),
  ).toBe(
    'stage-authorities issue-certificates issue-kubeconfigs settle exchange-files restart-kubelet ' +
      'stop exchange-certificates exchange-files start settle start start publish-authority',
  );
});

test('without --all, says why the kubelet is down and what to run', async () => {
  writeKubeadmPki(root, 'cp1', 'leaves');
  const inspection = await inspect();
  expect(() => planOf(inspection, false)).toThrow(
    expect.objectContaining({ why: expect.stringContaining('expired'), next: 'kubectl etcd certs renew --all' }),
  );
});

test("issues the kubelet's certificate if it was deleted", async () => {
  writeKubeadmPki(root, 'cp1', 'none');
  rmSync(join(root, kubeletPem));
  await runFileSteps(planOf(await inspect()), 'apply');
  expect(new X509Certificate(read(kubeletPem)).subject).toBe('O=system:nodes\nCN=system:node:cp1');
});

test.each([
  [
    'the CA has expired and its key is missing',
    'all',
    'ca.key',
    /none of the nodes that answer has its key.*openssl x509/,
  ],
  [
    "certificates have expired and the CA's key is missing",
    'leaves',
    'ca.key',
    /the key of .*ca.crt is not on the node; renew it on the machine that has its CA's key/,
  ],
  ["the API server's certificate is missing", 'none', 'apiserver.crt', /kubeadm init phase certs apiserver/],
] as const)(
  'doctor advises a manual fix, not a renewal that would be refused, if %s',
  async (_, expire, gone, advice) => {
    writeKubeadmPki(root, 'cp1', expire);
    rmSync(join(root, pki, gone));
    const inspection = await inspect();
    const said = diagnose(inspection).diagnosis.findings.flatMap(({ evidence, commands }) => [
      ...evidence,
      ...commands,
    ]);
    expect(said.join('; ')).toMatch(advice);
    expect(adviceFor(inspection).join('; ')).not.toContain('cannot renew');
    expect(adviceFor(inspection).join('; ')).not.toContain('kubectl etcd certs renew');
    expect(() => planOf(inspection)).toThrow(expect.objectContaining({ exit: 5 }));
  },
);

test("adds the names that the API server's clients have rejected, as for a certificate from another node", async () => {
  writeKubeadmPki(root, 'cp1', 'none');
  const { nodes, ...rest } = await inspect({ member: member(0, ['cp1']) });
  const names = nodes[0]?.details?.controlPlane?.find(({ role }) => role === 'apiserver')?.facts?.names ?? [];
  const login = { kind: 'login', holder: 'kube-scheduler', file: '/a', trouble: 'rejected', why: '' } as const;
  const problems = [{ ...login, uncovered: { host: '10.0.9.9', names } }];
  const kubernetes = { writes: [], leaders: [], checks: [{ name: 'logins', problems }] };
  const inspection = clusterOf({ ...rest, nodes: nodes.map((node) => ({ ...node, kubernetes })) });
  const { remedies } = found(inspection, 'api-server-names');
  expect(remedies?.map(reportRemedy)).toEqual([{ args: ['certs', 'renew', 'cp1', '--all'] }]);
  const plan = planOf(inspection, true, { obstacles: [] });
  expect(String(renewalPlanLines(plan, inspection, true))).toContain('apiserver.crt gets 10.0.9.9 added');
  await runFileSteps(plan, 'apply');
  const { subjectAltName } = new X509Certificate(read(`${pki}/apiserver.crt`));
  for (const name of [...names, '10.0.9.9']) expect(subjectAltName).toContain(name);
});

test("doctor advises only the last resort if the API server's certificate is lost, and no API server works", async () => {
  writeKubeadmPki(root, 'cp1', 'none');
  rmSync(join(root, pki, 'apiserver.crt'));
  const advice = adviceFor(await inspect({ apiServer: undefined }));
  expect(advice.at(-1)).toContain('kubectl etcd rebuild --in-place');
  expect(advice.join()).not.toContain('kubeadm');
});

test('skips an API server certificate from another CA, and says so', async () => {
  writeKubeadmPki(join(root, 'other'), 'cp1', 'none');
  writeKubeadmPki(root, 'cp1', 'none');
  for (const file of [`${pki}/apiserver.crt`, `${pki}/apiserver.key`]) {
    writeFileSync(join(root, file), read(`other/${file}`));
  }
  const [before, inspection] = [read(`${pki}/apiserver.crt`), await inspect()];
  expect(adviceFor(inspection)).toEqual([]);
  const plan = planOf(inspection);
  await runFileSteps(plan, 'apply');
  expect(read(`${pki}/apiserver.crt`)).toBe(before);
  expect(plan.aftermath?.[0]?.what).toMatch(/apiserver.crt on cp1 is not renewed: it comes from another CA/);
});

test('adds and removes alternative names when reissuing a certificate', () => {
  const authority = writeKubeadmPki(root, 'cp1', 'none');
  const change = (old: string, add: string[], remove: string[]) =>
    issueKeyPair({ authority, old, names: { add, remove } }).certificate;
  const first = change(read(`${pki}/apiserver.crt`), ['10.0.0.1', 'fd00::1'], []);
  const second = change(first, ['10.0.0.2', 'n'], ['10.0.0.1', 'fd00:0::1']);
  expect(new X509Certificate(second).subjectAltName).toBe('IP Address:10.0.0.2, DNS:n');
});

async function planWithoutData(more: Partial<NodeState> = {}): Promise<Plan> {
  writeKubeadmPki(root, 'cp1', 'leaves');
  const { etcd, places, workloads } = nodeStateOf('cp1');
  return planOf(await inspect(exits('stopped by a signal')), true, {
    etcd,
    workloads,
    places: places && { ...places, hasMember: false },
    ...more,
  });
}

test('keeps an empty etcd stopped when it restarts the kubelet', async () => {
  const { phases } = await planWithoutData();
  expect(phases.map(({ name }) => name)).toEqual(['prepare', 'keep-stopped', 'kubelets', 'exchange']);
  expect(phases[1]?.steps).toMatchObject([{ does: { workloads: [{ component: 'etcd' }], startsAgain: false } }]);
});

test.each<[string, Partial<NodeState>]>([
  [
    "etcd's disk isn't mounted",
    { data: { missingMount: '/var/lib/etcd', setAside: [], listenPeerUrls: [], peers: [] } },
  ],
  ["an empty etcd can't be stopped", { obstacles: [{ reason: 'runtime-without-pods', what: 'no pods', exit: 1 }] }],
])('refuses to revive the kubelet if %s', async (_, state) => {
  await expect(planWithoutData(state)).rejects.toThrow(/restarting the kubelet would also start etcd/);
});

/** Writes a PKI, then sets the clock back by two years. */
function writeEarlyPki(): void {
  writeKubeadmPki(root, 'cp1', 'none');
  const { validFromDate } = new X509Certificate(read(`${pki}/ca.crt`));
  jest.useFakeTimers({ now: validFromDate.getTime() - 730 * 86_400_000, advanceTimers: true });
}

test('backdates what is not valid yet, and the result still works if the clock was behind after all', async () => {
  writeEarlyPki();
  const early = await inspect();
  expect(adviceFor(early).join()).toMatch(/if a clock is behind.*if the clocks are right.*certs renew --all/);
  expect(diagnose(early).diagnosis.findings.flatMap(({ remedies = [] }) => remedies)).toEqual([]);
  await runFileSteps(planOf(early), 'apply');
  expect(adviceFor(await inspect())).toEqual([]);
  jest.useRealTimers();
  expect(adviceFor(await inspect())).toEqual([]);
});

test("refuses to backdate a CA that is valid by another machine's clock", async () => {
  writeKubeadmPki(root, 'cp1', 'none');
  const cluster = await inspect();
  const nodes = cluster.nodes.map((node) => ({ ...node, clock: { aheadMs: -cluster.nowMs, uncertaintyMs: 1 } }));
  expect(() => planOf(clusterOf({ ...cluster, nodes }))).toThrow("behind another machine's");
});

test.each(['ca.crt', 'apiserver-kubelet-client.crt'])(
  'does not overwrite %s if the wrong flag names it',
  async (name) => {
    writeKubeadmPki(root, 'cp1', 'none');
    const manifest = '/etc/kubernetes/manifests/kube-apiserver.yaml';
    writeFileSync(join(root, manifest), read(manifest).replace('/apiserver.crt', `/${name}`));
    const inspection = await inspect();
    expect(() => planOf(inspection)).toThrow(`would overwrite ${pki}/${name}`);
    expect(adviceFor(inspection)[0]).toContain('correct the flag');
  },
);
