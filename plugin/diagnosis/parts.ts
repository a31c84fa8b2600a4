/** Defines the parts of a control plane, their dependencies, and the rules that belong to each part. Pure. */
import type { BackupProblemKind } from '../../core/backup/verdict.ts';
import type { ComponentRole } from '../../core/protocol/control-plane.ts';
import type { CertificateProblemKind } from '../cluster/certificate-problems.ts';

const certificateProblemKinds = [
  'expired',
  'not-yet-valid',
  'missing',
  'unreadable',
  'key',
  'authority',
  'names',
  'usage',
  'soon',
] as const satisfies readonly CertificateProblemKind[];

/** The rules for each part of the control plane. Scripts rely on the rule names, so never change them. */
export const rulesByPart = {
  /** The node as a whole, and work that is under way on it. */
  machine: [
    'former-member',
    'other-cluster',
    'kubeadm-running',
    'rebuild-unfinished',
    'node-reset',
    'node-renamed',
    'operation-open',
    'fenced',
  ],
  disk: [
    'mount-missing',
    'disk-unwritable',
    'disk-nearly-full',
    'pod-disk-full',
    'inodes-low',
    'slow-disk',
    'defrag-leftover',
  ],
  clock: ['clocks-differ'],
  network: ['address-wrong', 'address-lost', 'member-list-outdated', 'peers-unreachable', 'member-cut-off'],
  certificates: [
    ...certificateProblemKinds.flatMap((kind) => [`authority-${kind}`, `certificate-${kind}`] as const),
    'shared-keys-lost',
    'authorities-differ',
    'api-server-distrusts',
    'api-server-names',
  ],
  /** Which data the members have, and whether it is intact. */
  data: [
    'data-detached',
    'restore-unfinished',
    'data-elsewhere',
    'data-stale',
    'keys-deleted',
    'cluster-started-empty',
    'cluster-newer-than-nodes',
    'cluster-unclear',
    'cluster-of-its-own',
    'member-ahead',
    'member-set-back',
    'behind-backup',
    'data-set-aside',
    'writes-dropped',
    'member-damaged',
    'values-corrupt',
    'hashes-differ',
    'revisions-differ',
    'alarm-corrupt',
    'alarm-nospace',
    'quota-nearly-full',
    'objects-unreadable',
    'salvageable',
    'backups-found',
  ],
  runtime: [],
  /**
   * Although listed under the kubelet, these rules apply to every component. Each of their findings gets its part from
   * `partOfRole`.
   */
  kubelet: ['component-down', 'component-starting', 'component-unstable'],
  member: [
    'member-down',
    'member-never-started',
    'learner',
    'member-stays-behind',
    'reads-unconfirmed',
    'writes-unconfirmed',
    'etcd-wants-user',
    'member-lists-differ',
    'member-on-no-node',
    'node-without-member',
    'even-number',
  ],
  quorum: ['quorum-lost', 'quorum-unseen', 'quorum-unknown', 'no-leader'],
  'api-server': [
    'api-server-not-ready',
    'api-server-outdated',
    'etcd-servers-gone',
    'endpoint-down',
    'kubernetes-writes-fail',
  ],
  /** What Kubernetes keeps in etcd. */
  objects: [
    'webhook-down',
    'webhook-slow',
    'role-binding-missing',
    'kubeadm-object',
    'kubernetes-service',
    'api-service-down',
    'node-unregistered',
    'former-control-plane',
    'addresses-unrecorded',
  ],
  /** The API server's clients: controllers, kubelets and kubectl. */
  clients: [
    'login-fails',
    'flag-wrong',
    'version-skew',
    'lease-expired',
    'component-stalled',
    'kubelet-silent',
    'kubelet-unreachable',
    'node-not-ready',
    'kubernetes-starting',
    'kubernetes-unchecked',
    'workers-offline',
    'worker-cut-off',
    'worker-certificate',
    'worker-address',
    'kubeconfig-missing',
    'kubeconfig-expired',
    'kubeconfig-unusable',
    'kubeconfig-server-down',
  ],
  /** Settings and versions that work today, but are unsafe, or may fail at the next start or repair. */
  setup: [
    'manifest-copy',
    'manifest-unreadable',
    'force-new-cluster-left',
    'initial-cluster-alone',
    'initial-cluster-stale',
    'peer-urls-differ',
    'restore-refused',
    'disabled-at-boot',
    'kubeadm-data-dir-differs',
    'kubeadm-settings-differ',
    'upgrade-unfinished',
    'upgrade-trap',
    'upgrade-to-3-7',
    'restart-trap',
    'etcd-without-tls',
    'etcd-without-client-certificates',
    'files-readable',
  ],
  agents: [
    'not-installed',
    'no-agent-left',
    'agent-silent',
    'agent-version',
    'agent-warning',
    'access',
    'agents-cut-off',
    'data-unread',
    'check-incomplete',
  ],
  /** Every `BackupProblemKind` also belongs to this part. */
  backups: ['no-recent-snapshot', 'pki-not-saved', 'backups-unsearched', 'backup-of-another-cluster'],
} as const;

