/** One sentence for each of doctor's findings, and the text of docs/reference/findings.md. */
import { join } from 'node:path';
import type { BackupProblemKind } from '../../../core/backups/verdict.ts';
import type { CertificateProblemKind } from '../../../plugin/cluster/certificate-problems.ts';
import { claimOf, type RuleName } from '../../../plugin/diagnosis/parts.ts';

export const findingsFile = join(import.meta.dirname, '../../../docs/reference/findings.md');

const certificateProblems: Record<CertificateProblemKind, string> = {
  expired: 'has expired',
  soon: 'is about to expire',
  'not-yet-valid': "isn't valid yet, which usually means that a clock is wrong",
  missing: 'is missing',
  unreadable: "can't be read or parsed",
  key: 'has no matching private key',
  authority: "was signed by a CA that the node doesn't trust",
  names: 'lacks a name or address that clients connect to',
  usage: "has key usages that don't allow the way it is used",
};

const certificateFindings = Object.fromEntries(
  Object.entries({ certificate: 'A certificate', authority: 'A CA certificate' }).flatMap(([prefix, subject]) =>
    Object.entries(certificateProblems).map(([kind, text]) => [`${prefix}-${kind}`, `${subject} ${text}.`]),
  ),
);

const backupFindings: Record<BackupProblemKind, string> = {
  'no-backup-schedule': 'There is no backup schedule, or all schedules are suspended.',
  'backup-overdue': 'A backup or an increment that was due is not in the store.',
  'backup-failed': 'A backup has failed, and no later backup has succeeded.',
  'backup-chain-broken': "The newest backup can't be restored, because one of its files is missing or damaged.",
  'backup-store-unreadable': 'No node can list the store, so it is unknown whether the backups are still there.',
  'backup-outdated':
    'No backup matches the cluster as it is now, for example after a restore or a change of encryption keys. Or the newest recovery bundle is incomplete.',
  'backup-holds-less': 'The newest backup has far less data than an earlier one.',
  'backup-other-writer':
    'The store has backups of an earlier installation, a copy of the cluster or another cluster, and you have not answered.',
  'backup-set-back':
    'The store has later backups than the agents remember, as after a machine is reverted to an image.',
  'backup-left-behind':
    'Backups that a rebuild or a new CA has left behind never expire. The current backups are not affected.',
  'backup-not-encrypted':
    'A store has no key, and nobody has chosen plain text for it. Its backups go on, [unencrypted](encryption.md#stores-without-a-key).',
  'backup-machine-changed':
    'An agent runs on another machine or address than before, as in a clone. The agents delete no backups until you answer.',
  'backup-disputed': 'The members had different data at a backup, and no majority shows which is right.',
  'backup-key-untested':
    'No key has opened an encrypted backup in the last 90 days, or since the key was set over a day ago.',
  'backup-of-other-cluster':
    'The schedules have stopped because etcd now holds a different cluster, for example after a new `kubeadm init`.',
  'backup-declaration-ignored':
    'The agents ignore the [settings from Git](../guides/gitops.md#changes), because the settings are invalid or a restore brought back old ones.',
  'work-held-back':
    'The agents keep skipping a scheduled defragmentation or an automatic renewal, or cannot save their history. The backups are not affected.',
  'backup-retention-failed': "Old backups can't be deleted, so the store keeps growing.",
  'backup-clock-wrong': "A node's clock is off by more than five minutes, so backups may run at the wrong times.",
  'drill-failed': "The last test restore of a schedule's backups has failed.",
};

/** The compiler checks that these are complete. docs.test.ts compares the other names with the source. */
export const typedFindings = Object.keys({ ...certificateFindings, ...backupFindings });

