/** Every program runs and etcd is healthy, but Kubernetes doesn't work. Only the last story has agents installed. */
import { afterAll, beforeAll, expect } from '@jest/globals';
import { once } from 'node:events';
import { createServer, type AddressInfo } from 'node:net';
import { until } from '../lab/command.ts';
import { down } from '../lab/down.ts';
import type { LabShape } from '../lab/lab-shape.ts';
import { currentState } from '../lab/state.ts';
import { up } from '../lab/up.ts';
import { everything, testAll } from '../local/tier.ts';
import { expectKubectlWorks, fix, type, untilNamed } from './bad-night.ts';
import { meetStranger, storyMs, type Stranger } from './stranger.ts';

const apiVersion = 'admissionregistration.k8s.io/v1';
let shape: LabShape;
let user: Stranger;

beforeAll(async () => {
  if (!everything) return;
  shape = await currentState();
  user = await meetStranger({ ...shape, count: 1 });
}, storyMs);
afterAll(async () => {
  if (!everything) return;
  await user[Symbol.asyncDispose]();
  await down();
  await up(shape);
}, storyMs);

const rulesFor = (resource: string) => [
  { apiGroups: ['*'], apiVersions: ['*'], operations: ['*'], resources: [resource] },
];

async function create(kind: string, fields: object): Promise<AsyncDisposable> {
  const object = JSON.stringify({ apiVersion, kind, metadata: { name: 'guard' }, ...fields });
  await user.kubectlOnNode(`create -f - <<'END'\n${object}\nEND`);
  return {
    [Symbol.asyncDispose]: async () => {
      await user.kubectlOnNode(`delete ${kind} guard`);
    },
  };
}

function createWebhook(kind: 'Validating' | 'Mutating', resource: string, url: string): Promise<AsyncDisposable> {
  const common = { name: 'guard.example.com', sideEffects: 'None', admissionReviewVersions: ['v1'] };
  return create(`${kind}WebhookConfiguration`, {
    webhooks: [{ ...common, clientConfig: { url }, rules: rulesFor(resource) }],
  });
}

/** Runs the first printed command that starts with these words. */
async function follow(report: string, start: string): Promise<void> {
  const command = report.split('\n').find((line) => line.trim().startsWith(start)) ?? 'false';
  await user.shell('cp1', `export KUBECONFIG=/etc/kubernetes/admin.conf; ${command}`);
}

testAll(
  'a webhook for pods that hangs is named over SSH, and the printed command gets past it',
  async () => {
    const gateway = (await user.shell('cp1', `ip route | awk '$1 == "default" { print $3 }'`)).trim();
    const server = createServer((socket) =>
      socket
        .on('error', () => undefined)
        .resume()
        .unref(),
    );
    await once(server.listen(0, gateway).unref(), 'listening');
    await using _webhook = await createWebhook(
      'Mutating',
      'pods',
      `https://${gateway}:${(server.address() as AddressInfo).port}`,
    );
    const laptop = { rescue: (argv: readonly string[]) => user.onLaptop([...argv, '--ssh', 'root@cp1']) };
    await follow(await untilNamed(laptop, /CRITICAL .*guard.example.com .* writes of pods\n/), 'kubectl patch');
    await untilNamed(laptop, /no problems found/);
    await user.kubectlOnNode('run test --image=none --dry-run=server');
    server.close();
  },
  storyMs,
);

testAll(
  'a policy that denies the test write is no problem',
  async () => {
    // Pod Security and admission policies are too new for some of the lab's versions.
    await user.kubectlOnNode('create quota none --hard=configmaps=0');
    const isDenied = async () =>
      (await user.kubectlOnNode('create configmap test --dry-run=server 2>&1 || true')).includes('quota');
    await until('the quota to apply', async () => (await isDenied()) || 'not yet', { timeoutMs: 30_000 });
    const report = await type(user, 'doctor');
    await user.kubectlOnNode('delete quota none');
    expect(report).toContain('no problems found');
  },
  storyMs,
);

testAll(
  'a frozen scheduler and a frozen kubelet are reported, and the printed commands restart them',
  async () => {
    await user.shell('cp1', 'kill -STOP $(pidof kubelet kube-scheduler)');
    const report = await untilNamed(user, /the kubelet on cp1 does not report/);
    await user.shell('cp1', 'kill -CONT $(pidof kubelet)');
    expect(report).toContain('the scheduler does not renew its lease');
    await follow(report, 'kill -KILL');
    await follow(report, 'systemctl restart kubelet');
    await user.lab.untilHealthy({ timeoutMs: 90_000 });
    await untilNamed(user, /no problems found/);
  },
  storyMs,
);

testAll(
  'a dead webhook for everything is named, --fix leaves it alone, and the printed command gets past it',
  async () => {
    await using _webhook = await createWebhook('Validating', '*/*', 'https://127.0.0.1:9443/swordfish');
    const report = await untilNamed(user, /CRITICAL .*webhook guard.example.com[^]*connection refused/);
    expect(report).not.toContain('swordfish');
    expect(await fix(user)).toMatch(/webhook guard.example.com[^]*exit code 1/);
    await follow(report, 'kubectl patch');
    await untilNamed(user, /no problems found/);
    await expectKubectlWorks(user);
  },
  storyMs,
);

testAll(
  'a dead webhook that blocks exec is named with nothing but a kubeconfig',
  async () => {
    await user.untilWell();
    await using _webhook = await createWebhook('Validating', '*/*', 'https://127.0.0.1:9443/swordfish');
    const laptop = { rescue: (argv: readonly string[]) => user.onLaptop(argv, { KUBECONFIG: user.lab.kubeconfig }) };
    const report = await untilNamed(laptop, /CRITICAL .*webhook guard.example.com/);
    expect(report).not.toContain('swordfish');
    expect((await user.plugin(['doctor'])).stdout).toMatch(/CRITICAL .*webhook guard.example.com .* blocks writes/);
    await follow(report, 'kubectl patch');
    await untilNamed(laptop, /The control plane is running/);
  },
  storyMs,
);
