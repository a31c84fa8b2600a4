/**
 * Every reason for a Failure. docs/reference/troubleshooting.md lists them too. Never rename a reason, because scripts
 * match on them.
 */
// oxfmt-ignore
export const reasons = [
  // Reaching the API server
  'api-certificate', 'api-error', 'api-starting', 'api-unreachable', 'etcd-behind-api-empty', 'etcd-behind-api-silent',
  'exec-refused', 'forbidden', 'kubeconfig-unreadable', 'no-credentials', 'no-kubeconfig', 'unauthorized',
  'unknown-cluster', 'unknown-context', 'unknown-user',
  // Reaching the nodes directly
  'access-file-expired', 'access-file-exposed', 'access-file-unreadable', 'access-file-version', 'access-refused',
  'access-state-unreadable', 'agent-untrusted', 'clocks-differ', 'etcd-open-to-all', 'no-access-file', 'not-enrolled',
  'not-root', 'other-authority', 'port-unavailable', 'request-too-large', 'revocations-unknown', 'role-forbids',
  'socket-only', 'too-many-certificates', 'two-authorities', 'unknown-certificate',
  // Reaching etcd with --endpoints
  'endpoint-certificate-refused', 'endpoint-file-unusable', 'endpoint-is-balanced', 'endpoint-is-peer-port',
  'endpoint-is-proxy', 'endpoint-login-refused', 'endpoint-unreachable', 'endpoint-untrusted', 'endpoint-wrong-scheme',
  'endpoints-differ', 'needs-node',
  // The agents
  'agent-defect', 'agent-gone', 'agent-not-answering', 'agent-silent', 'agent-too-old', 'plugin-too-old',
  'agent-unreachable',
  'host-command-failed', 'link-lost', 'no-agent', 'no-agents', 'no-control-plane-nodes', 'no-pod', 'no-residence',
  'not-gone', 'protocol-mismatch', 'resident-silent', 'socket-in-use', 'unknown-component', 'unknown-file',
  'unknown-node', 'unknown-request', 'unknown-step', 'unsupported-cluster', 'wrong-node',
  // Installing
  'agent-not-started', 'bad-ssh-destination', 'no-node-for-machine', 'no-node-program', 'no-root', 'no-shared-image',
  'node-altered', 'node-unavailable', 'other-agents', 'program-not-delivered', 'ssh-command-failed',
  'ssh-config-unreadable', 'ssh-host-key', 'ssh-refused', 'ssh-unreachable',
  // etcd on its node
  'api-server-not-found', 'cluster-unclear', 'config-file-not-editable', 'data-gone', 'data-in-container',
  'database-out-of-reach', 'encryption-config-unreadable', 'environment-not-editable', 'etcd-command-unreadable',
  'etcd-config-unreadable', 'etcd-edited-since-start', 'etcd-external', 'etcd-not-found', 'etcd-options-unreadable',
  'etcd-servers-not-editable', 'etcd-silent', 'etcd-wants-user', 'host-file-missing', 'host-file-too-large',
  'host-file-unreadable', 'host-path-loop', 'kubelet-config-unreadable', 'managed-by-installer', 'managed-elsewhere',
  'manifest-not-editable', 'manifest-unreadable', 'metrics-silent', 'no-log', 'no-member-answers',
  'process-description-unreadable', 'runtime-not-found', 'runtime-unavailable', 'setting-not-editable',
  'two-etcd-manifests', 'unknown-etcd',
  // Certificates
  'authority-unusable', 'certificate-expired', 'certificate-missing', 'certificate-not-renewable',
  'certificate-not-yet-valid', 'certificate-shares-key', 'certificate-unfit', 'certificate-unreadable',
  'cluster-not-healthy', 'nothing-to-renew', 'workers-not-moved', 'workers-not-renewed',
  // Keys and objects
  'being-deleted', 'cannot-encrypt', 'change-dangerous', 'half-deleted', 'history-incomplete', 'key-changed',
  'key-not-written', 'keys-compacted', 'keys-refused', 'lease-gone', 'not-all-put-back', 'object-exists',
  'old-value-not-kept', 'put-back-harmful', 'value-unreadable', 'volume-taken', 'watch-ended',
  // Saving
  'bad-file-name', 'directory-missing', 'disk-full', 'file-exists', 'file-unwritable', 'manifest-unwritable',
  'member-damaged', 'page-unwritable', 'part-exists', 'snapshot-behind', 'snapshot-busy', 'snapshot-interrupted',
  'stream-cut', 'stream-damaged', 'summary-not-in-stream',
  // Restoring and operations
  'address-missing', 'address-not-certified', 'address-unclear', 'addresses-swapped', 'all-nodes-needed',
  'already-served', 'api-server-not-ready', 'being-rolled-back', 'cannot-fence', 'cannot-move', 'certificate-came-back',
  'certificate-not-issued', 'certificate-not-written', 'client-urls-shared', 'cluster-abandoned',
  'cluster-changed', 'clusters-differ',
  'coordinator-lost', 'data-came-back', 'data-detached', 'data-in-use', 'data-lost', 'data-owner-not-set', 'database-stale',
  'dead-node-answers', 'different-cluster', 'disk-not-mounted', 'etcd-too-old', 'etcd-version-unknown', 'fence-lifted',
  'file-not-sent',
  'handover-refused', 'kept-still-needed', 'keys-differ', 'kubeadm-running', 'kubelet-not-running',
  'left-out-node-answers', 'left-out-quorum', 'log-behind-database', 'lone-member-failed', 'manifest-came-back',
  'manifest-lost', 'manifests-not-read', 'member-changed', 'member-elsewhere', 'member-not-startable', 'members-differ',
  'members-not-healthy', 'no-etcd-program', 'no-etcd-tool', 'no-memory', 'no-quorum-left', 'no-room', 'no-survivor',
  'no-way-past-api-server', 'node-fenced', 'node-not-reached', 'node-renamed', 'not-a-different-cluster',
  'not-a-survivor', 'not-alone', 'not-closed-everywhere', 'not-confirmed', 'not-followed', 'not-prepared',
  'not-repairable', 'not-started', 'not-stopped', 'not-the-best-survivor', 'not-writable', 'nothing-before',
  'nothing-to-resume', 'nothing-to-salvage', 'operation-closed', 'operation-differs', 'operation-half-way',
  'operation-open', 'operation-unreadable', 'port-taken', 'quorum-exists', 'quota-too-small', 'restore-failed',
  'result-not-checkable', 'revision-bump-impossible', 'revision-not-bumped', 'runtime-without-pods', 'salvage-inexact',
  'snapshot-cluster-unknown', 'snapshot-newer', 'snapshot-not-sound', 'snapshot-of-newer-etcd',
  'snapshot-undecryptable', 'snapshot-wants-user', 'step-running', 'stopped-half-way', 'taken-over', 'tools-not-kept',
  'unit-not-controlled', 'unknown-operation', 'unknown-phase', 'versions-differ', 'wal-damaged', 'wal-missing',
  'would-lose-writes', 'write-refused', 'wrong-owner',
  // Maintenance
  'alarm-not-over', 'bad-setting', 'database-full', 'defragment-failed', 'future-revision', 'learner-not-defragmented',
  'member-busy',
  'no-compaction-known', 'no-member-to-spare', 'no-member-writes', 'no-quorum', 'quorum-lost', 'settings-rejected',
  'unknown-revision', 'unknown-setting', 'would-lose-quorum',
  // Rebuilding
  'backup-incomplete', 'copies-differ', 'no-copy', 'rehearsal-failed',
  'etcd-not-started', 'machine-not-ready', 'machine-not-set-up', 'no-cluster',
  'node-not-registered', 'pki-unusable', 'records-not-updated',
  // Members
  'address-in-manifest', 'another-member-down', 'authority-foreign', 'authority-withheld', 'host-not-supported',
  'larger-cluster', 'leader-not-moved', 'learner-left', 'member-exists', 'member-gone', 'member-name-taken',
  'member-health-unknown',
  'member-not-in-sync', 'member-not-well', 'membership-refused', 'membership-unclear', 'no-member-here', 'not-a-voter',
  'last-api-server', 'last-key',
  'only-member', 'peer-unreachable', 'peer-url-dead', 'peer-url-taken', 'two-clusters', 'wal-dir-mounted',
  'writes-dropped',
  // Files
  'altered', 'archive-damaged', 'bad-revision', 'bundle-unreadable', 'damaged', 'differs-from-manifest', 'empty',
  'import-ambiguous', 'import-nothing-found', 'import-too-large', 'not-a-database', 'not-a-file', 'nothing-found',
  'revision-compacted', 'revision-future', 'server-cannot-decode', 'snapshot-changed', 'snapshot-damaged',
  'snapshot-not-found', 'snapshot-not-kubernetes', 'snapshot-unreadable', 'sorted-keys-damaged', 'too-long',
  'truncated', 'value-encrypted', 'value-undecodable',
  // Encryption and signatures
  'bad-identity', 'bad-recipient', 'bundle-incomplete', 'bundle-missing', 'bundle-not-encrypted',
  'bundle-not-extracted', 'bundle-unusable', 'directory-not-empty', 'identity-exposed', 'identity-unreadable',
  'manifest-foreign-authority', 'manifest-forged', 'manifest-signer-revoked', 'manifest-unsigned',
  'pki-needs-encryption', 'seal-armored', 'seal-damaged', 'seal-header-differs', 'seal-header-unknown',
  'seal-identity-needed', 'seal-window-too-large', 'seal-wrong-identity',
  // Stores
  'backup-names-taken', 'bad-credentials', 'bad-host-key', 'bad-secret-name', 'bad-store-name', 'bad-store-url',
  'snapshot-missing', 'store-bucket-missing', 'store-busy', 'store-certificate', 'store-credentials-elsewhere',
  'store-credentials-expired', 'store-credentials-missing', 'store-credentials-refused', 'store-directory-missing',
  'store-elsewhere', 'store-exists', 'store-failed', 'store-file-archived', 'store-file-exists', 'store-file-missing', 'store-forbidden',
  'store-full', 'store-gateway', 'store-hangs', 'store-has-several-keys', 'store-host-key', 'store-in-use',
  'store-interrupted', 'store-is-encrypted', 'store-needs-key', 'store-not-mounted', 'store-program-missing', 'store-program-unsafe',
  'store-unreachable', 'store-would-lose-encryption', 'store-wrong-region', 'too-many-definitions', 'unknown-store',
  // Backups and schedules
  'backup-altered', 'backup-of-other-cluster', 'backup-too-slow', 'bad-declaration', 'cannot-sign-now',
  'declaration-login-refused',
  'declaration-outdated', 'declaration-unread', 'declared', 'increment-incomplete', 'increment-of-another-history',
  'manifest-missing', 'member-outside', 'newest-verified', 'no-snapshot', 'no-verified-snapshot', 'schedule-changed',
  'settings-outdated', 'snapshot-altered', 'snapshot-altered-by-store', 'snapshot-in-use', 'snapshots-not-deleted',
  'machine-changed', 'unknown-answer', 'unknown-schedule', 'which-latest', 'whose-latest',
  // Drills
  'drill-busy', 'drill-differs', 'drill-held', 'drill-no-room', 'drill-unreadable', 'no-api-server-program',
  'no-private-network', 'scratch-api-server-failed', 'too-many-open',
  // The command line
  'bad-cluster-name', 'bad-compression', 'bad-count', 'bad-cron', 'bad-life', 'bad-metrics-address', 'bad-port',
  'bad-schedule-name', 'bad-server', 'bad-share', 'bad-size', 'bad-snapshot-name', 'bad-tail', 'bad-time',
  'bad-timeout', 'interrupted', 'results-not-written', 'unknown-output-format', 'wrong-usage',
] as const;

/** The reasons of each program. Development tools extend this interface in hack/tool-reasons.d.ts. */
export interface ReasonsByProgram {
  readonly product: (typeof reasons)[number];
}

/**
 * The reason for a Failure. An agent of another version may send an unlisted reason, which we pass on unchanged, so
 * never assume that a switch over this type is exhaustive.
 */
export type Reason = ReasonsByProgram[keyof ReasonsByProgram];