export const findingsByTopic: Record<string, Record<string, string>> = {
  Quorum: {
    'quorum-lost': "Too few voting members are working, so etcd can't accept writes.",
    'no-leader': "Enough members answer, but too few of them have a leader, so etcd can't accept writes.",
    'quorum-unseen': 'The members that answer have no quorum, and it is unknown whether the other members have one.',
    'quorum-unknown': 'Too few members could be checked to tell whether etcd works.',
    'peers-unreachable': "A member is running, but other members can't reach its peer port.",
    salvageable:
      'Every remaining member has damaged files, but [`salvage`](../guides/recover.md#salvage-damaged-data) may still read most of the data.',
    'backups-found': 'There are backups on the nodes, and the finding says whether any of them can be restored.',
    'backups-unsearched': "A node couldn't be searched for backups.",
  },
  Members: {
    'member-down': "A member isn't running or doesn't answer.",
    'member-never-started': 'A member was added to the cluster, but has never started.',
    learner: "A member is still a learner, so it doesn't vote.",
    'member-stays-behind': "A member is far behind the leader and isn't catching up.",
    'member-cut-off': "A member answers on its own node, but other nodes can't reach its client port.",
    'reads-unconfirmed': "A member answers, but doesn't serve consistent reads.",
    'writes-unconfirmed': "A member serves consistent reads, but didn't apply a test request in time.",
    'writes-dropped': 'A member serves reads, but drops every write.',
    'etcd-wants-user': "etcd's own authentication is turned on, and rejects the agent or the API server.",
    'even-number': 'The number of voting members is even, so one of them adds no fault tolerance.',
  },
  'Membership and addresses': {
    'cluster-of-its-own': "Some nodes have formed a separate cluster, whose writes don't reach the main cluster.",
    'cluster-unclear': 'The nodes may belong to different clusters, and it is unclear which cluster is the right one.',
    'member-lists-differ': 'The members disagree about who is in the cluster.',
    'member-on-no-node': "A member answers, but isn't on any control-plane node of this cluster.",
    'node-without-member': 'A control-plane node has no etcd member.',
    'peer-urls-differ':
      "A member's configured peer URLs don't match the member list, or the address that etcd listens on.",
    'address-wrong':
      "etcd can't start, because its configuration has a mistyped address or is another node's. The machine hasn't moved.",
    'address-lost': "etcd is configured for an IP address that the machine doesn't have.",
    'member-list-outdated': "The members can't find each other, because the member list still has old addresses.",
    'addresses-unrecorded':
      "The nodes have moved, but kubeadm's ConfigMaps and kube-proxy may still use the old addresses.",
    'etcd-servers-gone': "An API server's `--etcd-servers` lists members that don't exist.",
  },
  'etcd versions': {
    'upgrade-trap': "A member's etcd is too old for a safe upgrade to 3.6, which could bring back removed members.",
    'upgrade-to-3-7': 'A member needs a newer patch release, or different flags, before you upgrade to etcd 3.7.',
    'restart-trap': 'This version of etcd may fail to restart after a member is removed.',
  },
  'Missing data': {
    'data-detached':
      "etcd's files were moved, deleted or replaced while it kept running, so a restart would lose data.",
    'data-volatile': "etcd's data is on a tmpfs or in /tmp, so a reboot erases it.",
    'restore-unfinished':
      "A snapshot was restored by hand, but only on some nodes, or to a folder that etcd doesn't use.",
    'data-elsewhere': 'etcd is configured to use a folder other than the one that holds its data.',
    'data-stale': 'etcd is back on an earlier data directory, and lacks the writes in the one that it used since.',
    'keys-deleted': "All objects of a vital kind were deleted directly in etcd, and etcd's history still has them.",
    'cluster-started-empty': 'etcd was started without its data, and now serves a new cluster.',
    'backup-of-another-cluster':
      'This cluster is new, and one of its nodes holds a backup of a cluster with a different CA.',
    'cluster-newer-than-nodes':
      "etcd's data is much newer than its certificate or manifest, so etcd may have lost its data and started over.",
    'mount-missing': "The disk for etcd's data isn't mounted.",
    'member-ahead': 'A node has writes that the running cluster lacks.',
    'member-set-back': 'A member restarted with missing data, but still votes.',
    'behind-backup': 'The running cluster has older data than its newest backup.',
    'data-set-aside': 'A data directory that was moved aside may have writes that the running cluster lacks.',
    'data-unread': "The agent couldn't check etcd's files on a node.",
  },
  'Damaged data': {
    'member-damaged': "A member's database has a damaged page, which may make etcd crash or return wrong data.",
    'values-corrupt': "Values in a member's database differ from the checksummed copies in its write-ahead log.",
    'alarm-corrupt': 'etcd has raised the CORRUPT alarm, and refuses requests.',
    'hashes-differ': 'The members have different data at the same revision.',
    'revisions-differ': 'The members have applied the same log entries, but are at different revisions.',
    'objects-unreadable': "The API server can't decode or decrypt some objects, so it can't list their resources.",
  },
  'Disks and clocks': {
    'alarm-nospace': 'A database has reached its quota, and the whole cluster refuses writes.',
    'quota-nearly-full': 'A database has reached 80% of its quota.',
    'disk-nearly-full': "Less than 10% of etcd's disk is free.",
    'inodes-low': "Less than 5% of the inodes on etcd's disk are free.",
    'disk-unwritable': "etcd can't write to its disk, for example because the disk is read-only, full or failing.",
    'defrag-leftover': 'An interrupted defragmentation has left a copy of the database on the disk.',
    'slow-disk': 'A disk is slower than etcd recommends.',
    'clocks-differ': "The nodes' clocks differ by more than a second.",
  },
  Certificates: {
    ...certificateFindings,
    'configuration-lost': 'A kubeadm node has lost all of /etc/kubernetes, including its certificates and keys.',
    'shared-keys-lost': "A node has lost keys that all control-plane nodes share, such as a CA's key.",
    'authorities-differ': 'A node trusts a different etcd CA than the other nodes.',
    'api-server-distrusts': "An API server doesn't trust etcd's CA.",
  },
  Security: {
    'etcd-without-tls': 'etcd listens on the network without TLS.',
    'etcd-without-client-certificates': 'etcd accepts connections from the network without a client certificate.',
    'etcd-trusts-kubernetes-ca': "etcd accepts certificates from Kubernetes' CA, so any kubelet can read all its data.",
    'ca-key-at-risk': "No member has the key of etcd's CA, or only one has.",
    'files-readable': "etcd's private keys or data are readable by every user of a node, or by an unexpected group.",
  },
  Manifests: {
    'manifest-copy':
      "The kubelet's manifest folder contains a copy of a manifest, which the kubelet may run instead of the original.",
    'manifest-unreadable': "The kubelet's manifest folder contains files that aren't valid manifests.",
    'initial-cluster-alone':
      "A member's `--initial-cluster` lists no other member, so without its data it would start a new, empty cluster.",
    'initial-cluster-stale': "A member's `--initial-cluster` lists members that are no longer in the cluster.",
    'force-new-cluster-left':
      'A member still has `--force-new-cluster`, so it drops the other members whenever it starts.',
  },
  'Control plane': {
    'component-down': "The kubelet, the container runtime or a control-plane component isn't working.",
    'component-starting': 'A component is still starting, so it is too early to tell whether it works.',
    'component-unstable': 'A component is running, but keeps restarting, or has a problem that will make it restart.',
    'api-server-not-ready': "An API server is down or isn't ready.",
    'endpoint-down':
      "The API servers work, but the cluster's address, which is usually a load balancer, doesn't answer.",
    'pod-disk-full': "The kubelet can't start pods, because a file system is full.",
    'node-renamed': "A node's host name has changed, so its kubelet uses a different node name.",
    'rebuild-unfinished': 'A rebuild has set up the machines, but has not restored the data.',
    'node-reset': 'A node has no manifests, certificates or etcd data, as after `kubeadm reset` or a reinstall.',
    'disabled-at-boot': "The kubelet or etcd is running, but its systemd unit isn't enabled.",
    'kubeadm-data-dir-differs':
      "etcd's data directory isn't the one in kubeadm-config, so `kubeadm upgrade` would start etcd on outdated data, or on none.",
    'kubeadm-settings-differ':
      "etcd's manifest has a [setting](../guides/maintenance.md#change-etcds-settings) that `kubeadm upgrade` would undo.",
    'upgrade-unfinished': "The control plane's components are from different releases of Kubernetes.",
    'kubeadm-running': 'kubeadm is changing a node, and repairs are refused until it has finished.',
  },
  Kubernetes: {
    'webhook-down': 'A broken admission webhook blocks writes.',
    'webhook-slow': 'A broken admission webhook delays writes.',
    'kubernetes-writes-fail': 'An API server reports that it is ready, but a test write fails.',
    'login-fails':
      "admin.conf, or a component's kubeconfig, is missing, points to a server that doesn't answer, or is rejected.",
    'api-server-names': "The API server's certificate lacks a name or address that its clients use.",
    'api-service-down':
      'An aggregated API is not available, so discovery fails and deleted namespaces stay Terminating.',
    'flag-wrong': 'A component is running, but one of its flags keeps the controllers or kubelets from working.',
    'component-stalled':
      'A component is running, but has left a new namespace or pod waiting for 20 seconds, and its queue is not moving.',
    'api-server-outdated': 'The API server returns outdated objects from its cache.',
    'node-unregistered': 'A control-plane machine has no Node object.',
    'node-not-ready':
      'A control-plane Node reports disk, memory or PID pressure, or is NotReady for a reason other than the pod network.',
    'kubelet-unreachable': "The API server cannot call its node's kubelet, so logs and exec fail.",
    'version-skew': 'A component is too old or too new for the API server.',
    'kubernetes-service': 'The Service through which pods reach the API server is missing, or has no endpoints.',
    'kubeadm-object':
      "One of kubeadm's objects is missing or has changed, so a later join, upgrade or certificate renewal may fail.",
    'check-incomplete': 'A check timed out or failed on a node, so problems may have been missed.',
    'role-binding-missing':
      'The administrator, the API server, a controller or the scheduler has lost its permissions.',
    'lease-expired': 'The controller-manager or the scheduler has stopped renewing its leader lease.',
    'kubelet-silent': 'A kubelet has stopped reporting to the API server.',
    'workers-offline':
      "Some workers don't report to the API server, but they are cordoned, or make up at most a tenth of the nodes.",
    'kubernetes-starting': "The control plane has just started, and some leases haven't been renewed yet.",
    'kubernetes-unchecked': "Some webhooks, controllers or kubelets couldn't be checked.",
    'former-control-plane':
      "The cluster's objects still describe a control plane that has been [replaced](../guides/rebuild.md#after-a-fresh-kubeadm-init).",
  },
  Workers: {
    'worker-cut-off': "A worker hasn't connected since the control plane got a new CA or address.",
    'worker-certificate': "On a worker named in `--ssh`, the kubelet's certificate has expired or can't be read.",
    'worker-address': 'On a worker named in `--ssh`, the kubelet is configured with an outdated address.',
  },
  'Your kubeconfig': {
    'kubeconfig-missing': 'You have no kubeconfig, so kubectl tries localhost:8080.',
    'kubeconfig-expired': 'The client certificate in your kubeconfig has expired.',
    'kubeconfig-unusable': "Your kubeconfig can't be read, or a working API server rejects it.",
    'kubeconfig-server-down': "The server in your kubeconfig doesn't answer, although an API server works.",
  },
  'Agents and operations': {
    'not-installed': "etcd wasn't checked, because no agent is installed.",
    'no-agent-left': "The agents' pods are running, but no node has the agent program.",
    'agent-silent': "A node's agent is missing, or doesn't answer.",
    'agent-version': 'An agent is from a different build than the plugin.',
    'agent-warning': "An agent has noticed something unusual about its node's setup.",
    'agents-cut-off': "The agents run, but [can't all reach each other](agents.md#a-closed-port).",
    access: "[Direct access](access.md) to the agents doesn't work, or is about to expire.",
    'operation-open': "An [operation](operations.md) hasn't finished.",
    'other-cluster':
      "A machine has a former member's address, but another etcd CA or kube-system UID. It is left alone.",
    'former-member':
      'A member that was left out is back with the old data, and [nothing stops it](fences.md#a-node-without-an-agent).',
    fenced:
      'An operation left this node out, so its agent keeps etcd and the API server from starting with the old data.',
    'restore-refused': "Something in the cluster's setup would prevent a restore.",
  },
  Backups: {
    'no-recent-snapshot': 'The agents know of no snapshot from the last 24 hours.',
    'pki-not-saved':
      'The backups lack certificates or keys that you would need to [rebuild](../guides/rebuild.md) the cluster.',
    ...backupFindings,
  },
};

const introduction = `# Findings
These are the problems that [\`doctor\`](doctor-checks.md) can report. In \`doctor -o json\`, a finding's name is in the
field \`rule\`. \`doctor\` itself prints the evidence and the fix.

| kind | what the finding claims |
|---|---|
| cause | A direct check has found this fault. |
| risk | A direct check has found a fault that breaks nothing yet. Its \`standing\` is \`cause\`. |
| symptom | Something fails. It counts as a cause only if an error or a check shows why. |
| observation | Something differs, or coincides. It has no steps, unless a check shows that it matters. |

<!-- Do not edit. Generated from test/repository/docs/findings.ts by: hack/node test/repository/docs/write-reference.ts -->
`;

export function findingsPage(): string {
  const sections = Object.entries(findingsByTopic).map(([topic, findings]) => {
    const rows = Object.entries(findings).map(
      ([name, meaning]) => `| \`${name}\` | ${claimOf(name as RuleName)} | ${meaning} |\n`,
    );
    return `## ${topic}\n| finding | kind | meaning |\n|---|---|---|\n${rows.join('')}`;
  });
  return [introduction, ...sections].join('\n');
}
