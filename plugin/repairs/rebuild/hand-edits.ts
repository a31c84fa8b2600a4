/** Finds the parts of a manifest that kubeadm would not write again at the next upgrade, or for a node that joins. Pure. */
import * as v from 'valibot';
import { parseBoundedYaml } from '../../../core/files/bounded-yaml.ts';
import { getStringAtPath, getValueAtPath } from '../../../core/kubernetes/fields.ts';
import { kubeadmSections } from './kubeadm-configuration.ts';
import { bracketIfIpv6 } from './old-node.ts';

const list = <Item extends v.GenericSchema>(item: Item) => v.nullish(v.array(item), []);
const named = list(v.object({ name: v.string(), value: v.nullish(v.string(), '') }));
const amounts = v.nullish(v.record(v.string(), v.unknown()), {});
const section = v.object({
  extraArgs: v.union([
    named,
    v.pipe(
      v.record(v.string(), v.string()),
      v.transform((all) => Object.entries(all).map(([name, value]) => ({ name, value }))),
    ),
  ]),
  extraEnvs: named,
  extraVolumes: list(v.object({ hostPath: v.string() })),
});
const pod = v.object({
  spec: v.object({
    containers: v.array(
      v.object({
        name: v.string(),
        command: list(v.string()),
        args: list(v.string()),
        env: named,
        resources: v.nullish(v.object({ limits: amounts, requests: amounts }), {}),
      }),
    ),
    volumes: list(v.object({ hostPath: v.nullish(v.object({ path: v.string() })) })),
  }),
});

/** Flags that some version of kubeadm derives from the node or the configuration, and that the restore sets. */
const derivedFlag = new RegExp(
  `^(?:${[
    'name|initial-cluster(?:-state|-token)?|advertise-address|(?:(?:in)?secure-)?port',
    '(?:peer-)?(?:cert-file|key-file|trusted-ca-file|client-cert-auth)|etcd-(?:ca|cert|key)file',
    '(?:client-ca|root-ca|tls-cert|tls-private-key|(?:proxy-client|cluster-signing)-(?:cert|key))-file',
    'service-account-(?:signing-|private-)?key-file|kubelet-client-(?:certificate|key)|requestheader-.*',
    '(?:authentication-|authorization-)?kubeconfig|cluster-name',
  ].join('|')})$`,
);
const ofKubeadmVolume =
  /^\/(?:etc\/(?:ssl\/certs|pki(?:\/.*)?|ca-certificates|kubernetes\/(?:controller-manager|scheduler)\.conf)|usr\/(?:local\/)?share\/ca-certificates|usr\/libexec\/kubernetes\/kubelet-plugins\/volume\/exec)$/;
const defaultRequests: Readonly<Record<string, readonly unknown[]>> = {
  cpu: ['100m', '200m', '250m'],
  memory: ['100Mi'],
  'ephemeral-storage': ['100Mi'],
};

/**
 * Names flags, volumes, variables, resources and containers. Values are left out, because they may be secret.
 * @param address the address that the node's API server advertises.
 */
