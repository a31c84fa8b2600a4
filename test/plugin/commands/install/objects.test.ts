import { describe, expect, test } from '@jest/globals';
import { loadYaml } from '@kubernetes/client-node';
import { programVersion } from '../../../../core/version.ts';
import { checkedClusterName, installationObjects, templateIn } from '../../../../plugin/commands/install/objects.ts';

describe('what install applies', () => {
  test('the manifests, with the name, the image and the version of the plugin', () => {
    const objects = installationObjects({ clusterName: 'prod-eu1', image: 'registry.example.com/agent:v9' });
    expect(objects.map(({ kind }) => kind)).toEqual([
      'Namespace',
      'ServiceAccount',
      'ClusterRole',
      'Role',
      'DaemonSet',
    ]);
    const text = JSON.stringify(objects);
    expect(text).toContain('"image":"registry.example.com/agent:v9"');
    expect(text).toContain('"kubectl-etcd.io/cluster-name":"prod-eu1"');
    expect(text).toContain('{"name":"KUBECTL_ETCD_CLUSTER_NAME","value":"prod-eu1"}');
    expect(text).toContain(`"app.kubernetes.io/version":"${programVersion}"`);
  });

  test('on OpenShift the right to be privileged too, before there is a pod that needs it', () => {
    const kinds = installationObjects({ clusterName: 'a', isOpenShift: true }).map(({ kind }) => kind);
    expect(kinds.slice(-2)).toEqual(['RoleBinding', 'DaemonSet']);
  });

  test("without --image the plugin's own version", () => {
    expect(JSON.stringify(installationObjects({ clusterName: 'a' }))).toContain(
      `kubectl-etcd-agent:v${programVersion}"`,
    );
  });

  describe('with an image that the nodes have', () => {
    const onNodes = { image: 'registry.k8s.io/pause:3.10', program: '0.1.0-abc', machines: ['amd64', 'arm64'] };
    const setFor = (machines: readonly string[]) =>
      installationObjects({ clusterName: 'a', onNodes: { ...onNodes, machines } }).at(-1);

    test('the pod runs what is on the node, and no field is unknown to Kubernetes', () => {
      const set = setFor(['amd64']);
      const text = JSON.stringify(set);
      expect(text).toContain('"image":"registry.k8s.io/pause:3.10"');
      expect(text).toContain('{"name":"PROGRAM","value":"0.1.0-abc"}');
      // It is not an image from which a static pod could run the agent.
      expect(text).toContain('{"name":"KUBECTL_ETCD_IMAGE","value":""}');
      expect(JSON.parse(JSON.stringify(loadYaml(JSON.stringify(set))))).toEqual(JSON.parse(text));
    });

    test('nodes without a /lib64 get none', () => {
      expect(JSON.stringify(setFor(['amd64', 'arm64']))).toContain('"/lib64"');
      expect(JSON.stringify(setFor(['arm64']))).not.toContain('lib64');
    });
  });

  test.each([
    [undefined, '127.0.0.1:2382'],
    [':9100', ':9100'],
    ['', ''],
  ])('metrics asked for at %j are told at %j', (metrics, told) => {
    const text = JSON.stringify(installationObjects({ clusterName: 'a', metrics }));
    expect(text).toContain(`{"name":"KUBECTL_ETCD_METRICS","value":"${told}"}`);
  });

  test('the same choices give the same template, others another: install knows the pods that it waits for', () => {
    const template = (clusterName: string, image?: string) => templateIn(installationObjects({ clusterName, image }));
    expect(template('a')).toMatch(/^[0-9a-f]{10}$/);
    expect(template('a')).toBe(template('a'));
    expect(new Set([template('a'), template('b'), template('a', 'registry.example.com/agent:v9')]).size).toBe(3);
  });

  test.each(['a', 'prod-eu1', 'Prod.EU-1', 'a'.repeat(63)])('%s can be the name of a cluster', (name) => {
    expect(checkedClusterName(name)).toBe(name);
  });
  test.each(['', '-a', 'a-', '.', '..', 'a/b', 'a b', 'ä', 'a'.repeat(64)])(
    '"%s" cannot: it becomes part of a file name',
    (name) => {
      expect(() => checkedClusterName(name)).toThrow(expect.objectContaining({ reason: 'bad-cluster-name', exit: 2 }));
    },
  );
});
