import { createPrivateKey, X509Certificate } from 'node:crypto';
import { expect, test } from '@jest/globals';
import { kubeadmIssuedFiles } from '../../../../core/backups/bundle/missing-items.ts';
import { issueKeyPair } from '../../../../core/cluster/certificates/issue-pair.ts';
import { memberProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import {
  hasKubeadm,
  issueKubeletClientCert,
  issuePkiFiles,
  findMissingPkiInput,
} from '../../../../plugin/repairs/rebuild/issue-files.ts';
import { readBackedUpNode } from '../../../../plugin/repairs/rebuild/old-node.ts';
import { bundleFiles } from '../../../core/backups/bundle/bundle-files.ts';
import { lostCluster, newMachine } from './lost-cluster.ts';

const pki = '/etc/kubernetes/pki';
const files = new Map(bundleFiles());
const certificateOf = (ca: string, organizations: readonly string[] = []) => {
  const [certificate = '', key = ''] = ['crt', 'key'].map((suffix) => files.get(`${pki}/${ca}.${suffix}`)?.toString());
  const profile = { ...memberProfile('cp1', ['10.99.0.11', 'api.example']), organizations: [...organizations] };
  return issueKeyPair({ authority: { certificate, key }, profile }).certificate;
};
for (const path of kubeadmIssuedFiles(pki)) files.set(path, Buffer.from(certificateOf('ca', ['system:masters'])));
for (const name of ['admin', 'controller-manager', 'scheduler']) {
  const held = Buffer.from(certificateOf('ca', [`group:${name}`])).toString('base64');
  const text = `server: https://api.example:6443\nclient-certificate-data: ${held}\n`;
  files.set(`/etc/kubernetes/${name}.conf`, Buffer.from(text));
}
files.set('/var/lib/kubelet/config.yaml', Buffer.from('address: 10.99.0.11\n'));
files.set(
  '/var/lib/kubelet/kubeadm-flags.env',
  Buffer.from('KUBELET_KUBEADM_ARGS="--node-ip=10.99.0.11 --hostname-override=cp1"\n'),
);
const kubeadm = { text: '', kubernetesVersion: 'v1.30.1', controlPlaneEndpoint: undefined };
const cluster = { kubeadm, kubelet: undefined, nodes: [] };
const old = readBackedUpNode(files, cluster);
const issued = issuePkiFiles(
  { name: 'new1', address: '10.1.0.1' },
  { files, oldNode: old, cluster, machines: [], endpoint: 'new.example:7443' },
);
const made = new Map(issued.map(({ path, bytes }) => [path, bytes.toString()]));

test('issues certificates for the new name and address from their original CAs', () => {
  for (const [name, ca] of [
    ['apiserver', 'ca'],
    ['apiserver-kubelet-client', 'ca'],
    ['apiserver-etcd-client', 'etcd/ca'],
    ['etcd/peer', 'etcd/ca'],
    ['front-proxy-client', 'front-proxy-ca'],
  ]) {
    const certificate = new X509Certificate(made.get(`${pki}/${name}.crt`) ?? '');
    expect(certificate.verify(new X509Certificate(files.get(`${pki}/${ca}.crt`) ?? '').publicKey)).toBe(true);
    expect(certificate.checkPrivateKey(createPrivateKey(made.get(`${pki}/${name}.key`) ?? ''))).toBe(true);
    expect(certificate.subject).toBe('O=system:masters\nCN=new1');
    expect([certificate.checkHost('api.example'), certificate.checkHost('cp1')]).toEqual(['api.example', undefined]);
    expect(['10.1.0.1', '::1', '10.99.0.11'].map((each) => certificate.checkIP(each))).toEqual([
      '10.1.0.1',
      '::1',
      undefined,
    ]);
    expect(certificate.checkHost('new.example') !== undefined).toBe(name === 'apiserver');
  }
});

test('a certificate that names no usage is replaced by one that is good for servers and clients', () => {
  const unrestricted = files.get(`${pki}/ca.crt`) ?? Buffer.alloc(0);
  expect(new X509Certificate(unrestricted).keyUsage).toBeUndefined();
  const all = new Map(files).set(`${pki}/apiserver-kubelet-client.crt`, unrestricted);
  const [certificate] = issueKubeletClientCert({ files: all, oldNode: old });
  expect(new X509Certificate(certificate?.bytes ?? '').keyUsage).toEqual(['1.3.6.1.5.5.7.3.1', '1.3.6.1.5.5.7.3.2']);
});

test('writes kubeconfigs with the new endpoints and the original groups', () => {
  const userIn = (text: string) =>
    new X509Certificate(Buffer.from(/client-certificate-data: (\S+)/.exec(text)?.[1] ?? '', 'base64')).subject;
  for (const [name, server, subject] of [
    ['admin', 'new.example:7443', 'O=group:admin\nCN=new1'],
    ['scheduler', '10.1.0.1:6443', 'O=group:scheduler\nCN=new1'],
    ['kubelet', 'new.example:7443', 'O=system:nodes\nCN=system:node:new1'],
  ]) {
    const text = made.get(`/etc/kubernetes/${name}.conf`) ?? '';
    expect(text).toContain(`    server: https://${server}\n`);
    expect(userIn(text)).toBe(subject);
  }
  expect(made.get('/var/lib/kubelet/config.yaml')).toBe('address: 10.1.0.1\n');
  expect(made.get('/var/lib/kubelet/kubeadm-flags.env')).toBe(
    'KUBELET_KUBEADM_ARGS="--node-ip=10.1.0.1 --hostname-override=new1"\n',
  );
});

test('ignores a kubeadm of another minor version, and names the file that the bundle lacks', () => {
  expect(['v1.30.9', 'v1.31.1', undefined].map((version) => hasKubeadm({ kubeadm: version }, cluster))).toEqual([
    true,
    false,
    false,
  ]);
  expect(findMissingPkiInput(files, old)).toBeUndefined();
  expect(findMissingPkiInput(new Map([...files].filter(([path]) => !path.endsWith('admin.conf'))), old)).toBe(
    '/etc/kubernetes/admin.conf',
  );
});

test("leaves no value of a lost machine in the certificates or the kubelet's files", () => {
  const { target, lostValues } = lostCluster();
  const authority = { certificate: String(files.get(`${pki}/ca.crt`)), key: String(files.get(`${pki}/ca.key`)) };
  const hosts = [...target.oldNode.hosts, ...target.cluster.nodes.flatMap(({ addresses }) => addresses)];
  const model = Buffer.from(
    issueKeyPair({ authority, profile: memberProfile(target.oldNode.name, hosts) }).certificate,
  );
  const all = new Map([...files, ...target.files, ...kubeadmIssuedFiles(pki).map((path) => [path, model] as const)]);
  const text = issuePkiFiles(newMachine(1), { ...target, files: all })
    .filter(({ path }) => /\.(?:crt|yaml|env)$/.test(path))
    .map(({ path, bytes }) => (path.endsWith('.crt') ? new X509Certificate(bytes).subjectAltName : String(bytes)))
    .join('\n');
  expect([...lostValues, 'FD00:'].filter((value) => text.includes(value))).toEqual([]);
  expect(text).toContain('172.20.0.51');
}, 60_000);
