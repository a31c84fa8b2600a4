/**
 * Rebuilds a hardened cluster on a machine unlike the old one, and lets kubeadm go on with it. The cluster has a second
 * network, AlwaysPullImages, serverTLSBootstrap, edited manifests, no controlPlaneEndpoint, and a webhook that fails closed.
 */
import { afterAll, beforeAll, expect, jest } from '@jest/globals';
import { copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { runOnNode } from '../lab/machine.ts';
import { startRegistry, type Registry } from '../lab/registry.ts';
import { spareOf, wipeSpare } from '../lab/spare.ts';
import { labUpgradeFlags } from '../lab/upgrade.ts';
import { nodeNumber } from '../lab/where.ts';
import { worker } from '../lab/worker/worker.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { nightly, testAll } from '../support/local/tier.ts';
import { becomesAnother, expectWholeAtNewAddresses, openRebuilding, type Rebuilding } from './rebuilding.ts';
import { consent } from './restoring.ts';
import { labJoinFlags } from './join.ts';

const storyMs = 900_000;
jest.setTimeout(storyMs);
const [first, spare] = [nodeNumber(1), spareOf({ count: 1 })];
const shell = (script: string, node = first) =>
  runOnNode(node, ['sh', '-ec', `export KUBECONFIG=/etc/kubernetes/admin.conf; cd /root; ${script}`], {
    timeoutMs: 400_000,
  });

/** Allows everything. Like Kyverno, it keeps setting its webhook back to fail closed. */
const policyServer = `
  const read = (name) => fs.readFileSync('/var/run/secrets/kubernetes.io/serviceaccount/' + name, 'utf8');
  https.createServer({ key: process.env.key, cert: process.env.cert }, async (asked, answer) => {
    const { request, ...review } = await require('stream/consumers').json(asked);
    answer.setHeader('content-type', 'application/json').end(JSON.stringify({ ...review, response: { uid: request.uid, allowed: true } }));
  }).listen(8443);
  setInterval(() => https.request({
    host: process.env.KUBERNETES_SERVICE_HOST, ca: read('ca.crt'), method: 'PATCH',
    path: '/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/policy',
    headers: { authorization: 'Bearer ' + read('token'), 'content-type': 'application/strategic-merge-patch+json' },
  }, (reply) => reply.resume()).on('error', () => {}).end('{"webhooks":[{"name":"pods.policy.test","failurePolicy":"Fail"}]}'), 500);`;
/** Installs the CNI configuration that `loseControlPlane` has held back. */
const networkPlugin = `fs.copyFile('/cni/held', '/cni/net.d/10-lab.conflist', () => setInterval(() => {}, 1e6))`;

function workload(kind: string, name: string, program: string, more: { pod: object; container: object }): string {
  const labels = { app: name };
  const container = {
    name,
    image: 'k8s.gcr.io/kubectl-etcd-lab/runtime:lab',
    command: ['node', '-e', program],
    ...more.container,
  };
  const template = {
    metadata: { labels },
    spec: { terminationGracePeriodSeconds: 1, containers: [container], ...more.pod },
  };
  return JSON.stringify({
    apiVersion: 'apps/v1',
    kind,
    metadata: { name, namespace: name },
    spec: { selector: { matchLabels: labels }, template },
  });
}

const policy = workload('Deployment', 'policy', policyServer, {
  pod: {},
  container: {
    envFrom: [{ secretRef: { name: 'tls' } }],
    readinessProbe: { tcpSocket: { port: 8443 }, periodSeconds: 2 },
  },
});
const network = workload('DaemonSet', 'network', networkPlugin, {
  pod: {
    hostNetwork: true,
    tolerations: [{ operator: 'Exists' }],
    volumes: [{ name: 'cni', hostPath: { path: '/etc/cni' } }],
  },
  container: { volumeMounts: [{ name: 'cni', mountPath: '/cni' }] },
});
const addsWebhook = `kubectl create namespace policy; kubectl create namespace network
openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=policy -addext subjectAltName=DNS:policy.policy.svc
kubectl -n policy create secret generic tls --from-file key --from-file cert
kubectl create clusterrolebinding policy --clusterrole cluster-admin --serviceaccount policy:default
kubectl create -f - <<'END'\n${policy}\n${network}\nEND
kubectl -n policy expose deployment policy --port 443 --target-port 8443
kubectl -n policy rollout status deployment policy --timeout 90s
kubectl create -f - <<END
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
- name: pods.policy.test
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: policy, name: policy}, caBundle: $(base64 -w0 cert)}
  rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]
  namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, policy]}]}
END`;

const toOldAddress = `'s#server: https://.*:6443#server: https://${first.address}:6443#'`;
const plugins = 'NodeRestriction,AlwaysPullImages';
const hardens = String.raw`ip address add 10.98.0.11/24 dev eth0
edit() { kubectl -n $1 get configmap $2 -o yaml | sed "$3" | kubectl replace -f -; }
edit kube-system kubeadm-config '/controlPlaneEndpoint/d; s/apiServer: {}/apiServer: {extraArgs: [{name: enable-admission-plugins, value: "${plugins}"}]}/'
edit kube-system kubelet-config 's/^\( *\)kind: KubeletConfiguration/&\n\1serverTLSBootstrap: true/'
echo 'serverTLSBootstrap: true' >> /var/lib/kubelet/config.yaml
edit kube-system kube-proxy ${toOldAddress}
edit kube-public cluster-info ${toOldAddress}
cd /etc/kubernetes; sed -i ${toOldAddress} *.conf
manifest() { sed "$2" manifests/$1.yaml > edited; mv edited manifests/$1.yaml; }
manifest kube-apiserver 's/=NodeRestriction/=${plugins}\n    - --event-ttl=2h/'
manifest etcd 's#--listen-metrics-urls=.*#&,http://10.98.0.11:2381#'`;

let story: Rebuilding;
let registry: Registry | undefined;
beforeAll(async () => {
  story = await openRebuilding({ count: 1, virtualIp: undefined });
  registry = await startRegistry(worker);
  for (const node of [first, worker]) await shell(registry.useCommand, node);
  await shell(addsWebhook);
  await shell(hardens);
  const isMirrored = async () => {
    const pods = await shell('kubectl -n kube-system get pods etcd-cp1 kube-apiserver-cp1 -o yaml').catch(String);
    return /10\.98\.0\.11[^]*AlwaysPullImages[^]*imagePullPolicy: Always/.test(pods) || 'not yet';
  };
  await until('the edited mirror pods', isMirrored, { timeoutMs: 240_000, intervalMs: 3_000 });
  done(await story.stage.lab.etcdctl('cp1', ['snapshot', 'save', '/root/nightly.db']));
  await shell('tar -czf pki.tar.gz /etc/kubernetes/pki');
  for (const name of ['nightly.db', 'pki.tar.gz']) {
    await copyFile(join(first.root, 'root', name), join(story.stage.work, name));
  }
  await story.backUp();
  await copyFile(story.stage.accessFile, join(story.stage.work, 'access.json'));
}, storyMs);
afterAll(async () => {
  registry?.[Symbol.dispose]();
  await story.close();
}, storyMs);

/** The new machine's first address is in the second network. It can't reach the webhook until the network plugin runs. */
async function loseControlPlane(): Promise<void> {
  await Promise.all([story.stage.lab.happens('wipe', 'cp1'), wipeSpare()]);
  await shell(`sed -i ${toOldAddress} /etc/kubernetes/kubelet.conf; systemctl restart kubelet`, worker);
  const rule = 'OUTPUT -p tcp --dport 8443 -j REJECT';
  await shell(`ip address add 10.98.0.21/24 dev eth0; ${becomesAnother(1)}
    mv /etc/cni/net.d/10-lab.conflist /etc/cni/held; iptables-legacy -I ${rule}
    systemd-run sh -c 'until [ -e /etc/cni/net.d/10-lab.conflist ]; do sleep 1; done; iptables-legacy -w -D ${rule}'`);
  for (const node of [first, spare]) await shell(registry?.useCommand ?? 'false', node);
}

const rebuild = (...source: string[]) =>
  story.plugin(
    'rebuild',
    '--snapshot',
    ...source,
    '--ssh',
    'deploy@ssh-cp1,deploy@ssh-worker1',
    '--endpoint',
    '10.99.0.21:6443',
    ...consent,
  );

/** Runs the commands that the rebuild has listed as still to do. */
async function followAdvice(output: string): Promise<void> {
  const [plan, left = ''] = output.split('does not fully work yet');
  expect(plan).toMatch(/warning: the webhook pods\.policy\.test fails closed.*daemonset\/network/);
  expect(left).toMatch(/not Ready: new1[^]*--replicas 0[^]*certificate approve/);
  await shell((left.match(/^ +kubectl .*/gm) ?? []).join('\n'));
  await story.untilWorkloadsWork();
  await shell('kubectl -n kube-system logs etcd-new1 --tail 1');
}

async function expectNewSettings(): Promise<void> {
  const files = await shell(
    'cat /etc/kubernetes/manifests/* /var/lib/kubelet/*.env; kubectl -n kube-system get configmap kubeadm-config -o yaml',
  );
  expect(files).not.toMatch(/10\.9[89]\.0\.11|cp1|imagePullPolicy: Always/);
  expect(files).toContain('http://10.98.0.21:2381');
}

async function expectKubeadmToGoOn(): Promise<void> {
  // An upgrade to the same version generates the manifests anew.
  const flags = async () => (await shell('grep -ho -e "--.*" /etc/kubernetes/manifests/kube-*')).split('\n').sort();
  const before = await flags();
  await shell(
    `kubeadm upgrade apply ${story.stage.lab.kubernetesVersion} ${labUpgradeFlags.join(' ')} --etcd-upgrade=false`,
  );
  // As on any cluster, kubeadm drops a flag that was only added by hand.
  expect([...(await flags()), '--event-ttl=2h'].sort()).toEqual(before);

  const key = '$(kubeadm init phase upload-certs --upload-certs --config cluster.yaml | tail -n 1)';
  const command =
    await shell(`kubectl -n kube-system get configmap kubeadm-config -o jsonpath={.data.ClusterConfiguration} > cluster.yaml
    kubeadm token create --print-join-command --certificate-key ${key}`);
  await shell(`${command.trim()} ${labJoinFlags({ nodes: [spare] }, spare.name)} --skip-phases=preflight`, spare);
  await shell(`kubectl wait nodes --all --for condition=Ready --timeout 90s
    kubectl -n kube-system wait pod/kube-apiserver-${spare.name} --for condition=Ready --timeout 90s`);
  const { stdout } = done(await story.stage.lab.etcdctl('cp1', ['member', 'list']));
  expect(stdout.match(/(?<=, started, )\w+(?=.*false$)/gm)?.sort()).toEqual([spare.name, 'new1']);
}

testAll('rebuilds from an etcdctl snapshot on the machine, once that machine is fit', async () => {
  await loseControlPlane();
  await copyFile(join(story.stage.work, 'nightly.db'), join(first.root, 'root/nightly.db'));
  const source = ['node://new1/root/nightly.db', '--pki', 'pki.tar.gz'];
  const containerd = (edit: string) => `sed -i '${edit}' /etc/containerd/config.toml; systemctl restart containerd`;
  await shell(`${containerd('1i disabled_plugins = ["io.containerd.grpc.v1.cri"]')}
      sysctl net.ipv4.ip_forward=0; mount --bind -o ro /usr /usr`);
  const { stderr } = expectCode(await rebuild(...source), 5);
  expect(stderr).toMatch(/does not serve CRI[^]*IP forwarding is off[^]*static pods mount .*\/usr\/libexec/);
  expect(await shell('find /etc /var/lib -maxdepth 2 -name "kubectl-etcd*"')).toBe('');

  // It also lacks an image, has a second runtime's socket, and keeps its read-only /usr.
  const image = `k8s.gcr.io/etcd:${story.stage.lab.etcdVersion}-0`;
  await shell(`${containerd('1d')}; ${/sysctl -w .*/.exec(stderr)?.[0] ?? 'false'}
      ctr -n k8s.io images rm ${image}
      umount -l /usr; mkdir -p /lib/modules /usr/libexec/kubernetes/kubelet-plugins/volume/exec; mount --bind -o ro /usr /usr
      ln -s containerd/containerd.sock /run/cri-dockerd.sock`);
  const ran = expectCode(await rebuild(...source), 3);
  expect(ran.stderr).toContain(`has to pull ${image}`);
  await shell('rm /run/cri-dockerd.sock');
  await followAdvice(ran.stderr);
  await expectNewSettings();
  // With /usr read-only, there is no link in /usr/local/bin.
  const plugin = '/var/lib/kubectl-etcd/program/current/kubectl-etcd';
  const run = (argv: string[]) => story.stage.lab.on('cp1', [plugin, ...argv], { timeoutMs: 60_000 });
  await expectWholeAtNewAddresses(story.stage, { run });
  await expectKubeadmToGoOn();
});

testAll('rebuilds from a recovery bundle', async () => {
  await loseControlPlane();
  // A rebuild without the bundle has replaced the access file, whose CA has signed the backup.
  await copyFile(join(story.stage.work, 'access.json'), story.stage.accessFile);
  await followAdvice(expectCode(await rebuild('./copies/', '--identity', 'key.txt'), 3).stderr);
  await expectNewSettings();
  await expectWholeAtNewAddresses(story.stage);
  if (nightly) await expectKubeadmToGoOn();
});
