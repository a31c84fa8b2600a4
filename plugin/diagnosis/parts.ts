/** Defines the parts of a control plane, their dependencies, and the rules that belong to each part. Pure. */
import type { BackupProblemKind } from '../../core/backups/verdict.ts';
import type { ComponentRole } from '../../core/base/protocol/control-plane.ts';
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

const certificateRules = Object.fromEntries(
  ['authority', 'certificate'].flatMap((subject) =>
    certificateProblemKinds.map((kind) => [
      `${subject}-${kind}`,
      kind === 'soon' || kind === 'usage' ? 'risk' : 'cause',
    ]),
  ),
) as Record<`${'authority' | 'certificate'}-${CertificateProblemKind}`, 'cause' | 'risk'>;

/**
 * What a finding may claim.
 * - `cause`: a fault that is proven, by the component's own error or by a direct check of ours. Only a cause may lead
 *   the report, explain another finding or get a repair.
 * - `symptom`: something doesn't work, and we haven't proven why.
 * - `observation`: a difference or a coincidence. It is listed briefly, and never becomes a step.
 */
export type Standing = 'cause' | 'symptom' | 'observation';

/**
 * Every rule, with the part that it is about and what its findings may claim. Write `cause` only if the rule's
 * condition is itself a direct check of the fault, and `risk` for such a fault that breaks nothing yet. A finding of
 * any other rule needs a `proof` to be a cause.
 *
 * The parts are in start-up order, which is also the order of the report: each part up to `clients` needs those before
 * it. Scripts rely on the rule names, so never change them.
 */