export function findHandEdits(
  { name: component, text }: { readonly name: string; readonly text: string },
  { configuration, address }: { readonly configuration: string; readonly address: string },
): string[] {
  const path = kubeadmSections[component];
  if (path === undefined) return [];
  const cluster = parseBoundedYaml(configuration);
  const stored = v.safeParse(section, {
    extraArgs: [],
    ...v.parse(v.fallback(amounts, {}), getValueAtPath(cluster, path)),
  });
  const read = v.safeParse(pod, parseBoundedYaml(text));
  if (!stored.success || !read.success) return [];
  const { extraArgs, extraEnvs, extraVolumes } = stored.output;
  const { containers, volumes } = read.output.spec;
  const own = containers.find(({ name }) => name === component);
  if (own === undefined) return [];

  const defaults = defaultFlags(cluster, address);
  const flags = [...own.command, ...own.args].flatMap((word) => {
    const [, name, value = 'true'] = /^--([^=]+)(?:=(.*))?$/s.exec(word) ?? [];
    return name === undefined ? [] : { name, value };
  });
  const edited = flags.filter(({ name, value }) => {
    const extra = extraArgs.filter((each) => each.name === name);
    if (extra.length > 0) return !extra.some((each) => each.value === value);
    return !derivedFlag.test(name) && defaults[name] !== value.replace('[::1]', '127.0.0.1');
  });
  const removed = extraArgs.filter(({ name }) => !flags.some((each) => each.name === name));
  const pki = getStringAtPath(cluster, 'certificatesDir') ?? '/etc/kubernetes/pki';
  const mounted = [
    pki,
    `${pki}/etcd`,
    defaults['data-dir'],
    ...extraVolumes.map(({ hostPath }) => hostPath),
    ...extraArgs.filter(({ name }) => name === 'flex-volume-plugin-dir').map(({ value }) => value),
  ];
  const { limits, requests } = own.resources;
  const hasOwnResources =
    Object.keys(limits).length > 0 ||
    Object.entries(requests).some(([name, amount]) => defaultRequests[name]?.includes(amount) !== true);
  return [
    ...new Set([...edited, ...removed].map(({ name }) => `--${name}`)),
    ...volumes
      .flatMap(({ hostPath }) => hostPath?.path ?? [])
      .filter((each) => !mounted.includes(each) && !ofKubeadmVolume.test(each))
      .map((each) => `volume ${each}`),
    // kubeadm passes on its own proxy variables.
    ...own.env
      .filter(({ name }) => !/_proxy$/i.test(name) && !extraEnvs.some((each) => each.name === name))
      .map(({ name }) => `variable ${name}`),
    ...(/\b(?:runAs\w+|capabilities|readOnlyRootFilesystem|seLinuxOptions)"?:/.test(text) ? ['security context'] : []),
    ...(hasOwnResources ? ['resources'] : []),
    ...containers.filter((each) => each !== own).map(({ name }) => `container ${name}`),
  ];
}

/** The values that kubeadm gives the flags that owners change (cmd/kubeadm/app/phases/controlplane and etcd). */
function defaultFlags(cluster: unknown, address: string): Readonly<Record<string, string | undefined>> {
  const host = bracketIfIpv6(address);
  const networking = (name: string) => getStringAtPath(cluster, 'networking', name);
  return {
    'advertise-client-urls': `https://${host}:2379`,
    'allocate-node-cidrs': networking('podSubnet') && 'true',
    'allow-privileged': 'true',
    'authorization-mode': 'Node,RBAC',
    'bind-address': '127.0.0.1',
    'cluster-cidr': networking('podSubnet'),
    controllers: '*,bootstrapsigner,tokencleaner',
    'data-dir': getStringAtPath(cluster, 'etcd', 'local', 'dataDir') ?? '/var/lib/etcd',
    'enable-admission-plugins': 'NodeRestriction',
    'enable-bootstrap-token-auth': 'true',
    'etcd-servers': 'https://127.0.0.1:2379',
    'experimental-initial-corrupt-check': 'true',
    'experimental-watch-progress-notify-interval': '5s',
    'feature-gates': 'InitialCorruptCheck=true',
    'initial-advertise-peer-urls': `https://${host}:2380`,
    'kubelet-preferred-address-types': 'InternalIP,ExternalIP,Hostname',
    'leader-elect': 'true',
    'listen-client-urls': `https://127.0.0.1:2379,https://${host}:2379`,
    'listen-metrics-urls': 'http://127.0.0.1:2381',
    'listen-peer-urls': `https://${host}:2380`,
    'node-cidr-mask-size': '24',
    'service-account-issuer': `https://kubernetes.default.svc.${networking('dnsDomain') ?? 'cluster.local'}`,
    'service-cluster-ip-range': networking('serviceSubnet') ?? '10.96.0.0/12',
    'snapshot-count': '10000',
    'use-service-account-credentials': 'true',
    'watch-progress-notify-interval': '5s',
  };
}
