/**
 * Causes of "The connection to the server was refused" that lie next to etcd. test/e2e/control-plane.test.ts plays each
 * on a kubeadm node, with agents that were there before and with agents that arrive afterwards.
 */
import { tellsYou, type Described } from './disaster.ts';

export interface Mishap extends Described {
  /** A shell script for the node. */
  readonly injure: string;
  /** What `doctor` must say. */
  readonly named: RegExp;
  /** The change that an agent which was there before must show. */
  readonly change?: RegExp;
  /** What `doctor` tells a person, and a script that does so. With `change`, only agents that arrive afterwards need it. */
  readonly byHand?: readonly [advice: RegExp, script: string];
  /** Set if `--fix` must not undo the change, although it knows the earlier version. */
  readonly isUnsafeToUndo?: true;
  /** Set if an agent that was there before would also report lost writes, which this story doesn't repair. */
  readonly needsLateAgents?: true;
}

const manifests = '/etc/kubernetes/manifests';
const apiServer = `${manifests}/kube-apiserver.yaml`;
const etcd = `${manifests}/etcd.yaml`;
const kubeletConfig = '/var/lib/kubelet/config.yaml';
const kubeletFlags = '/var/lib/kubelet/kubeadm-flags.env';
const containerd = '/etc/containerd/config.toml';

/** Unlike `sed -i`, leaves no temporary file that the kubelet could take for a manifest. */
export const edit = (file: string, script: string) =>
  `sed '${script}' ${file} > /etc/.edit && chmod 600 /etc/.edit && mv /etc/.edit ${file}`;
export const addFlag = (name: string, flag: string) =>
  edit(`${manifests}/${name}.yaml`, `s|^    - ${name}$|&\\n    - ${flag}|`);
/** Ends programs at once, as a reboot does. */
export const kill = (programs: string) => `{ kill -9 $(pidof ${programs}) || true; }`;
const killAll = kill('etcd kube-apiserver');
/** After an edit, saves the half minute that a graceful stop takes. */
export const killApiServer = `sleep 1; ${kill('kube-apiserver')}`;
export const rebootKubelet = `systemctl stop kubelet; ${killAll}; systemctl start kubelet`;
const putsBack = 'Undoes the change.';

