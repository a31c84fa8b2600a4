/** What every-command.test.ts runs, in this order, on one cluster of three members. `{name}` stands for a value of `Stage.values`. */
export type Step = readonly [commandLine: string, code: number | readonly number[], output: RegExp];

const yes = '--yes --cluster-name local';
/**
 * A kubeconfig whose API server refuses connections, which exercises the Kubernetes client without installing anything.
 * The lab tests the rest.
 */
const apiDown = '--kubeconfig kubeconfig';
/** The test also checks that a step with this output has changed nothing. */
export const noTerminal = /cannot ask for confirmation: no terminal/;
const noAnswer = /API server https:\/\/127\.0\.0\.1:\d+ does not answer/;

const reading: readonly Step[] = [
  ['', 0, /3 of 3 healthy/],
  ['status', 0, /3 of 3 healthy/],
  ['status --access {socket}', 0, /3 of 3 healthy/],
  ['doctor', 0, /no problems found/],
  ['version', 0, /NODE +AGENT +ETCD/],
  ['completion bash', 0, /__kubectl_etcd/],
  ['__complete snap', 0, /^snapshot/m],
  ['member list', 0, /n3 +started/],
  ['member list -w simple', 0, /^\w+, started, n3, http/m],
  ['endpoint health', 0, /^(?:http\S+ is healthy: .*\n){3}$/],
  ['endpoint status --cluster -w json', 0, /^\[(?:\{"Endpoint":"http.*?){3}\]$/m],
  ['logs n1 --tail 5', 0, /"level":/],
  ['top', 0, /3 of 3 members answer/],
  // The latency check can fail on a busy machine.
  ['check --no-writes', [0, 3], /checks passed/],
  ['alarm list', 0, /no alarms/],
  ['alarm disarm', 0, /no alarms/],
  ['certs check', 0, /certificates are fine/],
];

const keys: readonly Step[] = [
  ['put /colour blue', 5, noTerminal],
  [`put /colour blue ${yes}`, 0, /Wrote \/colour/],
  [`put /shape round ${yes}`, 0, /Wrote \/shape/],
  [`put /registry/namespaces/kube-system x ${yes}`, 5, /could break the cluster/],
  ['get /colour', 0, /blue|Ymx1ZQ/],
  ['ls /', 0, /\/colour\n\/shape/],
  ['usage', 0, /B live/],
  ['watch / --for 1s', 0, /0 writes/],
  ['del /sha --prefix --dry-run', 0, /Delete 1 key /],
  ['del /sha --prefix', 5, noTerminal],
  ['del /shape', 5, noTerminal],
  [`del /shape ${yes}`, 0, /Deleted \/shape/],
  ['history --deleted', 0, /No deletions/],
  [`put /registry/namespaces/shop x --allow-dangerous ${yes}`, 0, /Wrote/],
  [`del /registry/namespaces/ --prefix ${yes}`, 5, /could break the cluster/],
  [`del /registry/namespaces/shop --allow-dangerous ${yes}`, 0, /Deleted/],
  ['undelete cm/none', 1, /found no deletion/],
];

const snapshots: readonly Step[] = [
  ['snapshot save now.db', 0, /Saved/],
  ['snapshot verify now.db', 0, /intact/],
  ['snapshot restore now.db --data-dir now.etcd', 0, /Restored now\.db to now\.etcd/],
  ['salvage now.db --dry-run', 0, /keys are exact/],
  ['snapshot diff now.db', 0, /Lost.*nothing/],
  ['snapshot keys now.db --values', 0, /colour/],
  ['snapshot status kubernetes.db', 0, /HASH +1c2207de/],
  ['snapshot usage kubernetes.db', 0, /KiB live/],
  ['snapshot objects kubernetes.db namespaces', 0, /kube-system/],
  ['snapshot ls kubernetes.db namespaces', 0, /kube-system/],
  ['snapshot get kubernetes.db namespaces kube-system -o yaml', 0, /kind: Namespace/],
  [`snapshot get kubernetes.db namespaces kube-system --via-server ${apiDown}`, 0, /kind: Namespace/],
  [`snapshot put-back namespaces kube-system --snapshot kubernetes.db ${apiDown}`, 1, noAnswer],
  ['snapshot status kubernetes.zip', 0, /HASH +1c2207de/],
  ['snapshot status kubernetes.tar.gz', 0, /HASH +1c2207de/],
  ['snapshot status kubernetes.db.xz', 0, /HASH +1c2207de/],
  ['snapshot status kubernetes.db.bz2', 0, /HASH +1c2207de/],
  ['snapshot save sealed.db.zst.age --encrypt-to {recipient}', 0, /Saved/],
  ['snapshot verify sealed.db.zst.age --identity key.txt', 0, /intact/],
  ['snapshot open now.db --idle soon', 2, /--idle takes a duration/],
  ['drill now.db', 0, /now\.db restores/],
  ['drill now.db --rebuild', 1, /no recovery bundle/],
  ['bundle show bundle.tar.zst.age --identity bundle-key.txt', 0, /ca\.crt/],
  ['bundle extract bundle.tar.zst.age extracted --identity bundle-key.txt', 0, /extracted/],
];

/** `store test` writes, reads and deletes a file, both from the plugin and from each agent. */
/** The name of an etcd without Kubernetes depends on its ports, so `{endpointCluster}` comes from `status`. */
const withoutNode: readonly Step[] = [
  ['status --endpoints {endpoint}', 0, /1 of 3 healthy, 2 unknown/],
  ['member remove n3 --endpoints {endpoint}', 5, noTerminal],
  ['defrag n1 --endpoints {endpoint}', 5, noTerminal],
  ['defrag n1 --endpoints {endpoint} --yes --cluster-name {endpointCluster}', 0, /Defragmented/],
  ['__etcdctl --endpoints {endpoint} member list', 0, /, started, n1, /],
  ['__etcdctl --endpoints {endpoint} defrag', 0, /Finished defragmenting/],
  ['__etcdctl --endpoints {endpoint} snapshot save stand-in', 0, /Snapshot saved at/],
  ['__etcdutl snapshot status stand-in -w fields', 0, /"Revision" : \d/],
  ['snapshot save s3://etcd/endpoint --endpoints {endpoint} --encrypt-to {recipient}', 0, /Saved .*\.zst\.age to s3:/],
  ['snapshot save s3://etcd/endpoint --endpoints {endpoint}', 5, /needs a key/],
];

const stores: readonly Step[] = [
  ['store add disk node://{work}/disk --no-encryption', 0, /is defined/],
  [
    'store add s3 s3://etcd/a --endpoint {s3} --region {s3Region} --credentials-file aws --no-encryption',
    0,
    /is defined/,
  ],
  ['store add sftp {sftp} --credentials-file id_ed25519 --host-key {hostKey} --no-encryption', 0, /is defined/],
  [
    'store add azure azure://backups/etcd/a --endpoint {azure} --credentials-file azure.env --no-encryption',
    0,
    /is defined/,
  ],
  ['store add google gs://etcd/a --endpoint {google} --credentials-file google.json --no-encryption', 0, /is defined/],
  ['store test s3', 0, /this machine .* works\nn1 .* works/],
  ['store test sftp', 0, /this machine .* works\nn1 .* works/],
  ['store test azure', 0, /this machine .* works\nn1 .* works/],
  ['store test google', 0, /this machine .* works\nn1 .* works/],
  ['snapshot list azure://backups/etcd/a', 0, /no snapshots/],
  ['snapshot list s3://etcd/a', 0, /no snapshots/],
  // Azure's library refuses to send a token without TLS, even before it requests one.
  [
    'store add app azure://backups/etcd/b --endpoint {azure} --credentials-file azure-app.env --no-encryption',
    0,
    /is defined/,
  ],
  ['store test app', 1, /Bearer token authentication is not permitted/],
  ['store test exec://no-such-program', 1, /no-such-program does not exist/],
  [`store add other s3://etcd/b --endpoint {s3} --credentials-secret kube-system/s3 ${apiDown}`, 1, noAnswer],
  ['store list', 0, /sftp:/],
  ['snapshot copy now.db disk', 0, /Copied/],
  ['store add disk node://{work}/other --no-encryption', 5, /disk already exists/],
  ['snapshot import kubernetes.zip ./imported', 0, /Imported.*22 keys/],
  ['schedule set nightly --store disk --cron @yearly', 0, /nightly is set/],
  ['schedule run nightly', 0, /Saved/],
  ['schedule run nightly', 0, /Saved/],
  [`snapshot delete disk {backup} ${yes}`, 5, /newest verified/],
  ['schedule list', 0, /nightly/],
  ['schedule status --identity key.txt', 0, /nightly/],
  [`store remove disk ${yes}`, 5, /a schedule saves to disk/],
  ['schedule remove nightly', 0, /Removed/],
  ['snapshot list disk', 0, /now\.db/],
  ['snapshot prune disk --keep-last 1 --dry-run', 0, / keep /],
  ['snapshot prune disk --keep-last 1', 5, noTerminal],
  ['snapshot delete disk now.db --even-newest-verified', 5, noTerminal],
  [`snapshot delete disk now.db --even-newest-verified ${yes}`, 0, /Deleted 1 snapshot/],
  ['store remove google', 5, noTerminal],
  [`store remove google ${yes}`, 0, /Removed/],
];

const operations: readonly Step[] = [
  ['compact --revision latest', 5, noTerminal],
  [`compact --revision latest ${yes}`, 0, /Removed the history/],
  [`compaction 1 ${yes}`, 0, /Nothing to do/],
  ['config get', 0, /log-level +info/],
  ['config set log-level=warn --dry-run', 0, /n1 +log-level/],
  ['config set log-level=warn', 5, noTerminal],
  ['config repair n1 --dry-run', 5, /no static pods or units/],
  ['logs n1 kubelet', 2, /no component "kubelet"/],
  ['defrag n1 --dry-run', 0, /n1/],
  ['member move-leader n2', 0, /n2 is (?:now|already) the leader/],
  ['member promote n2', 0, /already a voting member/],
  ['member add n4 --peer-urls=https://10.0.0.4:2380', 2, /member add NODE --peer-url URL/],
  ['member update n2', 2, /works only with --endpoints/],
  ['member fence', 0, /No former member/],
  ['member start n3 --dry-run', 5, /is running, and answers/],
  ['member rejoin n3 --dry-run', 0, /Bring back n3/],
  ['member remove n3 --dry-run', 0, /2 members remain/],
  ['member remove n3', 5, noTerminal],
  ['member rejoin n3', 5, noTerminal],
  ['member replace n3 --dry-run', 0, /a new member replaces n3/],
  ['member replace n3', 5, noTerminal],
  ['member add n3 --dry-run', 5, /already has a member/],
  ['certs renew --dry-run', 5, /does not use TLS/],
  ['certs auto', 0, /Automatic renewal is off/],
  ['certs kubeconfig', 5, /cannot issue a certificate for the API server/],
  ['certs publish --dry-run', 1, /cannot list the nodes/],
  ['certs workers', 1, /cannot list the nodes/],
  ['readdress --dry-run', 0, /Nothing to move/],
  ['readdress --ssh 127.0.0.1:{closedPort} --dry-run', 1, /cannot reach .* by SSH/],
  ['recover --dry-run', 5, /quorum is not lost/],
  ['rebuild --snapshot now.db --ssh 127.0.0.1:{closedPort} --dry-run', 5, /no recovery bundle/],
  ['rebuild --in-place --dry-run', 5, /needs kubeadm's control plane/],
  ['rebuild --in-place --rehearse', 2, /always rehearses/],
  ['rebuild --dead n1', 2, /--dead needs --in-place/],
  ['restore now.db', 5, noTerminal],
  ['restore now.db -o json', 5, /"outcome": "refused"/],
  [`restore now.db ${yes}`, 0, /Restored/],
  ['operation list', 0, /restore now\.db +done/],
  ['operation show {operation}', 0, /restore now\.db/],
  [`operation resume {operation} ${yes}`, 0, /Restored/],
  [`operation abandon {operation} ${yes}`, 5, /is closed: done/],
  ['kept list', 0, /old data/],
  ['kept delete --all', 5, noTerminal],
  [`kept delete --all ${yes}`, 0, /Deleted/],
  [`operation rollback {operation} ${yes}`, 5, /is closed: done/],
];

const installation: readonly Step[] = [
  ['access save anna.json --name anna --access {sockets}', 0, /for anna/],
  ['access show anna.json', 0, /anna/],
  ['access list', 0, /anna/],
  ['access revoke anna', 0, /revoked anna/],
  [`access show ${apiDown}`, 2, /no access file/],
  [`status ${apiDown}`, 1, noAnswer],
  ['status --kubeconfig with-password', 1, noAnswer],
  [`get /colour ${apiDown}`, 1, noAnswer],
  [`install ${apiDown}`, 1, noAnswer],
  [`install --name local --ssh 127.0.0.1:{closedPort} ${yes}`, 1, /cannot reach .* by SSH/],
  [`uninstall ${apiDown}`, 1, noAnswer],
  ['access replace-ca --access {sockets} --ssh 127.0.0.1:{closedPort}', 1, /cannot reach .* by SSH/],
  ['access replace-ca --access {sockets}', 5, noTerminal],
  [`access replace-ca --access {sockets} ${yes}`, 0, /Replaced the CA/],
];

export const steps: readonly Step[] = [
  ...reading,
  ...keys,
  ...snapshots,
  ...withoutNode,
  ...stores,
  ...operations,
  ...installation,
];

/** Lazily loaded modules that no step can reach, each with the reason. The test only checks that they load. */
export const onlyLoaded: Readonly<Record<string, string>> = {
  'plugin/repairs/restore/restore.ts':
    'is imported lazily only by doctor; test/integration/disasters.test.ts covers it',
  'plugin/repairs/salvage/salvage.ts':
    'is imported lazily only by doctor; test/integration/disasters.test.ts covers it',
  'plugin/repairs/recover/recover.ts':
    'is imported lazily only by doctor; test/integration/disasters.test.ts covers it',
  'plugin/connect/endpoints/last-resort.ts':
    'needs a machine without an access file; test/integration/endpoints/endpoints.test.ts covers it',
  'plugin/cluster/inspect.ts': 'is imported lazily only by a status that no member answers',
  'plugin/repairs/in-place/in-place.ts': 'is imported lazily only by doctor; test/e2e/last-resort.test.ts covers it',
  'agent/in-place/scratch-control-plane.ts': 'needs a kubeadm node; test/e2e/last-resort.test.ts covers it',
  'agent/backup/open/relay.ts': 'needs a kube-apiserver; test/integration/snapshot-open.conda.test.ts covers it',
  'plugin/connect/ssh/built-in/client.ts': 'needs a machine without ssh; test/integration/ssh-logins.test.ts covers it',
  'plugin/connect/agent/exec-stream.ts': 'needs agents in pods; test/e2e/restore.test.ts covers it',
  'core/cluster/access/certificates.ts':
    'is imported lazily only on a node; test/integration/from-node.slow.test.ts covers it',
  'plugin/connect/enrolled-name.ts':
    "needs pods with another cluster's name; test/integration/enroll.slow.test.ts covers it",
  'plugin/connect/etcd-machines.ts': 'needs agents in pods; test/e2e/restore.test.ts covers it',
  'agent/access/auto-enrollment/auto-enrollment.ts':
    'needs a node that is not enrolled; test/integration/auto-enrollment.test.ts covers it',
  'agent/access/auto-enrollment/founder.ts': 'needs an API server; test/integration/declared.conda.test.ts covers it',
  'agent/api-server/agents-namespace.ts': 'needs an API server; test/integration/declared.conda.test.ts covers it',
  'plugin/command-line/named-etcd.ts':
    'needs ETCDCTL_ENDPOINTS; test/integration/endpoints/endpoints.test.ts covers it',
  'agent/declaration/follower.ts': 'needs an API server; test/integration/declared.conda.test.ts covers it',
  'agent/declaration/check.ts': 'needs an API server; test/integration/declared.conda.test.ts covers it',
  'agent/install/leave-with-daemonset.ts': 'needs agents in pods; test/e2e/chart.test.ts covers it',
  'core/cluster/access/declared-name.ts': 'needs agents in pods; test/e2e/chart.test.ts covers it',
  'plugin/commands/install/join-declared.ts': 'needs agents in pods; test/e2e/chart.test.ts covers it',
  'agent/install/node-name.ts': 'needs a temporary agent on a real node; test/e2e/from-nothing.test.ts covers it',
  'agent/install/share-archive.ts': 'needs several bare nodes; test/e2e/uploads.test.ts covers it',
  'plugin/diagnosis/fix/save-before-fix.ts':
    'needs a remedy that doctor runs; test/integration/doctor-fix.test.ts covers it',
  'plugin/operation/propose.ts': 'needs a remedy that doctor runs; test/integration/doctor-fix.test.ts covers it',
  'plugin/connect/kubeconfig/connection.ts':
    'needs a Kubernetes CA on the node; test/e2e/from-nothing.test.ts covers it',
  'plugin/deliver/machines/connection-advice.ts':
    'is imported lazily only if there is no kubeconfig and no access file',
  'plugin/command-line/offer-upgrade.ts': 'needs older agents; test/integration/other-protocol.test.ts covers it',
  'plugin/deliver/closed-ports.ts': 'is imported lazily only on kind; test/e2e/tutorial.test.ts covers it',
  'plugin/deliver/pods/before-install.ts': 'needs a kubelet; test/e2e/before-install.test.ts covers it',
  'agent/install/keeper.ts': 'installs the agent on the machine that runs it; test/e2e/resident.test.ts covers it',
};
