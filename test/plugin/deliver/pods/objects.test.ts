import { describe, expect, test } from '@jest/globals';
import { loadYaml } from '@kubernetes/client-node';
import { programVersion } from '../../../../core/base/versions/version.ts';
import {
  autoEnrollsByDefault,
  validateClusterName,
  installationObjects,
  podTemplateLabelValue,
} from '../../../../plugin/deliver/pods/objects.ts';

describe('installationObjects', () => {
  test('fills in the cluster name, image and version', () => {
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

  test('on OpenShift, grants privileges before creating the DaemonSet', () => {
    const kinds = installationObjects({ clusterName: 'a', isOpenShift: true }).map(({ kind }) => kind);
    expect(kinds.slice(-2)).toEqual(['RoleBinding', 'DaemonSet']);
  });

  test("defaults to the image of the plugin's version", () => {
    expect(JSON.stringify(installationObjects({ clusterName: 'a' }))).toContain(
      `kubectl-etcd-agent:v${programVersion}"`,
    );
  });

  describe('with an image that is already on the nodes', () => {
    const onNodes = { image: 'registry.k8s.io/pause:3.10', program: '0.1.0-abc' };
    const setFor = (machine: string, system: string) =>
      installationObjects({ clusterName: 'a', hostProgram: { ...onNodes, machines: [{ machine, system }] } }).at(-1);

    test('runs the program from the node, using only fields that Kubernetes knows', () => {
      const set = setFor('amd64', 'Ubuntu 24.04.1 LTS');
      const text = JSON.stringify(set);
      expect(text).toContain('"image":"registry.k8s.io/pause:3.10"');
      expect(text).toContain('{"name":"PROGRAM","value":"0.1.0-abc"}');
      // The agent isn't in this image, so a static pod couldn't run it from there.
      expect(text).toContain('{"name":"KUBECTL_ETCD_IMAGE","value":""}');
      expect(JSON.parse(JSON.stringify(loadYaml(JSON.stringify(set))))).toEqual(JSON.parse(text));
    });

    test.each([
      ['mounts', 'amd64', 'Debian GNU/Linux 12 (bookworm)', true],
      ['mounts', 'arm64', 'Red Hat Enterprise Linux 8.10 (Ootpa)', true],
      ['mounts', 'arm64', 'SUSE Linux Enterprise Server 15 SP6', true],
      ['does not mount', 'arm64', 'Debian GNU/Linux 12 (bookworm)', false],
      ['does not mount', 'arm64', 'Ubuntu 24.04.1 LTS', false],
      ['does not mount', 'amd64', 'Alpine Linux v3.21', false],
    ])('%s /lib64 on an %s node that runs %s', (_, machine, system, isMounted) => {
      expect(JSON.stringify(setFor(machine, system)).includes('"/lib64"')).toBe(isMounted);
    });
  });

  test.each([
    [undefined, '127.0.0.1:2382'],
    [':9100', ':9100'],
    ['', ''],
  ])('passes the metrics address %j to the agent as %j', (metrics, told) => {
    const text = JSON.stringify(installationObjects({ clusterName: 'a', metrics }));
    expect(text).toContain(`{"name":"KUBECTL_ETCD_METRICS","value":"${told}"}`);
  });

  test('changes the template hash only when the installation options change', () => {
    const template = (clusterName: string, image?: string) =>
      podTemplateLabelValue(installationObjects({ clusterName, image }));
    expect(template('a')).toMatch(/^[0-9a-f]{10}$/);
    expect(template('a')).toBe(template('a'));
    expect(new Set([template('a'), template('b'), template('a', 'registry.example.com/agent:v9')]).size).toBe(3);
  });

  test.each(['a', 'prod-eu1', 'Prod.EU-1', 'a'.repeat(63)])('accepts the cluster name %s', (name) => {
    expect(validateClusterName(name)).toBe(name);
  });
  test.each(['', '-a', 'a-', '.', '..', 'a/b', 'a b', 'ä', 'a'.repeat(64)])('rejects the cluster name "%s"', (name) => {
    expect(() => validateClusterName(name)).toThrow(expect.objectContaining({ reason: 'bad-cluster-name', exit: 2 }));
  });
});

test('automatic enrollment is on, unless --no-auto-enroll or plain manifests have turned it off', () => {
  const written = (autoEnroll?: boolean) =>
    /AUTO_ENROLL","value":"(\w+)"/.exec(JSON.stringify(installationObjects({ clusterName: 'prod', autoEnroll })))?.[1];
  const staysOn = (value = '', template?: string) => {
    const variables = new Map([['KUBECTL_ETCD_AUTO_ENROLL', value]]);
    return autoEnrollsByDefault({ template, variables, autoEnroll: value === 'true' });
  };
  expect([written(), autoEnrollsByDefault(undefined)]).toEqual(['true', true]);
  expect(staysOn(written(false), 'hash')).toBe(false);
  // This is what `install` 0.4.0 wrote by default.
  expect(staysOn('false', 'hash')).toBe(true);
  expect([staysOn('false'), staysOn('true')]).toEqual([false, true]);
});
