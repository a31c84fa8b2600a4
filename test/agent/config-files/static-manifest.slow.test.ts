import { expect, describe, test } from '@jest/globals';
import fc from 'fast-check';
import { parseFlagsToMap } from '../../../agent/config-files/flags.ts';
import { findEtcdContainer, parseManifest, type EtcdContainer } from '../../../agent/config-files/static-manifest.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { runs } from '../../support/local/tier.ts';
import { cpuMsOf } from '../../support/local/time-limits.ts';
import { kubeadm120, kubeadm131, kubeadm136, podWith } from './manifests.ts';

const read = (text: string): EtcdContainer | undefined => {
  const pod = parseManifest(Buffer.from(text), '/m/etcd.yaml');
  return pod === undefined ? undefined : findEtcdContainer(pod, 'cp1');
};
const flagsOf = (container: EtcdContainer | undefined) =>
  container?.invocation.kind === 'etcd' ? Object.fromEntries(parseFlagsToMap(container.invocation.words)) : undefined;

describe('recognises etcd', () => {
  test.each([
    ["kubeadm 1.20's manifest", kubeadm120],
    ["kubeadm 1.31's manifest", kubeadm131],
    ["kubeadm 1.36's manifest", kubeadm136],
    ['a manifest with comments and CRLF line endings', `# ours\n${kubeadm120}`.replaceAll('\n', '\r\n')],
    [
      'a manifest with a second document, which the kubelet ignores',
      `${kubeadm120}---\nkind: Pod\nmetadata: {name: x}\n`,
    ],
  ])('in %s', (_, text) => {
    const found = read(text);
    expect(flagsOf(found)).toMatchObject({ name: 'cp1', 'data-dir': '/var/lib/etcd', 'client-cert-auth': 'true' });
    expect(found).toMatchObject({ podName: 'etcd', namespace: 'kube-system', name: 'etcd' });
  });

  test.each([
    ['flags in args', podWith({ command: ['etcd'], args: ['--name', 'a'] }), { name: 'a' }],
    ['args but no command', podWith({ args: ['--name=a'] }), { name: 'a' }],
    ['a full path to etcd', podWith({ command: ['/usr/local/bin/etcd', '--name=a'] }), { name: 'a' }],
    ['a shell command', podWith({ command: ['sh', '-c'], args: ['exec etcd --name=a'] }), { name: 'a' }],
    ['a custom image', podWith({ image: 'mirror:5000/x@sha256:aa', command: ['etcd', '--name=a'] }), { name: 'a' }],
    [
      'variables that the kubelet expands',
      podWith({
        command: ['etcd', '--name=$(NODE)', '--initial-cluster-token=$$(X)$(NOPE)'],
        env: [{ name: 'NODE', valueFrom: { fieldRef: { fieldPath: 'spec.nodeName' } } }],
      }),
      { name: 'cp1', 'initial-cluster-token': '$(X)$(NOPE)' },
    ],
  ])('and reads its options from a pod with %s', (_, text, flags) => {
    expect(flagsOf(read(text))).toEqual(flags);
  });

  test.each([
    ['an object that is not a pod', 'kind: ConfigMap\nmetadata: {name: etcd}'],
    ['an empty file', ''],
    ['a file with only comments', '# nothing'],
    ["etcd's gRPC proxy", podWith({ command: ['etcd', 'grpc-proxy', 'start'] })],
    [
      'an API server that is started through a shell',
      podWith({ image: 'kube-apiserver', command: ['sh', '-c', 'kube-apiserver --etcd-servers=x >> log'] }, [], {
        tier: 'control-plane',
      }),
    ],
  ])('but ignores %s', (_, text) => {
    expect(read(text)).toBeUndefined();
  });

  test("in a script that can't be analysed, and returns the script", () => {
    const script = 'etcd --name=$(hostname) | tee log';
    expect(read(podWith({ command: ['sh', '-c', script] }))?.invocation).toEqual({ kind: 'script', script });
  });

  test('and expands $(NAME) references in its environment variables', () => {
    expect(
      read(
        podWith({
          command: ['etcd'],
          env: [
            { name: 'ETCD_NAME', value: 'a' },
            { name: 'E', value: '$(ETCD_NAME)b' },
          ],
        }),
      )?.environment,
    ).toEqual({ ETCD_NAME: 'a', E: 'ab' });
  });

  test('and lists the variables whose values only the kubelet knows', () => {
    const env = [{ name: 'IP', valueFrom: { fieldRef: { fieldPath: 'status.podIP' } } }];
    expect(read(podWith({ command: ['etcd', '--name=$(IP)'], env }))?.unknownVariables).toEqual(['IP']);
  });
});