export const rulesByPart = {
  /** The node as a whole. */
  machine: {
    'former-member': 'cause',
    'other-cluster': 'cause',
    'kubeadm-running': 'cause',
    'rebuild-unfinished': 'cause',
    'node-renamed': 'cause',
    'node-reset': 'cause',
    'configuration-lost': 'cause',
  },
  disk: {
    'mount-missing': 'cause',
    'disk-unwritable': 'cause',
    'pod-disk-full': 'cause',
    'disk-nearly-full': 'risk',
    'inodes-low': 'risk',
    'slow-disk': 'risk',
    'defrag-leftover': 'risk',
  },
  clock: { 'clocks-differ': 'risk' },
  runtime: {},
  /** These rules apply to every component. Each of their findings gets its part from `partOfRole`. */
  kubelet: { 'component-down': 'symptom', 'component-starting': 'symptom', 'component-unstable': 'symptom' },
  network: {
    'address-wrong': 'cause',
    'address-lost': 'symptom',
    'member-list-outdated': 'observation',
    'peer-urls-differ': 'risk',
    'peers-unreachable': 'cause',
  },
  certificates: {
    'shared-keys-lost': 'cause',
    ...certificateRules,
    'authorities-differ': 'cause',
    'api-server-distrusts': 'cause',
    'api-server-names': 'cause',
  },
  /** Which data the members have. */
  data: {
    'data-detached': 'cause',
    'data-elsewhere': 'cause',
    'keys-deleted': 'cause',
    'data-stale': 'cause',
    'cluster-started-empty': 'cause',
    'cluster-newer-than-nodes': 'symptom',
    'restore-unfinished': 'cause',
    'member-ahead': 'cause',
    'cluster-unclear': 'cause',
    'force-new-cluster-left': 'cause',
    'writes-dropped': 'cause',
    'values-corrupt': 'cause',
    salvageable: 'cause',
    'backups-found': 'cause',
    'data-volatile': 'risk',
    'behind-backup': 'risk',
    'data-set-aside': 'risk',
  },
  member: {
    'etcd-wants-user': 'cause',
    'member-down': 'symptom',
    'writes-unconfirmed': 'symptom',
    'member-stays-behind': 'symptom',
    'reads-unconfirmed': 'symptom',
    'member-cut-off': 'symptom',
  },
  quorum: { 'quorum-lost': 'symptom', 'no-leader': 'symptom', 'quorum-unseen': 'symptom', 'quorum-unknown': 'symptom' },
  /** Faults in the data whose repairs need a quorum. */
  database: {
    'cluster-of-its-own': 'cause',
    'member-set-back': 'cause',
    'alarm-nospace': 'cause',
    'alarm-corrupt': 'cause',
    'member-damaged': 'cause',
    'hashes-differ': 'cause',
    'revisions-differ': 'cause',
    'quota-nearly-full': 'risk',
    'objects-unreadable': 'cause',
  },
  /** Unfinished changes to the cluster's members. */
  membership: {
    'operation-open': 'cause',
    fenced: 'cause',
    'member-never-started': 'cause',
    learner: 'cause',
    'member-lists-differ': 'symptom',
    'node-without-member': 'cause',
    'member-on-no-node': 'risk',
    'even-number': 'risk',
  },
  'api-server': {
    'etcd-servers-gone': 'cause',
    'api-server-not-ready': 'symptom',
    'api-server-outdated': 'cause',
    'endpoint-down': 'symptom',
    'kubernetes-writes-fail': 'symptom',
  },
  /** What Kubernetes keeps in etcd. */
  objects: {
    'addresses-unrecorded': 'cause',
    'former-control-plane': 'cause',
    'webhook-down': 'cause',
    'webhook-slow': 'cause',
    'role-binding-missing': 'cause',
    'kubeadm-object': 'risk',
    'kubernetes-service': 'symptom',
    'api-service-down': 'cause',
    'node-unregistered': 'cause',
  },
  /** The API server's clients: controllers, kubelets and kubectl. */
  clients: {
    'kubeconfig-missing': 'cause',
    'kubeconfig-expired': 'cause',
    'kubeconfig-unusable': 'symptom',
    'kubeconfig-server-down': 'symptom',
    'worker-cut-off': 'cause',
    'worker-address': 'cause',
    'worker-certificate': 'cause',
    'login-fails': 'symptom',
    'flag-wrong': 'cause',
    'version-skew': 'risk',
    'component-stalled': 'symptom',
    'kubelet-unreachable': 'symptom',
    'node-not-ready': 'cause',
    'lease-expired': 'symptom',
    'kubelet-silent': 'symptom',
    'workers-offline': 'symptom',
    'kubernetes-starting': 'symptom',
    'kubernetes-unchecked': 'symptom',
  },
  agents: {
    'not-installed': 'cause',
    'no-agent-left': 'cause',
    'data-unread': 'symptom',
    'check-incomplete': 'symptom',
    'agent-silent': 'symptom',
    'agent-version': 'risk',
    'agent-warning': 'observation',
    access: 'risk',
    'agents-cut-off': 'risk',
  },
  /** Every `BackupProblemKind` also belongs to this part, as a risk. */
  backups: {
    'backups-unsearched': 'observation',
    'no-recent-snapshot': 'risk',
    'pki-not-saved': 'risk',
    'backup-of-another-cluster': 'risk',
  },
  /** Settings and versions that work today, but are unsafe, or may fail at the next start or repair. */
  setup: {
    'etcd-without-tls': 'risk',
    'etcd-without-client-certificates': 'risk',
    'etcd-trusts-kubernetes-ca': 'risk',
    'files-readable': 'risk',
    'ca-key-at-risk': 'risk',
    'manifest-copy': 'risk',
    'manifest-unreadable': 'risk',
    'disabled-at-boot': 'risk',
    'kubeadm-data-dir-differs': 'risk',
    'kubeadm-settings-differ': 'risk',
    'upgrade-unfinished': 'risk',
    'restore-refused': 'risk',
    'initial-cluster-alone': 'risk',
    'initial-cluster-stale': 'risk',
    'restart-trap': 'risk',
    'upgrade-trap': 'risk',
    'upgrade-to-3-7': 'risk',
  },
} as const satisfies Record<string, Record<string, Standing | 'risk'>>;

export type Part = keyof typeof rulesByPart;
export type RuleName = { [Key in Part]: keyof (typeof rulesByPart)[Key] }[Part] | BackupProblemKind;

const parts = Object.keys(rulesByPart) as Part[];
const ruleNames = parts.flatMap((part) => Object.keys(rulesByPart[part]));

/** Whether `part` can't work without `other`. */
export function dependsOn(part: Part, other: Part): boolean {
  return parts.indexOf(other) < parts.indexOf(part) && parts.indexOf(part) <= parts.indexOf('clients');
}

/** A finding's place in start-up order. */
export function positionOf(finding: { readonly part?: Part; readonly rule: RuleName }): number {
  return parts.indexOf(partOfFinding(finding)) * ruleNames.length + Math.max(0, ruleNames.indexOf(finding.rule));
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
  return selectedParts.flatMap((part) => Object.keys(rulesByPart[part]) as RuleName[]);
}

export function partOf(rule: RuleName): Part {
  return parts.find((part) => rule in rulesByPart[part]) ?? 'backups';
}

/** What a finding of this rule may claim without a proof of its own. */
export function claimOf(rule: RuleName): Standing | 'risk' {
  const claims: Partial<Record<RuleName, Standing | 'risk'>> = rulesByPart[partOf(rule)];
  return claims[rule] ?? 'risk';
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
