/**
 * Loses the whole control plane again and again, with only an etcdctl snapshot left. Each case starts from the cluster
 * that the one before has brought back.
 */
import { expect } from '@jest/globals';
import { appendFile, copyFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { untilWorkloadsWork } from '../lab/worker/workloads.ts';
import { testAll } from '../support/local/tier.ts';
import { encrypts } from './encrypts.ts';
import { admin } from './rebuilding.ts';
import { confirmed, storyMs, type Stranger } from './stranger.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { useOwnLab } from './own-lab.ts';

const container = `{name: main, image: "k8s.gcr.io/kubectl-etcd-lab/runtime:lab", command: [node, -e, "setInterval(() => {}, 1e6)"]}`;
const podSpec = (account: string) =>
  `{serviceAccountName: ${account}, nodeName: worker1, terminationGracePeriodSeconds: 0, containers: [${container}]}`;
const deployment = (app: string, account: string) =>
  `apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: ${app}}\nspec: {selector: {matchLabels: {app: ${app}}}, template: {metadata: {labels: {app: ${app}}}, spec: ${podSpec(account)}}}`;
const objects = [
  deployment('shop', 'default'),
  deployment('operator', 'robot'),
  `apiVersion: v1\nkind: Pod\nmetadata: {name: bare, labels: {app: bare}}\nspec: ${podSpec('robot')}`,
  'apiVersion: v1\nkind: Secret\ntype: kubernetes.io/service-account-token\nmetadata: {name: robot, annotations: {kubernetes.io/service-account.name: robot}}',
].join('\n---\n');
const unchecked = '--ignore-preflight-errors=all --skip-phases=preflight';

let user: Stranger;
/** The machine that runs the control plane at the moment. */
let server = 'cp1';
const kubectl = (line: string) => user.shell(server, `${admin.join(' ')} ${line}`);
const onMachine = (name: string, path: string) =>
  join(user.machines.find((machine) => machine.name === name)?.root ?? '', path);
const onLaptop = (name: string) => join(user.work, 'laptop', name);
const containersOf = (apps: string) =>
  kubectl(`get pods -l 'app in (${apps})' -o jsonpath='{.items[*].status.containerStatuses[*].containerID}'`);

/** @returns all output. */
async function run(line: string, code: number, ...more: string[]): Promise<string> {
  const ran = await user.onLaptop([...line.split(' '), ...more]);
  const output = ran.stderr + ran.stdout;
  const transcript = process.env['KUBECTL_ETCD_TEST_TRANSCRIPT'];
  if (transcript !== undefined) await appendFile(transcript, `$ ${line}\n${output}`);
  expect({ code: ran.code, output }).toEqual({ code, output });
  return output;
}

/** Saves what a cron job would, and replaces the machines with bare ones. */
async function loseControlPlane(next: string, ...lost: string[]): Promise<void> {
  expect(await user.lab.etcdctl(server, ['snapshot', 'save', '/root/nightly.db'])).toMatchObject({ code: 0 });
  await copyFile(onMachine(server, 'root/nightly.db'), onLaptop('nightly.db'));
  await user.lab.happens('wipe', server, ...lost);
  server = next;
}

/** Starts a new cluster with the lab's images and kubelet settings. */
async function loseAndInit(next: string): Promise<void> {
  const recorded = (name: string) => kubectl(`-n kube-system get cm ${name} -o jsonpath='{.data.*}'`);
  const cluster = (await recorded('kubeadm-config'))
    .replace(/(?<=controlPlaneEndpoint: ).*/, `${next}:6443`)
    // A repair adds this setting, which keeps etcd from starting a new cluster.
    .replace(/^ *- name: initial-cluster-state\n *value: existing\n/m, '');
  const { address = '' } = user.machines.find(({ name }) => name === next) ?? {};
  const own = `kind: InitConfiguration\nlocalAPIEndpoint: {advertiseAddress: ${address}}\nnodeRegistration: {name: ${next}}`;
  const configuration = `${/^apiVersion: .*/m.exec(cluster)?.[0]}\n${own}\n---\n${cluster}---\n${await recorded('kubelet-config')}`;
  await loseControlPlane(next);
  await user.shell(next, `cat >/root/kubeadm.yaml <<'END'\n${configuration}\nEND`);
  await user.shell(next, `kubeadm init --config /root/kubeadm.yaml ${unchecked},addon`);
}

async function expectRebuilt(controlPlane = server): Promise<void> {
  expect(await kubectl('get configmap kept -o jsonpath={.data.word}')).toBe('swordfish');
  expect(await kubectl('get nodes -l node-role.kubernetes.io/control-plane -o name')).toBe(`node/${controlPlane}\n`);
  await untilWorkloadsWork((argv, options) => user.lab.on(server, [...admin, ...argv], options));
  await kubectl('wait nodes --all --for condition=Ready --timeout 60s');
  const token = `$(${admin.join(' ')} get secret robot -o jsonpath={.data.token} | base64 -d)`;
  await user.shell(server, `kubectl -s https://127.0.0.1:6443 --insecure-skip-tls-verify --token ${token} get pods`);
  const joining = await user.shell(server, 'kubeadm token create --print-join-command');
  await user.shell('cp3', `${joining.trim()} --node-name cp3 ${unchecked}`);
  await kubectl('wait node/cp3 --for create');
  await user.lab.happens('wipe', 'cp3');
  await kubectl('delete node cp3');
}

useOwnLab(
  (usual) => ({ ...usual, count: 3, worker: true }),
  async (ready) => {
    user = ready;
    await kubectl('create serviceaccount robot');
    await kubectl('create rolebinding robot --clusterrole view --serviceaccount default:robot');
    await kubectl(`apply -f - <<'END'\n${objects}\nEND`);
    await kubectl('wait deployments --all --for condition=Available --timeout 90s');
    await kubectl('wait pod/bare --for condition=Ready');
  },
);

testAll(
  'rebuilds with a tar of the PKI, and no workload restarts',
  async () => {
    const running = await containersOf('shop,operator,bare');
    await user.shell('cp1', 'tar -czf /root/pki.tar.gz /etc/kubernetes/pki');
    await copyFile(onMachine('cp1', 'root/pki.tar.gz'), onLaptop('pki.tar.gz'));
    await loseControlPlane('cp1', 'cp2', 'cp3');
    await user.shell('cp1', "sed -i 's/^NODE_NAME=.*/NODE_NAME=new1/' /opt/lab/node.env");
    expect(await run('drill nightly.db --rebuild', 0)).toContain('pki.tar.gz have everything');
    await run('rebuild --snapshot nightly.db --pki pki.tar.gz --ssh deploy@ssh-cp1', 3, ...confirmed);
    await expectRebuilt('new1');
    expect(await containersOf('shop,operator,bare')).toBe(running);
  },
  storyMs,
);

testAll(
  'refuses to take a worker away from a control plane that still runs',
  async () => {
    const line = 'rebuild --snapshot nightly.db --ssh deploy@ssh-cp2,deploy@ssh-worker1 --endpoint cp2:6443';
    expect(await run(line, 5, ...confirmed)).toContain('still answers');
  },
  storyMs,
);

testAll(
  'restores after a fresh kubeadm init, and prints the command for the worker',
  async () => {
    await loseAndInit('cp2');
    const [flag] =
      /--different-cluster \S+/.exec(await run('restore nightly.db --ssh deploy@ssh-cp2', 5, ...confirmed)) ?? [];
    const advice = 'certs workers --ssh deploy@ssh-cp2,deploy@10.99.0.31';
    expect(await run(`restore nightly.db --ssh deploy@ssh-cp2 ${flag}`, 3, ...confirmed)).toContain(advice);
    expect(await run('doctor --ssh deploy@ssh-cp2', 3)).toContain(advice);
    await run(advice, 0);
    await expectRebuilt();
  },
  storyMs,
);

testAll(
  'doctor --fix finishes a restore that was done by hand after kubeadm init',
  async () => {
    await loseAndInit('cp1');
    await copyFile(onLaptop('nightly.db'), onMachine('cp1', 'root/nightly.db'));
    const peer = 'https://10.99.0.11:2380';
    await user.shell(
      'cp1',
      `set -e; mv /etc/kubernetes/manifests/* /tmp/
      while pgrep -x 'etcd|kube-apiserver'; do pkill -9 -x 'etcd|kube-apiserver' || :; sleep 2; done; rm -r /var/lib/etcd
      /opt/lab/etcdutl snapshot restore /root/nightly.db --data-dir /var/lib/etcd --name cp1 --initial-cluster cp1=${peer} --initial-advertise-peer-urls ${peer}
      mv /tmp/etcd.yaml /tmp/kube-*.yaml /etc/kubernetes/manifests/`,
    );
    const isNoticed = async () => {
      const { stdout } = await user.onLaptop(['doctor', '--ssh', 'deploy@ssh-cp1']);
      return (/former control plane/.test(stdout) && /not reporting: cp2, worker1/.test(stdout)) || stdout;
    };
    await until('doctor to notice', isNoticed, { timeoutMs: 120_000, intervalMs: 8_000 });
    await run('doctor --ssh deploy@ssh-cp1', 1);
    await run('doctor --fix --ssh deploy@ssh-cp1,deploy@ssh-worker1', 0, ...confirmed);
    await expectRebuilt();
  },
  storyMs,
);

testAll(
  'rebuilds without the keys, and restarts only the workloads that call the API server',
  async () => {
    await user.shell(server, encrypts(Buffer.alloc(32, 7).toString('base64')));
    const mirrorPod = () => kubectl(`-n kube-system get pod kube-apiserver-${server} -o yaml`).catch(() => '');
    const hasRestarted = async () => (await mirrorPod()).includes('encryption-provider') || 'not yet';
    await until('the API server to restart', hasRestarted, { timeoutMs: 180_000, intervalMs: 2_000 });
    await kubectl('annotate secret robot encrypted=yes');
    await copyFile(onMachine(server, 'etc/kubernetes/enc/config.yaml'), onLaptop('enc.yaml'));
    const [untouched, operator] = [await containersOf('shop,bare'), await containersOf('operator')];
    await loseControlPlane('cp2');
    const line = 'rebuild --snapshot nightly.db --ssh deploy@ssh-cp2,deploy@ssh-worker1 --endpoint cp2:6443';
    expect(await run(line, 5, ...confirmed)).toContain('--supply /etc/kubernetes/enc/config.yaml=FILE');
    const supplied = `${line} --supply /etc/kubernetes/enc/config.yaml=enc.yaml`;
    // The tar from the first case has an earlier CA.
    expect(await run(supplied, 5, ...confirmed)).toContain('pki.tar.gz is not used');
    await rm(onLaptop('pki.tar.gz'));
    const output = await run(supplied, 3, ...confirmed);
    expect(output).toMatch(/gets a new CA[^]*until you recreate them: default\/bare\n/);
    await expectRebuilt();
    await run(`${/certs kubeconfig.*/.exec(output)?.[0]} new.conf`, 0);
    expect(await containersOf('shop,bare')).toBe(untouched);
    expect(await containersOf('operator')).not.toContain(operator);
  },
  storyMs,
);

testEndsWhole(() => ({
  lab: user.lab,
  run: (argv) => user.onLaptop([...argv, '--ssh', `deploy@ssh-${server}`]),
  machines: user.machines.filter(({ name }) => name === server),
}));