describe("using a pod's volume mounts,", () => {
  const container = read(
    podWith(
      {
        command: ['etcd'],
        volumeMounts: [
          { name: 'data', mountPath: '/data' },
          { name: 'wal', mountPath: '/data/wal/' },
          { name: 'certs', mountPath: '/certs', subPath: 'etcd' },
          { name: 'gone', mountPath: '/scratch' },
        ],
      },
      [
        { name: 'data', hostPath: { path: '/mnt/disk1/etcd/' } },
        { name: 'wal', hostPath: { path: '/mnt/ssd' } },
        { name: 'certs', hostPath: { path: '/etc/pki' } },
        { name: 'gone', emptyDir: {} },
      ],
    ),
  );
  test.each([
    ['/data', '/mnt/disk1/etcd'],
    ['/data/', '/mnt/disk1/etcd'],
    ['/data/member', '/mnt/disk1/etcd/member'],
    ['/data/wal/x', '/mnt/ssd/x'],
    ['/data/../certs/ca.crt', '/etc/pki/etcd/ca.crt'],
    ['/database', undefined],
    ['/scratch/x', undefined],
    ['default.etcd', undefined],
  ])('maps the container path %s to the host path %s', (inside, outside) => {
    expect(container?.hostPath(inside)).toBe(outside);
  });
});

describe('the manifest parser finishes quickly and throws nothing but a Failure, given', () => {
  const quiet = (bytes: Buffer) => {
    try {
      const pod = parseManifest(bytes, '/m/x');
      if (pod !== undefined) findEtcdContainer(pod, 'cp1')?.hostPath('/var/lib/etcd');
    } catch (error) {
      expect(error).toBeInstanceOf(Failure);
      expect(error).toMatchObject({ reason: 'manifest-unreadable' });
    }
  };

  test('any bytes', () => {
    fc.assert(
      fc.property(fc.uint8Array({ maxLength: 2000 }), (bytes) => quiet(Buffer.from(bytes))),
      { numRuns: runs(500) },
    );
  });

  test('any YAML-like text', () => {
    const token = fc.constantFrom(
      ' ',
      '\n',
      '- ',
      ': ',
      '{',
      '}',
      '[',
      ']',
      '&a ',
      '*a',
      '!!x ',
      '|',
      '>',
      '"',
      "'",
      '#',
      '<<',
      '---\n',
      '?',
      'a',
      '\t',
      '%',
    );
    fc.assert(
      fc.property(fc.array(token, { maxLength: 200 }), (tokens) => quiet(Buffer.from(`kind: Pod\n${tokens.join('')}`))),
      { numRuns: runs(1000) },
    );
  });

  test('a manifest with some bytes changed, cut or doubled', () => {
    const at = fc.nat(kubeadm131.length);
    fc.assert(
      fc.property(at, at, fc.string({ maxLength: 20 }), (one, other, insert) =>
        quiet(Buffer.from(kubeadm131.slice(0, one) + insert + kubeadm131.slice(other))),
      ),
      { numRuns: runs(500) },
    );
  });

  test('a pod with arbitrary JSON in its fields', () => {
    fc.assert(
      fc.property(fc.jsonValue(), fc.jsonValue(), fc.jsonValue(), (metadata, containers, volumes) =>
        quiet(Buffer.from(JSON.stringify({ kind: 'Pod', metadata, spec: { containers, volumes } }))),
      ),
      { numRuns: runs(500) },
    );
  });

  test.each([
    [
      'a YAML alias bomb',
      `a: &a [${'x,'.repeat(9)}x]\n${'bcdefghij'
        .split('')
        .map((name, index) => `${name}: &${name} [${`*${'abcdefghi'[index] ?? 'a'},`.repeat(9)}]\n`)
        .join('')}`,
    ],
    ['deeply nested brackets', `kind: Pod\nspec: ${'['.repeat(100_000)}`],
    ['deeply nested maps', `kind: Pod\nspec: ${'{a: '.repeat(40_000)}`],
    ['deeply nested lists', `kind: Pod\nspec:\n  ${'- '.repeat(50_000)}x`],
    ['an oversized file', ' '.repeat(300_000)],
    ['many documents', '---\n'.repeat(60_000)],
    ['many quotes', `kind: Pod\na: ${'"\\'.repeat(60_000)}`],
    [
      'many anchors',
      `kind: Pod\n${Array.from({ length: 10_000 }, (_, index) => `k${index}: &a${index} *a${index - 1}`).join('\n')}`,
    ],
    ['many keys', `kind: Pod\n${Array.from({ length: 20_000 }, (_, index) => `key${index}: 1`).join('\n')}`],
  ])('%s', (_, text) => {
    const cpuMs = cpuMsOf(() => {
      quiet(Buffer.from(text));
    });
    expect(cpuMs).toBeLessThan(5_000);
  });
});
