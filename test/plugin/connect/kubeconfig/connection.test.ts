import { beforeEach, describe, expect, test } from '@jest/globals';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ConnectionFlags } from '../../../../plugin/connect/context.ts';
import { loadKubeConfig, podKubeconfig } from '../../../../plugin/connect/kubeconfig/connection.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

let directory: string;
beforeEach(() => void (directory = temporaryFolder()));

function kubeconfig(name: string, server: string, current = name): string {
  const file = join(directory, `${name}-${server.replace(/\W/g, '')}`);
  const config = {
    apiVersion: 'v1',
    kind: 'Config',
    'current-context': current,
    clusters: [{ name, cluster: { server, 'certificate-authority-data': 'Q0E=' } }],
    users: [
      { name, user: { token: `token-of-${server}`, 'client-certificate-data': 'Q0VSVA==', 'client-key-data': 'S0VZ' } },
    ],
    contexts: [{ name, context: { cluster: name, user: name } }],
  };
  writeFileSync(file, JSON.stringify(config));
  return file;
}

function load(flags: ConnectionFlags, KUBECONFIG?: string) {
  const config = loadKubeConfig(flags, { environment: KUBECONFIG === undefined ? {} : { KUBECONFIG } });
  return { cluster: config.getCurrentCluster(), user: config.getCurrentUser() };
}

describe("kubectl's connection flags", () => {
  test('prefers --kubeconfig to KUBECONFIG, takes the first definition of a name, and skips missing files', () => {
    const [a, b, c] = [kubeconfig('a', 'https://a'), kubeconfig('b', 'https://b'), kubeconfig('a', 'https://other')];
    expect(load({ kubeconfig: b }, a).cluster?.server).toBe('https://b');
    expect(load({}, [join(directory, 'missing'), a, c, b].join(':')).cluster?.server).toBe('https://a');
    expect(load({ context: 'b' }, [a, b].join(':')).cluster?.server).toBe('https://b');
  });

  test("removes the kubeconfig's fields that a flag overrides", () => {
    const file = kubeconfig('a', 'https://a');
    const { cluster, user } = load({
      kubeconfig: file,
      server: 'https://elsewhere:6443',
      certificateAuthority: '/ca.crt',
      clientCertificate: '/me.crt',
      clientKey: '/me.key',
      token: 't',
      tlsServerName: 'api',
    });
    expect(cluster).toMatchObject({
      server: 'https://elsewhere:6443',
      caFile: '/ca.crt',
      tlsServerName: 'api',
      skipTLSVerify: false,
    });
    expect(cluster).not.toHaveProperty('caData');
    expect(user).toMatchObject({ token: 't', certFile: '/me.crt', keyFile: '/me.key' });
    expect(user).not.toHaveProperty('certData');
    const insecure = load({ kubeconfig: file, insecureSkipTlsVerify: true }).cluster;
    expect(insecure).toMatchObject({ skipTLSVerify: true });
    expect(insecure).not.toHaveProperty('caData');
  });

  test("drops the kubeconfig's TLS server name with --server, and prefers --as to the kubeconfig", () => {
    const file = join(directory, 'config');
    const cluster = { server: 'https://a', 'tls-server-name': 'a', 'insecure-skip-tls-verify': true };
    const user = { as: 'anna', 'as-groups': ['a'] };
    writeFileSync(file, JSON.stringify({ clusters: [{ name: 'c', cluster }], users: [{ name: 'u', user }] }));
    const named = { kubeconfig: file, cluster: 'c', user: 'u' };
    expect(load(named).cluster).toMatchObject({ server: 'https://a', tlsServerName: 'a', skipTLSVerify: true });
    const elsewhere = load({ ...named, server: 'https://b', certificateAuthority: '/ca.crt', as: 'bob' });
    expect(elsewhere.cluster).toMatchObject({ server: 'https://b', caFile: '/ca.crt', skipTLSVerify: false });
    expect(elsewhere.cluster).not.toHaveProperty('tlsServerName');
    expect(elsewhere.user).toMatchObject({ actAs: { user: 'bob', groups: ['a'] } });
  });

  test('fails with exit code 2 for a missing or invalid file, context, cluster or user', () => {
    const file = kubeconfig('a', 'https://a');
    const garbage = join(directory, 'garbage');
    writeFileSync(garbage, '{[');
    const empty = join(directory, 'empty');
    writeFileSync(empty, 'apiVersion: v1\nkind: Config\ncontexts: null\ncurrent-context: ""\n');
    const noCurrent = kubeconfig('b', 'https://b', '');
    for (const [flags, reason] of [
      [{ kubeconfig: join(directory, 'missing') }, 'no-kubeconfig'],
      [{ kubeconfig: garbage }, 'kubeconfig-unreadable'],
      [{ kubeconfig: empty }, 'no-kubeconfig'],
      [{ kubeconfig: file, context: 'x' }, 'unknown-context'],
      [{ kubeconfig: noCurrent }, 'unknown-context'],
      [{ kubeconfig: file, cluster: 'x' }, 'unknown-cluster'],
      [{ kubeconfig: file, user: 'x' }, 'unknown-user'],
      [{ kubeconfig: kubeconfig('c', '') }, 'unknown-cluster'],
    ] as const) {
      expect(() => load(flags)).toThrow(expect.objectContaining({ reason, exit: 2 }));
    }
  });

  test.each([
    ['binary data', Buffer.from([0, 1, 2, 0x7b, 0xff, 0xfe, 0x3a])],
    ['a YAML list', '- a\n- b\n'],
    ['an empty file', ''],
    ['a directory', undefined],
  ])('fails with exit code 2 and a next step if the kubeconfig is %s', (_, content) => {
    const path = content === undefined ? directory : join(directory, 'odd');
    if (content !== undefined) writeFileSync(path, content);
    const failure = { what: expect.stringContaining('kubeconfig'), next: expect.any(String), exit: 2 };
    expect(() => load({ kubeconfig: path })).toThrow(expect.objectContaining(failure));
  });
});

test.each([
  ['10.96.0.1', '443', 'https://10.96.0.1:443'],
  ['fd00::1', '6443', 'https://[fd00::1]:6443'],
  ['localhost', '8001', 'http://localhost:8001'],
])("in a pod, logs in at %s with the pod's service account", (host, port, server) => {
  const folder = '/var/run/secrets/kubernetes.io/serviceaccount';
  expect(podKubeconfig({ KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port })).toMatchObject({
    clusters: [{ server, caFile: `${folder}/ca.crt`, skipTLSVerify: false }],
    users: [{ tokenFile: `${folder}/token` }],
  });
});
