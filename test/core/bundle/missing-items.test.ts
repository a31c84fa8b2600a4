import { expect, test } from '@jest/globals';
import { missingFromBundle, whyBundleIsIncomplete, whyKeysAreMissing } from '../../../core/bundle/missing-items.ts';
import { bundleFiles } from './bundle-files.ts';

const now = new Date();
const register = '/var/lib/kubectl-etcd/access/register.json';

test.each<[what: string, change: Readonly<Record<string, string | undefined>>, lacks: readonly (string | RegExp)[]]>([
  ['reports nothing for a complete bundle', {}, []],
  [
    'reports the missing key of an external CA',
    { '/etc/kubernetes/pki/ca.key': undefined },
    [/pki\/ca\.key is missing: new machines could not/],
  ],
  [
    "reports a CA key that doesn't match its certificate",
    { '/etc/kubernetes/pki/etcd/ca.key': bundleFiles().get('/etc/kubernetes/pki/etcd/ca.key')?.toString() },
    [/etcd\/ca\.key is not the key of/],
  ],
  ['reports a damaged CA key', { '/etc/kubernetes/pki/front-proxy-ca.key': 'x' }, [/front-proxy-ca\.key is damaged/]],
  [
    'reports a missing service account key',
    { '/etc/kubernetes/pki/sa.key': undefined },
    [/sa\.key is missing: tokens/],
  ],
  [
    'reports a missing encryption configuration by its host path',
    { '/srv/enc/config.yaml': undefined },
    [/^\/srv\/enc\/config\.yaml is missing, which the API server reads \(--encryption-provider-config\)$/],
  ],
  ['ignores missing files that kubeadm regenerates', { '/etc/kubernetes/pki/apiserver.key': undefined }, []],
  [
    'reports a missing etcd static pod manifest',
    { '/etc/kubernetes/manifests/etcd.yaml': undefined },
    ['there is no static manifest of etcd, and no unit'],
  ],
  [
    'reports a bundle without an API server',
    { '/etc/kubernetes/manifests/kube-apiserver.yaml': undefined },
    [/neither \S+ nor kube-apiserver\.service/],
  ],
  [
    "reports that the agents' register of keys, stores and schedules is missing",
    { [register]: undefined },
    [/agents' own keys, stores and schedules/],
  ],
])('checking a recovery bundle %s', (_what, change, lacks) => {
  const files = new Map(bundleFiles());
  for (const [path, text] of Object.entries(change)) {
    if (text === undefined) files.delete(path);
    else files.set(path, Buffer.from(text));
  }
  const found = missingFromBundle(files, now);
  expect(found).toHaveLength(lacks.length);
  for (const [at, each] of lacks.entries()) {
    expect(found[at]).toEqual(typeof each === 'string' ? each : expect.stringMatching(each));
  }
});

test.each<[what: string, removed: RegExp, why: string | undefined]>([
  ['nothing', /^$/, undefined],
  ['a local etcd', /etcd/, undefined],
  ['the key of an external CA', /pki\/ca\.key/, undefined],
  ['the manifests, which a repair has moved aside', /manifests/, undefined],
  ['the control plane', /^(?!.*etcd)/, 'that node runs no API server'],
  ['the encryption configuration', /enc\/config/, '/srv/enc/config.yaml could not be read'],
])("says whether a bundle that lacks %s has Kubernetes' keys", (_what, removed, why) => {
  expect(whyKeysAreMissing(new Map([...bundleFiles()].filter(([path]) => !removed.test(path))))).toBe(why);
});

test.each<[what: string, removed: RegExp, why: string | undefined]>([
  ['nothing', /^$/, undefined],
  ['a local etcd', /etcd/, undefined],
  ['the key of an external CA', /pki\/ca\.key/, undefined],
  ["kubeadm's files, because another installer made the cluster", /manifests|\.conf$/, undefined],
  ["the manifest of the node's etcd", /etcd\.yaml/, 'there is no static manifest of etcd, and no unit'],
  [
    'two manifests',
    /kube-(?:sch|con)/,
    'there is no static manifest of kube-controller-manager, and no unit (and 1 more)',
  ],
  ["a CA's certificate", /pki\/ca\.crt/, '/etc/kubernetes/pki/ca.crt is missing, the certificate of a CA'],
])('says whether a bundle that lacks %s is incomplete', (_what, removed, why) => {
  expect(whyBundleIsIncomplete(new Map([...bundleFiles()].filter(([path]) => !removed.test(path))))).toBe(why);
});

test('reports an expired CA', () => {
  const inTenYears = new Date(now.getTime() + 11 * 365 * 24 * 3_600_000);
  expect(missingFromBundle(bundleFiles(), inTenYears)).toContainEqual(
    expect.stringMatching(/pki\/ca\.crt expired on 20\d\d-/),
  );
});
