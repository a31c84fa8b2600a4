/**
 * Reinstalls kubeadm nodes, always including cp1. Its address is the cluster's, so the user's kubeconfig is dead too.
 * The first case finds no agents.
 */
import { expect, test } from '@jest/globals';
import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { copyFile, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import { caseTimeoutMs, type Stage } from './stage.ts';
import { expectWholeCluster } from './whole-cluster.ts';
import { useStageToSpoil } from './own-lab.ts';

const consent = ['--yes', '--cluster-name', 'kubernetes'];
const allNodes = ['--ssh', 'ssh-cp1,ssh-cp2,ssh-cp3'];
const storyTimeoutMs = 3 * caseTimeoutMs;
const kubeletFlag = '--eviction-hard=nodefs.available<1%';
let stage: Stage;
let ssh: SshToNodes;
/** The bootstrap tokens that `kubeadm init` has left. They may expire during a case. */
let tokensOfLab: string[];

useStageToSpoil({ count: 3, withoutAgents: true }, async (ready, cleanup) => {
  stage = ready;
  ssh = cleanup.use(await sshToNodes(stage));
  await editByHand();
  tokensOfLab = await listTokens();
  await kubectlOn('cp2', 'create secret generic kept --from-literal=a=b');
  await kubectlOn('cp2', 'label nodes --all site=a');
  await kubectlOn('cp2', `patch node cp1 cp2 cp3 -p '{"spec":{"taints":[]}}'`);
});

const plugin = (argv: readonly string[]) => stage.plugin(argv, { environment: { PATH: ssh.PATH } });
const nodeOf = (name: string) => stage.lab.nodes.find((node) => node.name === name);
const pathOn = (node: string, path: string) => join(nodeOf(node)?.root ?? '', path);
const kubectlOn = (node: string, words: string) =>
  stage.shell(
    node,
    `kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://${nodeOf(node)?.address}:6443 ${words}`,
  );

async function run(code: number, ...argv: string[]): Promise<string> {
  const ran = await plugin(argv);
  expectCode(ran, code);
  return ran.stdout + ran.stderr;
}

/** Turns on encryption and auditing, and changes etcd's and the kubelet's flags, without telling kubeadm. cp1 is about to be lost anyway. */
async function editByHand(): Promise<void> {
  const providers = [
    { aescbc: { keys: [{ name: 'a', secret: randomBytes(32).toString('base64') }] } },
    { identity: {} },
  ];
  const files = {
    'encryption-provider-config': {
      apiVersion: 'apiserver.config.k8s.io/v1',
      kind: 'EncryptionConfiguration',
      resources: [{ resources: ['secrets'], providers }],
    },
    'audit-policy-file': { apiVersion: 'audit.k8s.io/v1', kind: 'Policy', rules: [{ level: 'None' }] },
  };
  const addLines = async (node: string, name: string, additions: Readonly<Record<string, string>>) => {
    const file = pathOn(node, `etc/kubernetes/manifests/${name}.yaml`);
    let text = await readFile(file, 'utf8');
    for (const [after, lines] of Object.entries(additions)) text = text.replace(`${after}\n`, `${after}\n${lines}\n`);
    await writeFile(file, text);
  };
  for (const node of ['cp2', 'cp3']) {
    await stage.shell(node, 'mkdir /etc/site');
    for (const [flag, value] of Object.entries(files)) {
      await writeFile(pathOn(node, `etc/site/${flag}`), JSON.stringify(value), { mode: 0o600 });
    }
    await addLines(node, 'kube-apiserver', {
      '    - kube-apiserver': Object.keys(files)
        .map((flag) => `    - --${flag}=/etc/site/${flag}`)
        .join('\n'),
      '    volumeMounts:': '    - {name: site, mountPath: /etc/site}',
      '  volumes:': '  - {name: site, hostPath: {path: /etc/site, type: Directory}}',
    });
    await addLines(node, 'etcd', { '    - etcd': '    - --quota-backend-bytes=3221225472' });
    await stage.shell(node, 'sed -i s/snapshot-count=10000/snapshot-count=9000/ /etc/kubernetes/manifests/etcd.yaml');
    await stage.shell(node, `sed -i 's/="/="${kubeletFlag} /' /var/lib/kubelet/kubeadm-flags.env`);
  }
  await stage.lab.happens('power-cut', 'cp2', 'cp3');
  await stage.lab.happens('boot', 'cp2', 'cp3');
  await stage.lab.untilHealthy({ timeoutMs: 150_000 });
}

/** The node reads what the others have encrypted, has their settings, and no token is left. */
async function expectJoined(node: string): Promise<void> {
  expect(await kubectlOn(node, 'get secret kept -o jsonpath={.data.a}')).toBe('Yg==');
  expect(await kubectlOn(node, 'get nodes -l node-role.kubernetes.io/control-plane -o name')).toContain(`node/${node}`);
  const manifest = await stage.shell(node, 'cat /etc/kubernetes/manifests/etcd.yaml');
  for (const flag of ['quota-backend-bytes=3221225472', 'snapshot-count=9000']) expect(manifest).toContain(flag);
  expect(await stage.shell(node, 'cat /proc/$(pidof kubelet)/cmdline')).toContain(kubeletFlag);
  const marks = await kubectlOn(node, `get node ${node} -o 'jsonpath={.metadata.labels.site} {.spec.taints[*].key}'`);
  expect(marks).toMatch(/^a\b(?!.*control-plane)/);
  expect(await stage.shell(node, 'grep server: /etc/kubernetes/admin.conf')).toContain('https://cp1:6443');
  await expectNoToken(node);
}

async function listTokens(): Promise<string[]> {
  const secrets = await kubectlOn('cp2', '-n kube-system get secrets -o name');
  return secrets.match(/bootstrap-token-\w+/g) ?? [];
}

async function expectNoToken(node: string): Promise<void> {
  expect((await listTokens()).filter((token) => !tokensOfLab.includes(token))).toEqual([]);
  await stage.shell(node, 'test ! -e /run/kubectl-etcd-join');
}

test(
  'one command brings cp1 back, in a cluster without agents',
  async () => {
    await stage.lab.happens('wipe', 'cp1');
    const output = await run(0, 'doctor', '--fix', ...allNodes, ...consent);
    expect(output).toMatch(/cp1 gets the PRIVATE KEYS[^]*\/etc\/site\/encryption-provider-config/);
    await expectJoined('cp1');
    await expectWholeCluster({ lab: stage.lab, run: plugin });
  },
  storyTimeoutMs,
);

test(
  'one command brings two nodes back, after recovering the quorum',
  async () => {
    await stage.lab.happens('wipe', 'cp1', 'cp3');
    const output = await run(0, 'doctor', '--fix', ...allNodes, ...consent, '--allow-data-loss');
    expect(output).toMatch(/etcd recover[^]*member replace cp1[^]*member replace cp3/);
    for (const node of ['cp1', 'cp3']) await expectJoined(node);
    await expectWholeCluster({ lab: stage.lab, run: plugin });
  },
  storyTimeoutMs,
);

/** cp1 and cp3 die, and are fenced by the recovery. */
async function recoverFromCp2(): Promise<void> {
  await run(0, 'install', '--name', 'kubernetes', ...consent);
  await stage.lab.happens('power-cut', 'cp1', 'cp3');
  const recovery = await plugin(['recover', '--dead', 'cp1,cp3', '--ssh', 'ssh-cp2', ...consent, '--allow-data-loss']);
  expect(recovery.stdout + recovery.stderr).toMatch(/fence/);
  expect((await stage.lab.etcdctl('cp2', ['member', 'list'])).stdout).toMatch(/^.*, cp2, .*\n$/);
}

test.each([
  ['one reinstalled and one with its disk', ['cp1'], ['cp3']],
  ['both reinstalled', ['cp1', 'cp3'], []],
])(
  'one command brings two fenced nodes back, %s',
  async (_, reinstalled, returning) => {
    await recoverFromCp2();
    await stage.lab.happens('wipe', ...reinstalled);
    for (const node of returning) await stage.lab.happens('boot', node);
    const output = await run(0, 'doctor', '--fix', ...allNodes, ...consent, '--allow-data-loss');
    for (const node of returning) expect(output).toContain(`member rejoin ${node}`);
    for (const node of reinstalled) await expectJoined(node);
    await expectWholeCluster({ lab: stage.lab, run: plugin });
    for (const node of ['cp1', 'cp3']) await stage.shell(node, 'test ! -e /var/lib/kubectl-etcd/fence.json');
  },
  storyTimeoutMs,
);

/** With the agents' DaemonSet, whose pod starts on the node in the middle of the join. */
async function wipeEnrolledNode(): Promise<void> {
  await run(0, 'install', '--name', 'kubernetes', ...consent);
  await stage.lab.happens('wipe', 'cp1');
}

testAll(
  'a join that fails once its member votes can be rolled back, or resumed',
  async () => {
    await wipeEnrolledNode();
    const wrapper = '/usr/local/sbin/kubeadm';
    const failLast = String.raw`printf '#!/bin/sh\n[ "$2" != phase ] && exec /usr/local/bin/kubeadm "$@"\n' > ${wrapper}`;
    await stage.shell('cp1', `mkdir -p $(dirname ${wrapper}) && ${failLast} && chmod +x ${wrapper}`);
    const failToJoin = async (...flags: string[]) => {
      const output = await run(6, 'member', 'replace', 'cp1', ...flags, ...consent);
      expect(output).toContain('its member already votes');
      await expectNoToken('cp1');
      return /operation resume (\S+)/.exec(output)?.[1] ?? output;
    };
    await run(0, 'operation', 'rollback', await failToJoin('--ssh', 'ssh-cp1'), ...consent);
    expect((await stage.lab.etcdctl('cp2', ['member', 'list'])).stdout).toMatch(/^(?:.*, cp[23], .*\n){2}$/);
    expect(await stage.shell('cp1', 'find /etc/kubernetes /var/lib/etcd -type f')).toBe('');

    const id = await failToJoin();
    await stage.shell('cp1', `rm ${wrapper}`);
    await run(0, 'operation', 'resume', id, ...consent);
    await expectJoined('cp1');
    await expectWholeCluster({ lab: stage.lab, run: plugin, cannotReboot: 'the other cases cover that' });
  },
  storyTimeoutMs,
);

testAll(
  'an interrupted join that then fails leaves no learner, key or token, and can be resumed',
  async () => {
    await wipeEnrolledNode();
    // Without a kubelet, the new member never starts.
    const dropIn = '/etc/systemd/system/kubelet.service.d/off.conf';
    const turnOff = String.raw`printf '[Service]\nExecStart=\nExecStart=/bin/sleep infinity\n' > ${dropIn}`;
    await stage.shell('cp1', `mkdir -p $(dirname ${dropIn}) && ${turnOff} && systemctl daemon-reload`);
    const hasLearner = async () => /true$/m.test((await stage.lab.etcdctl('cp2', ['member', 'list'])).stdout);
    const wait = { timeoutMs: 120_000, intervalMs: 1000 };
    let interrupt = (): unknown => undefined;
    const replacing = stage.plugin(['member', 'replace', 'cp1', '--ssh', 'ssh-cp1', '--no-rollback', ...consent], {
      environment: { PATH: ssh.PATH },
      meanwhile: (child) => void (interrupt = () => child.kill('SIGINT')),
    });
    const learner = until('a learner', async () => (await hasLearner()) || 'there is none', wait);
    await Promise.race([learner, replacing.then(({ stderr }) => Promise.reject(new Error(stderr)))]);
    interrupt();
    await stage.shell('cp1', 'kill $(pidof kubeadm)');
    const { stderr } = await replacing;
    const id = /operation resume (\S+)/.exec(stderr)?.[1] ?? stderr;
    const hasKey = () => existsSync(pathOn('cp1', 'etc/kubernetes/pki/ca.key'));
    await until('the cleanup', () => Promise.resolve(!hasKey() || 'the key is still there'), wait);
    expect(await hasLearner()).toBe(false);
    await expectNoToken('cp1');

    await stage.shell('cp1', `rm ${dropIn} && systemctl daemon-reload`);
    await run(0, 'operation', 'resume', id, ...consent);
    await expectJoined('cp1');
    await expectWholeCluster({ lab: stage.lab, run: plugin, cannotReboot: 'the other cases cover that' });
  },
  storyTimeoutMs,
);

testAll(
  'without SSH, the printed steps bring cp1 back',
  async () => {
    await wipeEnrolledNode();
    const refusal = await run(5, 'member', 'replace', 'cp1', ...consent);
    const steps = refusal.slice(refusal.indexOf('without SSH')).trim().split('\n').slice(1);
    for (const step of steps.filter((line) => !/^\s*if /.test(line))) {
      const [, file = '', from, to = ''] = /move (\S+) from (\S+) to (\S+),/.exec(step) ?? [];
      const [, node, command = ''] = /^\s*(?:on (\S+), )?.*?: (.*)/.exec(step) ?? [];
      if (from !== undefined) await copyFile(pathOn(from, file), pathOn(to, file)).then(() => rm(pathOn(from, file)));
      else if (node !== undefined) await stage.shell(node, command);
      else await run(0, ...command.split(' ').slice(2), ...consent);
    }
    await expectJoined('cp1');
    await expectWholeCluster({ lab: stage.lab, run: plugin, cannotReboot: 'the other cases cover that' });
  },
  storyTimeoutMs,
);
