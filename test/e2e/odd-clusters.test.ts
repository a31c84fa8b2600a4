import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { programVersion } from '../../core/versions/version.ts';
import { eventually } from '../support/local/local-kubernetes.ts';
import { testAll } from '../support/local/tier.ts';
import { untilEtcd, discardLabOf } from './injuries.ts';
import { agentPod, caseTimeoutMs, openStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { expectCode } from '../support/local/expect-code.ts';

const roleLabels = ['node-role.kubernetes.io/control-plane', 'node-role.kubernetes.io/master'];
const versionLabel = 'app.kubernetes.io/version';
const node = 'cp3';

describe('misconfigured clusters', () => {
  let stage: Stage;
  beforeAll(async () => (stage = await openStage()), caseTimeoutMs);
  // Nothing is undone: each case works with or without the faults before it.
  afterAll(async () => {
    await stage.close();
    await discardLabOf(stage);
  }, caseTimeoutMs);

  test(
    'status does not call an agent outdated just because its pod is',
    async () => {
      const pod = await agentPod(stage, node);
      await stage.kubectl('-n', 'kubectl-etcd', 'label', 'pod', pod, '--overwrite', `${versionLabel}=0.0.9`);
      // status falls back on the label if the agent is slow to answer.
      await eventually(async () => {
        const { document } = await stage.status();
        expect(document.members.find((member) => member.node === node)?.agent?.version).toBe(programVersion);
        expect(document.agents.otherVersion).toEqual([]);
      });
    },
    caseTimeoutMs,
  );

  test(
    'a node without an agent is reported, its member is still shown, and save uses another node',
    async () => {
      await removeAgentPod(stage);
      const { document } = await stage.status();
      expect(document.agents.missing).toEqual([node]);
      expect(document.members.find((member) => member.node === node)).toMatchObject({ healthy: true, agent: null });
      expect((await stage.plugin(['status'])).stdout).toMatch(/cp3: no agent on this node: kubectl etcd install/);
      const version = await stage.plugin(['version']);
      expect({ code: version.code, says: /^cp3 .*no agent/m.test(version.stdout) }).toEqual({ code: 3, says: true });
      expectCode(await stage.plugin(['snapshot', 'save', 'elsewhere.db']), 0);
      const here = await stage.plugin(['snapshot', 'save', 'here.db', '--from', node]);
      expectCode(here, 1);
      expect(here.stderr).toMatch(/error: there is no agent\n {2}node {2}cp3\n {2}next {2}kubectl etcd install/);
    },
    caseTimeoutMs,
  );

  test(
    'without the control-plane labels, only the access file leads to the agents',
    async () => {
      for (const label of roleLabels) await stage.kubectl('label', 'nodes', '--all', `${label}-`);
      expectCode(await stage.plugin(['status']), 0);
      for (const [argv, code] of [
        [['status'], 1],
        [['snapshot', 'save', 'x.db'], 1],
        [['install'], 5],
      ] as const) {
        const ran = await stage.plugin(argv, { environment: { HOME: `${stage.work}/nobody` } });
        expectCode(ran, code);
        expect(ran.stdout + ran.stderr).toMatch(/no control-plane nodes[^]*node-role\.kubernetes\.io\/control-plane/);
      }
    },
    caseTimeoutMs,
  );

  testAll(
    "reports the API server's endpoint when etcd is external",
    async () => {
      // Nothing listens on this port.
      const endpoint = `https://${stage.lab.nodes[0]?.address ?? ''}:2399`;
      const edit = `sed -i 's#--etcd-servers=.*#--etcd-servers=${endpoint}#' kube-apiserver.yaml`;
      await stage.shell(node, `cd /etc/kubernetes/manifests && rm etcd.yaml && ${edit}`);
      await untilEtcd(stage, node, 'gone');
      const ran = await stage.plugin(['snapshot', 'save', 'x.db', '--from', node, '--access', stage.accessFile]);
      expect(expectCode(ran, 1).stderr).toContain(endpoint);
      expect(ran.stderr).toMatch(/next /);
    },
    caseTimeoutMs,
  );
});

/** Makes the DaemonSet skip the node, without replacing the other pods. */
async function removeAgentPod(stage: Stage): Promise<void> {
  const expression = { key: 'kubernetes.io/hostname', operator: 'NotIn', values: [node] };
  const terms = roleLabels.map((key) => ({ matchExpressions: [{ key, operator: 'Exists' }, expression] }));
  const affinity = { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: terms } } };
  const patch = JSON.stringify({ spec: { updateStrategy: { type: 'OnDelete' }, template: { spec: { affinity } } } });
  await stage.kubectl('-n', 'kubectl-etcd', 'patch', 'daemonset', 'kubectl-etcd-agent', '--type=merge', '-p', patch);
  await eventually(async () => expect(await agentPod(stage, node)).toBe(''), 90_000);
}