export const mishaps = {
  // Like k8s#98862.
  auditPolicy: {
    symptom: 'An audit policy was added to the API server without a volume',
    error: 'loading audit policy file: failed to read file path',
    cure: putsBack,
    injure: `touch /etc/kubernetes/audit.yaml; ${addFlag('kube-apiserver', '--audit-policy-file=/etc/kubernetes/audit.yaml')}; ${killApiServer}`,
    named: /CRITICAL +no API server works[^]*audit.yaml exists on the node, but the pod does not mount it/,
    change: /\+ --audit-policy-file=\/etc\/kubernetes\/audit.yaml/,
    byHand: [/or remove --audit-policy-file/, edit(apiServer, '/audit-policy/d')],
  },
  movedManifest: {
    symptom: 'etcd.yaml was moved out of the manifest folder and forgotten',
    cure: putsBack,
    injure: `mv ${etcd} /etc/kubernetes/; ${killApiServer}`,
    named: /etcd on cp1 has no manifest[^]*\/etc\/kubernetes\/etcd.yaml/,
  },
  // Like kubeadm#110.
  kubeletStopped: {
    symptom: 'The kubelet is stopped, or was not started at boot',
    cure: 'Starts what is stopped.',
    injure: `systemctl stop kubelet; ${killAll}`,
    named: /the kubelet on cp1 is stopped/,
  },
  tab: {
    symptom: 'A line in etcd.yaml is indented with a tab',
    cure: putsBack,
    injure: `${edit(etcd, 's|^    - etcd$|&\\n\\t- --log-level=warn|')}; ${rebootKubelet}`,
    named: /etcd.yaml is invalid: line \d+/,
    change: /\+ --log-level=warn/,
    byHand: [/correct line \d+ of \S+etcd.yaml/, edit(etcd, '/log-level/d')],
  },
  // Like k8s#73779 and k8s#65863, where the file is missing.
  kubeletConfigBroken: {
    symptom: "The kubelet's configuration is no longer valid YAML",
    error: 'failed to load kubelet config file',
    cure: putsBack,
    injure: `printf '\\tmaxPods: 200\\n' >> ${kubeletConfig}; ${rebootKubelet}`,
    named: /config.yaml is invalid: line \d+/,
    change: /\+ maxPods: 200/,
    byHand: [/correct line \d+ of \S+config.yaml/, edit(kubeletConfig, '/maxPods/d')],
  },
  // Like containerd#7799.
  criDisabled: {
    symptom: "A package update disabled containerd's CRI plugin",
    error: 'unknown service runtime.v1.RuntimeService',
    cure: putsBack,
    injure: `${edit(containerd, '1a disabled_plugins = ["io.containerd.grpc.v1.cri"]')}; systemctl restart containerd; ${killAll}`,
    named: /containerd on cp1 runs, but is not ready[^]*CRI plugin/,
    change: /\+ disabled_plugins/,
    byHand: [/fix the cause .*config.toml/, `${edit(containerd, '/disabled_plugins/d')}; systemctl restart containerd`],
  },
  dataDirNotMounted: {
    symptom: "etcd's --data-dir was changed, but not its volume",
    cure: tellsYou,
    injure: `${edit(etcd, 's|--data-dir=.*|--data-dir=/var/lib/etcd-restored|')}; sleep 1; ${killAll}; sleep 15`,
    named: /--data-dir is \/var\/lib\/etcd-restored, but the pod does not mount/,
    change: /\+ --data-dir=\/var\/lib\/etcd-restored/,
    isUnsafeToUndo: true,
    byHand: [/set --data-dir back/, `${edit(etcd, 's|etcd-restored|etcd|')}; ${killApiServer}`],
  },
  dataDirRemoved: {
    symptom: "etcd's --data-dir was removed",
    cure: tellsYou,
    injure: `${edit(etcd, '/--data-dir/d')}; sleep 1; ${killAll}; sleep 15`,
    named: /does not see its data[^]*- --data-dir=\/var\/lib\/etcd/,
    isUnsafeToUndo: true,
    byHand: [/set --data-dir back/, `${addFlag('etcd', '--data-dir=/var/lib/etcd')}; ${killApiServer}`],
  },
  // Like scholzj/terraform-aws-kubernetes#35.
  runtimeStopped: {
    symptom: 'The container runtime is stopped',
    cure: 'Starts what is stopped.',
    injure: `systemctl stop containerd; ${killAll}`,
    named: /containerd on cp1 is stopped/,
  },
  // Like kubernetes/website#34755.
  kubeletFlagRemoved: {
    symptom: 'The kubelet has a flag that its version no longer knows',
    error: 'failed to parse kubelet flag: unknown flag',
    cure: putsBack,
    injure: `${edit(kubeletFlags, 's|="|&--network-plugin=cni |')}; ${rebootKubelet}`,
    named: /the kubelet on cp1 keeps exiting[^]*unknown flag: --network-plugin/,
    change: /\+ --network-plugin=cni/,
    byHand: [
      /fix the cause .*kubeadm-flags.env/,
      `${edit(kubeletFlags, 's|--network-plugin=cni ||')}; systemctl restart kubelet`,
    ],
  },
  // Like kubeadm#1026. Real swap would be the test machine's too, so the node only gets a /proc/swaps that lists some.
  swap: {
    symptom: 'Swap is on again after a reboot',
    error: 'running with swap on is not supported',
    cure: tellsYou,
    injure: `${edit(kubeletConfig, '/failSwapOn/d')}; rm -rf /var/lib/kubectl-etcd/working/kubelet
      { cat /proc/swaps; echo '/swap file 1024 0 -2'; } > /run/swaps; mount --bind /run/swaps /proc/swaps; ${rebootKubelet}`,
    named: /swap is on/,
    byHand: [/swapoff -a/, `umount /proc/swaps; echo 'failSwapOn: false' >> ${kubeletConfig}`],
  },
  // Like kops#4967.
  admissionPlugin: {
    symptom: 'The API server was given an admission plugin that does not exist, after a backup of its manifest',
    error: 'enable-admission-plugins plugin "PodSecurityPolicy" is unknown',
    cure: putsBack,
    injure: `cp ${apiServer} /root/kube-apiserver.yaml.bak; ${edit(apiServer, 's|NodeRestriction|&,PodSecurityPolicy|')}; ${killApiServer}`,
    named: /"PodSecurityPolicy" is unknown[^]*\+ --enable-admission-plugins/,
  },
  // Like k8s#15846, k8s#54542.
  certificateDeleted: {
    symptom: "The API server's certificate is gone",
    error: 'apiserver.crt: no such file or directory',
    cure: putsBack,
    injure: `mv /etc/kubernetes/pki/apiserver.crt /root/; ${killApiServer}`,
    // Without a saved copy, the finding is about the certificate.
    named: /apiserver.crt (?:\(--tls-cert-file\) does not exist|is missing\n[^]*as a result, no API server works)/,
    change: /apiserver.crt was removed/,
    byHand: [/put \S+apiserver.crt back/, 'mv /root/apiserver.crt /etc/kubernetes/pki/'],
  },
  // Like kubernetes/website#14019.
  portTaken: {
    symptom: "Another program listens on the API server's port",
    error: 'listen tcp 0.0.0.0:6443: bind: address already in use',
    cure: tellsYou,
    injure: `systemctl stop kubelet; ${killApiServer}; sleep 1
      systemd-run --quiet --collect --unit=squatter perl -MIO::Socket::INET -e 'for (IO::Socket::INET->new(LocalPort => 6443, Listen => 9, ReuseAddr => 1)) { 1 while $_->accept }'
      systemctl start kubelet`,
    named: /perl \(process \d+\) listens on port 6443/,
    byHand: [/perl's service, then stop it/, 'systemctl stop squatter'],
  },
  etcdPort: {
    symptom: "The API server's --etcd-servers has a wrong port",
    error: 'Error creating leases: error creating storage factory: context deadline exceeded',
    cure: putsBack,
    injure: `${edit(apiServer, 's|127.0.0.1:2379|127.0.0.1:2397|')}; ${killApiServer}`,
    named: /--etcd-servers is \S+:2397, but etcd listens at \S+:2379/,
    change: /\+ --etcd-servers=\S+:2397/,
    byHand: [/set --etcd-servers to https:\S+:2379/, edit(apiServer, 's|:2397|:2379|')],
  },
  firewall: {
    symptom: "A firewall rule rejects the API server's port",
    cure: tellsYou,
    injure: 'iptables -I INPUT -p tcp --dport 6443 -j REJECT --reject-with tcp-reset',
    named: /a firewall blocks the port/,
    byHand: [/find the rule that blocks port 6443/, 'iptables -D INPUT 1'],
  },
  backupInFolder: {
    symptom: 'A backup with a wrong flag was left in the manifest folder',
    cure: tellsYou,
    injure: `sed 's|^    - etcd$|&\\n    - --quota-backend-bytes=8GB|' ${etcd} > ${etcd}.bak; ${rebootKubelet}`,
    named: /etcd.yaml.bak defines the same pod differently/,
    byHand: [/mv \S+etcd.yaml.bak \/root\//, `mv ${etcd}.bak /root/; ${rebootKubelet}`],
  },
  cacheAhead: {
    symptom: 'etcd was restored by hand while the API server kept running, so lists never change',
    cure: 'Restarts the API server and the controllers.',
    injure: `pki=/etc/kubernetes/pki/etcd; /opt/lab/etcdctl --cacert $pki/ca.crt --cert $pki/peer.crt --key $pki/peer.key snapshot save /root/older.db
      for n in $(seq 500); do printf '%s\\n' --- "{apiVersion: v1, kind: ConfigMap, metadata: {name: later-$n}}"; done | kubectl --kubeconfig /etc/kubernetes/admin.conf create -f -
      /opt/lab/etcdutl snapshot restore /root/older.db --data-dir /root/older $(grep -oE -e '--(name|initial-advertise-peer-urls|initial-cluster)=.*' ${etcd}); sleep 11
      systemctl stop kubelet; ${kill('etcd')}; sleep 1; rm -r /var/lib/etcd/member; mv /root/older/member /var/lib/etcd/; systemctl start kubelet`,
    needsLateAgents: true,
    named: /CRITICAL +the API server on cp1 serves outdated data/,
  },
  imageMissing: {
    symptom: "etcd's image is gone, and no registry can be reached",
    cure: tellsYou,
    injure: `image=$(awk '/image:/ { print $2 }' ${etcd}); ctr -n k8s.io images export /root/etcd.tar $image
      ${edit(etcd, 's|IfNotPresent|Never|')}; rm -rf /var/lib/kubectl-etcd/working/etcd; ctr -n k8s.io images rm $image; ${killAll}`,
    named: /the image \S+etcd\S+ is not on the node/,
    byHand: [/ctr -n k8s.io images import FILE/, 'ctr -n k8s.io images import /root/etcd.tar'],
  },
  // Like k8s#53867.
  encryption: {
    symptom: 'Encryption at rest was turned on with a key of the wrong length',
    error: 'secret is not of the expected length',
    cure: tellsYou,
    injure: `echo '{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [{resources: [secrets], providers: [{aescbc: {keys: [{name: one, secret: c2hvcnQ=}]}}]}]}' | sed '1i ---' > /etc/kubernetes/pki/enc.yaml
      ${addFlag('kube-apiserver', '--encryption-provider-config=/etc/kubernetes/pki/enc.yaml')}; ${killApiServer}`,
    named: /secret is not of the expected length/,
    change: /\+ --encryption-provider-config=/,
    isUnsafeToUndo: true,
    byHand: [/fix the cause of the error/, edit(apiServer, '/encryption-provider/d')],
  },
  // Like kubeadm#2716.
  schedulerFlag: {
    symptom: 'The scheduler has an unknown flag, so new pods stay Pending',
    error: 'unknown flag: --port',
    cure: putsBack,
    injure: addFlag('kube-scheduler', '--port=0'),
    named: /WARNING +the scheduler on cp1 keeps exiting[^]*unknown flag: --port/,
    change: /\+ --port=0/,
    byHand: [/fix the cause .*kube-scheduler.yaml/, edit(`${manifests}/kube-scheduler.yaml`, '/--port=0/d')],
  },
} as const satisfies Record<string, Mishap>;

/** Each gets a lab of its own in test/e2e/control-plane-nodes.test.ts. */
export const clusterMishaps = {
  allApiServers: { members: 3, symptom: 'The same bad edit was made to every API server', cure: putsBack },
  twoKubelets: {
    members: 3,
    symptom: 'Two of three kubelets are stopped, and quorum is lost',
    cure: 'Starts what is stopped.',
  },
  nodeReset: {
    members: 3,
    symptom: '`kubeadm reset` ran on the wrong node, which your kubeconfig names',
    cure: tellsYou,
  },
  renamed: { members: 1, symptom: 'A node has a new host name', cure: tellsYou },
  // Like openshift-metal3/dev-scripts#656.
  loadBalancer: {
    members: 1,
    symptom: "A mistake in haproxy's configuration took the cluster's address down",
    cure: putsBack,
  },
} as const satisfies Record<string, Described & { readonly members: number }>;