export type Part = keyof typeof rulesByPart;
export type RuleName = (typeof rulesByPart)[Part][number] | BackupProblemKind;

/** What each part needs in order to work. */
const dependencies: Readonly<Record<Part, readonly Part[]>> = {
  machine: [],
  disk: ['machine'],
  clock: ['machine'],
  network: ['machine'],
  certificates: ['disk', 'clock', 'network'],
  data: ['disk'],
  runtime: ['disk'],
  kubelet: ['runtime', 'certificates'],
  member: ['kubelet', 'data'],
  quorum: ['member'],
  'api-server': ['quorum'],
  objects: ['api-server'],
  clients: ['objects'],
  setup: [],
  agents: ['network'],
  backups: ['quorum', 'agents'],
};

export function dependsOn(part: Part, other: Part): boolean {
  return dependencies[part].some((candidate) => candidate === other || dependsOn(candidate, other));
}

export const partOfRole: Readonly<Record<ComponentRole, Part>> = {
  runtime: 'runtime',
  kubelet: 'kubelet',
  etcd: 'member',
  'kube-apiserver': 'api-server',
  'load-balancer': 'api-server',
  'kube-controller-manager': 'clients',
  'kube-scheduler': 'clients',
};

export function partOfFinding({ part, rule }: { readonly part?: Part; readonly rule: RuleName }): Part {
  return part ?? partOf(rule);
}

export function rulesAbout(...selectedParts: readonly Exclude<Part, 'backups'>[]): RuleName[] {
  return selectedParts.flatMap((part) => rulesByPart[part]);
}

const parts = Object.keys(rulesByPart) as Part[];

export function partOf(rule: RuleName): Part {
  return parts.find((part) => isRule(rule, ...rulesByPart[part])) ?? 'backups';
}

/**
 * Whether `rule` is one of `names`. Prefer this to a regular expression, so that the compiler catches a misspelled
 * name.
 */
export function isRule(rule: RuleName, ...names: readonly RuleName[]): boolean {
  return names.includes(rule);
}

export const noQuorumRules = rulesAbout('quorum');
export const etcdDownRules: readonly RuleName[] = [...noQuorumRules, 'member-down'];
export const componentDownRules: readonly RuleName[] = [
  'component-down',
  'component-starting',
  'component-unstable',
  'api-server-not-ready',
];

/** Rules that detect a failure without necessarily knowing its cause. */
export const symptomRules: readonly RuleName[] = [
  ...etcdDownRules,
  ...componentDownRules,
  'reads-unconfirmed',
  'writes-unconfirmed',
  'endpoint-down',
  'kubernetes-writes-fail',
  'kubernetes-service',
  'login-fails',
  'lease-expired',
  'component-stalled',
  'kubelet-silent',
  'kubelet-unreachable',
  'kubeconfig-server-down',
];
