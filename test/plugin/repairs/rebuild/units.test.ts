/**
 * Tests rebuilding a control plane that was set up by hand: its files go into a bundle, from which the files of a new
 * machine are made.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { beforeAll, expect, test } from '@jest/globals';
import { collectRecoveryBundleFiles } from '../../../../agent/backup/collect-bundle.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import { bundleIndexPath, readBundleIndex } from '../../../../core/backups/bundle/contents.ts';
import { findMissingOptionalFiles, findMissingFiles } from '../../../../core/backups/bundle/missing-items.ts';
import { issueKeyPair } from '../../../../core/cluster/certificates/issue-pair.ts';
import { memberProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import { stagedManifestsFolder } from '../../../../core/cluster/operation/paths.ts';
import { systemdNoStartDropIn } from '../../../../core/cluster/operation/workload.ts';
import { filesForMachine } from '../../../../plugin/repairs/rebuild/machine-files.ts';
import { MachineSettings } from '../../../../plugin/repairs/rebuild/machine-settings.ts';
import { readBackedUpNode } from '../../../../plugin/repairs/rebuild/old-node.ts';
import { findCertMissingCaKey, reissuePkiFiles } from '../../../../plugin/repairs/rebuild/reissue-files.ts';
import type { RebuildTarget } from '../../../../plugin/repairs/rebuild/target.ts';
import { missingReferencedFiles } from '../../../../plugin/repairs/rebuild/unwritten-files.ts';
import { scratchRoot } from '../../../agent/host/fs/scratch-root.ts';

const ssl = '/opt/kubernetes/ssl';
const authority = createCertificateAuthority({ clusterName: 'by hand' });
const server = issueKeyPair({ authority, profile: memberProfile('m1', ['10.0.0.1']) });
const units = '/etc/systemd/system';
const host = {
  [`${ssl}/ca.pem`]: authority.certificate,
  [`${ssl}/ca-key.pem`]: authority.key,
  [`${ssl}/server.pem`]: server.certificate,
  [`${ssl}/server-key.pem`]: server.key,
  [`${units}/etcd.service`]: `[Service]\nUser=etcd\nExecStart=/usr/bin/etcd --name etcd-1 --data-dir /data/etcd \\
  --initial-advertise-peer-urls https://10.0.0.1:2380 --initial-cluster-state existing \\
  --initial-cluster etcd-1=https://10.0.0.1:2380,etcd-2=https://10.0.0.2:2380\n`,
  [`${units}/kube-apiserver.service`]:
    '[Service]\nEnvironmentFile=/etc/kubernetes/apiserver\nExecStart=/usr/bin/kube-apiserver $ETCD $TLS\n',
  '/etc/kubernetes/apiserver': `ETCD="--etcd-servers=https://10.0.0.1:2379,https://10.0.0.2:2379"
TLS="--client-ca-file=${ssl}/ca.pem --tls-cert-file=${ssl}/server.pem --service-account-key-file=${ssl}/server-key.pem"\n`,
  [`${units}/kube-controller-manager.service`]: '[Service]\nExecStart=/usr/bin/kube-controller-manager\n',
  [`${units}/kube-scheduler.service`]: '[Service]\nExecStart=/usr/bin/kube-scheduler --config=/opt/scheduler.yaml\n',
  [`${units}/kubelet.service`]: `[Service]\nExecStart=/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml \\
  --kubeconfig=/etc/kubernetes/kubelet.conf --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf\n`,
  '/var/lib/kubelet/config.yaml': `clientCAFile: ${ssl}/ca.pem\n`,
  '/etc/kubernetes/kubelet.conf': 'client-key: /var/lib/kubelet/pki/kubelet.key\n',
  '/etc/kubernetes/bootstrap-kubelet.conf': 'kind: Config\n',
  '/var/lib/kubelet/pki/kubelet.key': 'key',
  '/opt/scheduler.yaml': 'clientConnection:\n  kubeconfig: /opt/scheduler.kubeconfig\n',
  '/opt/scheduler.kubeconfig': 'server: https://10.0.0.1:6443\n',
};
const place = (number: number) => ({ name: `new${number}`, address: `10.1.0.${number}` });
const machines = [1, 2, 3].map(place);

let target: RebuildTarget;
beforeAll(async () => {
  await using scratch = await scratchRoot(host);
  const files = new Map<string, Buffer>();
  const { signal } = new AbortController();
  for await (const { path, bytes } of collectRecoveryBundleFiles({ root: scratch.root, node: 'm1', signal })) {
    files.set(path, bytes);
  }
  const cluster = { kubelet: undefined, nodes: [] };
  target = { files, cluster, oldNode: readBackedUpNode(files, cluster), machines, endpoint: 'api.example:6443' };
});

const without = (path: string) => new Map([...target.files].filter(([each]) => each !== path));

test('the recovery bundle includes the systemd units and every file that they read', () => {
  expect([...target.files.keys()]).toEqual(expect.arrayContaining(Object.keys(host)));
  expect(findMissingFiles(target.files)).toEqual([]);
  expect(findMissingFiles(without('/opt/scheduler.yaml'))).toEqual([
    '/opt/scheduler.yaml is missing, which kube-scheduler reads (--config)',
  ]);
});

test('reports a file that a unit needs only if a rebuild would not write it', () => {
  expect(missingReferencedFiles(target.files, target.cluster)).toEqual([]);
  const configuration = Buffer.from('tlsPrivateKeyFile: pki/kubelet.key');
  const files = without('/etc/kubernetes/apiserver').set('/var/lib/kubelet/config.yaml', configuration);
  expect(missingReferencedFiles(files, target.cluster)).toEqual([
    expect.stringContaining('/etc/kubernetes/apiserver is missing, but kube-apiserver.service needs it'),
    expect.stringContaining('/var/lib/kubelet/pki/kubelet.key would not be copied, but kubelet.service needs it'),
  ]);
});

test('blocks etcd and the control plane from starting before writing their units', () => {
  const made = new Map(filesForMachine(place(2), target).files.map(({ path, bytes }) => [path, bytes.toString()]));
  const [mark, ...holds] = [...made.keys()].slice(0, 3);
  expect(mark).toBe(`${stagedManifestsFolder}/kube-apiserver.service`);
  expect(holds.sort()).toEqual([
    systemdNoStartDropIn('etcd.service').path,
    systemdNoStartDropIn('kube-apiserver.service').path,
  ]);
  expect(made.get(`${units}/etcd.service`)).toMatch(
    /--name new2 [^]*urls https:\/\/10.1.0.2:2380 --initial-cluster-state new [^]*cluster new2=https:\/\/10.1.0.2:2380\n/,
  );
  expect(made.get('/etc/kubernetes/apiserver')).toContain(
    '=https://10.1.0.1:2379,https://10.1.0.2:2379,https://10.1.0.3:2379"',
  );
  expect(made.get(`${stagedManifestsFolder}/accounts`)).toBe('etcd etcd\n');
});

test('reissues a certificate for the new machine, keeping the key that also signs tokens', () => {
  const issued = reissuePkiFiles(filesForMachine(place(2), target).files, place(2), target);
  expect(issued.map(({ path }) => path)).toEqual([
    `${ssl}/server.pem`,
    '/etc/kubernetes/kubelet.conf',
    '/etc/kubernetes/admin.conf',
  ]);
  expect(issued.slice(1).map(({ mode }) => mode)).toEqual([0o600, 0o600]);
  const certificate = new X509Certificate(issued[0]?.bytes ?? '');
  expect([certificate.checkIP('10.1.0.2'), certificate.checkHost('api.example')]).toEqual(['10.1.0.2', 'api.example']);
  expect(certificate.checkPrivateKey(createPrivateKey(server.key))).toBe(true);
});

test("without the CA's key, accepts only a machine that the old certificates are valid for", () => {
  const keyless = { ...target, files: without(`${ssl}/ca-key.pem`), endpoint: target.oldNode.endpoint };
  expect(findMissingFiles(keyless.files)).toEqual([]);
  expect(findMissingOptionalFiles(keyless.files)).toContainEqual(
    expect.stringContaining('they need the old addresses'),
  );
  expect(findCertMissingCaKey(place(2), keyless)).toBe(`${ssl}/server.pem`);
  const withoutKubelet = { ...keyless, oldNode: { ...keyless.oldNode, kubeletConf: undefined } };
  expect(findCertMissingCaKey({ name: 'm1', address: '10.0.0.1' }, withoutKubelet)).toBeUndefined();
});

test.each([
  ['unicast_src_ip 10.0.0.1\nunicast_peer { 10.0.0.2 }', 'unicast_src_ip 10.1.0.2\nunicast_peer { 10.1.0.1 }'],
  ['bind 10.0.0.1:8443\n server a 10.0.0.1:6443', 'bind 10.1.0.2:8443\n server a 10.1.0.1:6443'],
  ['virtual_ipaddress { 10.0.0.100 }', 'virtual_ipaddress { 10.0.0.100 }'],
])('adapts the load balancer configuration %j to the second machine', (before, after) => {
  const nodes = [{ name: 'm2', addresses: ['10.0.0.2'], isControlPlane: true, labels: {}, taints: [] }];
  expect(new MachineSettings(place(2), { ...target, cluster: { kubelet: undefined, nodes } }).adapt('', before)).toBe(
    after,
  );
});

test.each([
  ['etcd:ssl-cert', 'etcd:ssl-cert'],
  ['etcd:110', 'etcd:0'],
  ['998:998', '0:0'],
])('a file that belonged to %s goes to %s, because numbers differ between machines', (owner, expected) => {
  const path = `${ssl}/server-key.pem`;
  const index = { ...readBundleIndex(target.files), folders: [], files: [{ path, mode: '0640', owner }] };
  const files = new Map(target.files).set(bundleIndexPath, Buffer.from(JSON.stringify(index)));
  const made = filesForMachine(place(2), { ...target, files }).files;
  const owners = made.find((file) => file.path === `${stagedManifestsFolder}/owners`)?.bytes.toString();
  expect(owners).toContain(`0640 ${expected} ${path}\n`);
});
