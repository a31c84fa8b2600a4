/**
 * Every command that can delete, overwrite, stop or reveal something, with its guards. `{newest}` and `@n1` are
 * explained at `Stage.run`. The confirmation and the dry run need no entry: they follow from the command's flags.
 */
import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { AtRestEncryptionKeys } from '../../core/data/keyspace/decrypt.ts';
import { parseEncryptionConfiguration } from '../../core/data/keyspace/encryption-configuration.ts';
import {
  alarm,
  all,
  asIs,
  cloned,
  damagedDatabase,
  damagedNewest,
  down,
  encryptedBackupIn,
  file,
  keepBackups,
  meanwhile,
  members,
  noQuorum,
  recipient,
  type Row,
  type SetUp,
  storeWithoutKey,
  widgetDefinitions,
  widgets,
  wrongManifest,
} from './rows.ts';
import type { Stage } from './stage.ts';

const written = (key: string) => (stage: Stage) => stage.etcd.put(key);
/** etcd has confirmed writes that its snapshot lacks. */
const staleSnapshot: SetUp = ({ etcd }) => (etcd.revision = 1_000);
const damagedSnapshot: SetUp = ({ etcd }) => etcd.snapshot.fill(1, 20_000, 20_010);
const oldValueFile = /^wrote \S+kept\/prod\/colour\.11\.value mode 600 [^\n]*$/;
const keepsNewerKey = { changes: /^etcd: Delete \/shapes\/square\n(?:wrote \S+kept\/prod\/prod-before-del.*\n?){2}$/ };
const namespace = '/api/v1/namespaces/kubectl-etcd';
const inNamespace = (path: string, reply: object | number) => (stage: Stage) =>
  stage.apiServer.objects.set(`${namespace}${path}`, reply);
const learner = members('n3', { isLearner: true });
const opens = (kind: string) => new RegExp(`^n1: opened ${kind}$`);
const defragments = /^etcd: Defragment via n2$/;

export const commands: Readonly<Record<string, Row>> = {
  'put /colour blue': {
    acts: /^etcd: Put \/colour\nwrote \S+kept\/prod\/colour\.11\.value mode 600/,
    guards: {
      'if another cluster is named': [/not-confirmed/, asIs, { line: 'put /colour blue --yes --cluster-name staging' }],
      'if the key has changed': [/key-changed/, meanwhile(written('/colour')), { changes: oldValueFile }],
      'if the key is vital': [/change-dangerous/, asIs, { line: 'put /registry/namespaces/kube-system x' }],
      "if the value can't be encrypted": [/cannot-encrypt/, asIs, { line: 'put /colour blue --encrypt' }],
      'if the old value would overwrite a file': [
        /colour\.11-2\.value/,
        file('.kube/kubectl-etcd/kept/prod/colour.11.value'),
        { changes: /^etcd: Put \/colour\nwrote \S+kept\/prod\/colour\.11-2\.value [^\n]*$/ },
      ],
    },
  },
  'del /colour': { acts: /^etcd: Delete \/colour\nwrote \S+kept\/prod\/colour\.11\.value mode 600/ },
  'del /shapes --prefix': {
    acts: /^etcd: Delete \/shapes\/round\netcd: Delete \/shapes\/square\nwrote \S+kept\/prod\/prod-before-del/,
    guards: {
      'if a key is vital': [/change-dangerous/, asIs, { line: 'del /registry/ --prefix' }],
      'if the safety snapshot is damaged': [/exit 1$/, damagedSnapshot],
      'if a key was written after the count': [/exit 3$/, meanwhile(written('/shapes/round')), keepsNewerKey],
      'if a key was written after the count, above the quota': [
        /exit 3$/,
        meanwhile(all(written('/shapes/round'), alarm('NOSPACE'))),
        keepsNewerKey,
      ],
      "if an object's age is unknown": [/nothing-found/, asIs, { line: 'del /shapes --prefix --older-than 1h' }],
    },
  },
  'del widgets -A': {
    guards: {
      'if two API groups have such objects': [/several API groups/, widgets],
      'if two API groups define the resource': [/several API groups/, all(widgets, widgetDefinitions)],
    },
  },
  'get /colour --print-value-only': { guards: { 'if the value may be stale': [/no-quorum/, noQuorum] } },
  'get /registry/secrets/shop/login': {
    given: encryptedSecret,
    acts: /hunter2/,
    guards: {
      'if the user may only take backups': [
        /value-encrypted/,
        (stage) => stage.run('access save job.json --name job --role backup'),
        { line: 'get /registry/secrets/shop/login --access job.json' },
      ],
    },
  },
  'endpoint health @n1': { guards: { 'if there is no quorum': [/is unhealthy[^]*exit 1$/, noQuorum] } },
  'etcdctl endpoint health @n1': { guards: { 'if an alarm is raised': [/is unhealthy[^]*exit 1$/, alarm('CORRUPT')] } },
  'compact --revision latest': {
    acts: /^etcd: Compact/,
    guards: { 'if the revision is in the future': [/unknown-revision/, asIs, { line: 'compact --revision 99' }] },
  },
  'defrag n2': {
    acts: opens('defrag'),
    guards: {
      'in a dry run': [/exit 0$/, asIs, { line: 'defrag n2 --dry-run' }],
      'if another member is down': [/exit 5$/, down('n3')],
    },
  },
  'defrag n2 @n1,n2,n3': {
    acts: defragments,
    guards: {
      'if the member goes down': [/members-not-healthy/, meanwhile(down('n2'))],
      'if a voter goes down while the member compacts': [
        /members-not-healthy/,
        meanwhile((stage) => setTimeout(down('n3'), 300, stage)),
      ],
      "if another member answers at a voter's address": [
        /members-not-healthy/,
        meanwhile(members('n3', { answersAs: 1 })),
      ],
      'if the last member has no leader afterwards': [
        /n2 was defragmented, but[^]*members-not-healthy/,
        ({ etcd }) => (etcd.onDefragment = () => etcd.set('n2', { state: 'cut-off' })),
        { changes: defragments },
      ],
      'if the endpoints are of two clusters': [/endpoints-differ/, members('n3', { clusterId: 8 })],
    },
  },
  'etcdctl defrag @n2': { acts: defragments, guards: { 'if another member is down': [/exit 1$/, down('n3')] } },
  'alarm disarm': {
    given: alarm('CORRUPT'),
    acts: /^etcd: Disarm/,
    guards: { "if the members' data differs": [/alarm-not-over/, members('n2', { hash: 2 })] },
  },
  'member remove n3': {
    acts: opens('member-remove'),
    guards: { 'if the quorum needs the member': [/exit 5$/, down('n2')] },
  },
  'member remove n3 @n1,n2,n3': {
    acts: /^etcd: MemberRemove via n1$/,
    guards: { 'if another member stops': [/exit 5$/, meanwhile(down('n2'))] },
  },
  'member add n4 --peer-urls http://localhost:1 --learner @n1,n2,n3': {
    acts: /^etcd: MemberAdd/,
    guards: { 'if a member is down': [/exit 5$/, down('n3')] },
  },
  'member update n3 --peer-urls http://localhost:1 @n1': { acts: /^etcd: MemberUpdate/ },
  'member promote n3': {
    given: learner,
    acts: /^etcd: MemberPromote/,
    guards: {
      'if the learner is down': [/exit 5$/, down('n3')],
      'if the learner is down, without agents': [/exit 5$/, down('n3'), { line: 'member promote n3 @n1,n2,n3' }],
    },
  },
  'member move-leader n3': {
    acts: /^etcd: MoveLeader via n1$/,
    guards: { 'if the member is down': [/exit 5$/, down('n3')], 'if it is a learner': [/exit 5$/, learner] },
  },
  'etcdctl member remove 3 @n1': {
    acts: /^etcd: MemberRemove/,
    guards: { 'if the quorum needs the member': [/quorum[^]*exit 1$/, down('n2')] },
  },
  'etcdctl member add n4 --peer-urls=http://localhost:1 @n1': {
    acts: /^etcd: MemberAdd/,
    guards: { 'if a member is down': [/exit 1$/, down('n3')] },
  },
  'etcdctl member update 3 --peer-urls=http://localhost:1 @n1': {
    acts: /^etcd: MemberUpdate/,
    guards: { 'if the quorum needs the member': [/quorum[^]*exit 1$/, down('n2')] },
  },
  'etcdctl member promote 3 @n1,n2,n3': {
    given: learner,
    acts: /^etcd: MemberPromote/,
    guards: { 'if the learner is down': [/exit 1$/, down('n3')] },
  },
  'etcdctl move-leader 3 @n1': {
    acts: /^etcd: MoveLeader/,
    guards: {
      "if the leader's endpoint isn't given": [/no leader endpoint/, asIs, { line: 'etcdctl move-leader 3 @n2' }],
      'if it is a learner': [/exit 1$/, learner],
    },
  },
  'member rejoin n3': { acts: opens('rejoin'), guards: { 'if there is no quorum': [/exit 5$/, noQuorum] } },
  'member replace n3': { acts: opens('replace'), guards: { 'if a member is down': [/exit 5$/, down('n2')] } },
  'member start n3': { guards: { 'if its data is unusable': [/member-not-startable/, down('n3')] } },
  'member fence': { elsewhere: { 'fencing a former member': 'confirmations' } },
  'config set log-level=warn': {
    acts: opens('config-set'),
    guards: {
      'if etcd would reject the settings': [/bad-setting/, asIs, { line: 'config set heartbeat-interval=900' }],
      'if the quota would be full': [/quota-too-small/, asIs, { line: 'config set quota-backend-bytes=260MiB' }],
      'if a member is down': [/exit 5$/, down('n3')],
    },
  },
  'config repair': { elsewhere: { 'the repair is refused if etcd still runs': 'config-repair/plan-repair' } },
  'restore now.db': {
    acts: opens('restore'),
    guards: {
      'if a node that is declared dead answers': [/answers[^]*exit 5$/, asIs, { line: 'restore now.db --dead n3' }],
      'if the file is damaged': [/exit [15]$/, (stage) => stage.damage('work/now.db')],
    },
  },
  recover: { guards: { 'if there is a quorum': [/quorum is not lost/] } },
  'salvage now.db --to out.db': {
    asksNothing: true,
    acts: /^wrote work\/out\.db mode 600/,
    guards: {
      'if the file exists': [/file-exists/, file('work/out.db')],
      'if the file is its input': [/file-exists/, asIs, { line: 'salvage now.db --to now.db --overwrite' }],
      'if the member still runs': [/data-in-use/, asIs, { line: 'salvage --node n1 --to out.db' }],
    },
  },
  rebuild: { elsewhere: { 'a rebuild': 'confirmations', 'rebuild --yes': 'on-machines' } },
  readdress: { elsewhere: { 'moving only workers': 'confirmations' } },
  'certs renew': { elsewhere: { 'rechecks the other members from another node': 'certs/plan-renew' } },
  'certs kubeconfig admin.conf': { guards: { 'if the file exists': [/exists[^]*exit 5$/, file('work/admin.conf')] } },
  'certs publish': { elsewhere: { planPublish: 'new-control-plane' } },
  doctor: { elsewhere: { 'never loses data without permission': 'fix' } },
  'operation resume': { elsewhere: { "requires the cluster's name to resume": 'run-operation' } },
  'operation rollback': { elsewhere: { 'refuses rollback once an API server may have served': 'run-operation' } },
  'operation abandon': { elsewhere: { "requires the cluster's name to abandon": 'run-operation' } },
  'kept delete': {
    elsewhere: {
      'deletes nothing if any named operation is open': 'retained-data',
      'deleting old data': 'confirmations',
    },
  },
  undelete: { elsewhere: { 'overwrites nothing without --overwrite': 'put-back-refusals' } },
  'snapshot put-back': { elsewhere: { 'overwrites nothing without --overwrite': 'put-back-refusals' } },
  'snapshot save new.db': {
    acts: /^wrote work\/new\.db mode 600/,
    guards: {
      'if the file exists': [/file-exists/, file('work/new.db')],
      "if the file for a stopped member's data exists": [
        /file-exists/,
        file('work/new.db'),
        { line: 'snapshot save new.db --stopped' },
      ],
      "if the members' databases are damaged": [/member-damaged/, damagedDatabase],
      "if another file has the manifest's name": [/file-exists/, file('work/new.db.json')],
      'if the snapshot lacks confirmed writes': [/snapshot-behind/, staleSnapshot],
      'if private keys would be stored unencrypted': [
        /pki-needs-encryption/,
        asIs,
        { line: 'snapshot save disk --with-pki' },
      ],
    },
  },
  'snapshot save node:///sealed --node n1': {
    guards: {
      'if no key was chosen': [/store-needs-key/],
      'if an old store without a key holds encrypted backups': [
        /store-is-encrypted/,
        all(encryptedBackupIn('locked'), storeWithoutKey('locked')),
        { line: 'snapshot save locked --node n1' },
      ],
    },
  },
  'snapshot import now.db node:///sealed': { guards: { 'if no key was chosen': [/store-needs-key/] } },
  'schedule set plain --store keyless --cron @yearly': {
    guards: { 'if no key was chosen': [/store-needs-key/, storeWithoutKey('keyless')] },
  },
  'snapshot save disk --node n1': {
    given: keepBackups,
    acts: /^wrote n1\/backups\/prod-/,
    guards: {
      'if the snapshot lacks confirmed writes': [/snapshot-behind/, staleSnapshot],
      'if the snapshot is damaged': [/exit 1$/, damagedSnapshot],
      "if the store's name is mistyped": [/no store named dsik/, asIs, { line: 'snapshot save dsik' }],
      'if a file name follows the store': [/looks like a store/, asIs, { line: 'snapshot save disk:nightly' }],
      'if a URL lacks a slash': [/looks like a store/, asIs, { line: 'snapshot save node:/backups' }],
    },
  },
  'etcdctl snapshot save new.db @n1': {
    given: file('work/new.db'),
    acts: /^wrote work\/new\.db mode 600/,
    guards: { 'if the snapshot is damaged': [/exit 5$/, damagedSnapshot] },
  },
  'snapshot restore now.db --data-dir data': {
    acts: /^wrote work\/data\/member/,
    guards: {
      'if the directory holds something': [/exit 5$/, file('work/data/precious')],
      "if the log's directory holds something": [
        /exit 5$/,
        file('work/wal/precious'),
        { line: 'snapshot restore now.db --data-dir data --wal-dir wal' },
      ],
      'if the file has no checksum': [
        /cannot verify/,
        (stage) => stage.write('work/cut.db', readFileSync('now.db').subarray(0, -32)),
        { line: 'snapshot restore cut.db --data-dir data' },
      ],
      'if the file is damaged': [/exit [15]$/, (stage) => stage.damage('work/now.db')],
    },
  },
  'etcdctl snapshot restore now.db --data-dir data': {
    acts: /^wrote work\/data\/member/,
    guards: { 'if the directory holds something': [/exit 1$/, file('work/data/precious')] },
  },
  'snapshot copy now.db ./out': {
    acts: /^wrote work\/out\/now\.db/m,
    guards: {
      'if another file has that name': [/exit [135]$/, file('work/out/now.db')],
      'if the source is damaged': [/exit [15]$/, (stage) => stage.damage('work/now.db')],
      'if no key was chosen for an upload': [/store-needs-key/, asIs, { line: 'snapshot copy now.db node:///sealed' }],
      "if the source to encrypt doesn't match its manifest": [
        /snapshot-altered/,
        wrongManifest,
        { line: `snapshot copy other.db ./out --encrypt-to ${recipient}` },
      ],
    },
  },
  'snapshot delete disk {oldest}': {
    given: keepBackups,
    acts: /^(?:deleted n1\/backups\/prod-nightly-2025.*\n?){2}$/,
    guards: {
      'if it is the newest verified one': [/newest-verified/, asIs, { line: 'snapshot delete disk {newest}' }],
    },
  },
  'snapshot prune disk --keep-last 1': {
    given: keepBackups,
    acts: /^(?:deleted n1\/backups\/prod-nightly-2025.*\n?){2}$/,
    guards: { 'on a clone': [/machine-changed/, cloned] },
  },
  'snapshot prune ./out --keep-last 1': {
    guards: { 'if the newest snapshot has been damaged': [/it is damaged/, damagedNewest] },
  },
  'store add spare node:///spare --no-encryption': {
    acts: /register\.json/,
    guards: {
      'if no key was chosen': [/store-needs-key/, asIs, { line: 'store add other node:///other' }],
      'if the name is taken': [/already exists/, asIs, { line: 'store add disk node:///other --no-encryption' }],
    },
  },
  'store remove old': {
    given: (stage) => stage.run('store add old node:///old --no-encryption --overwrite'),
    acts: /register\.json/,
    guards: { 'if a schedule uses the store': [/store-in-use/, asIs, { line: 'store remove disk' }] },
  },
  'access save anna.json --name anna': {
    acts: /wrote work\/anna\.json mode 600/,
    guards: { 'if the file exists': [/exit 5$/, file('work/anna.json')] },
  },
  install: { elsewhere: { 'enrolling a new node': 'confirmations' } },
  uninstall: {
    asksNothing: true,
    acts: /^DELETE \/api\/v1\/namespaces\/kubectl-etcd$/,
    guards: {
      "if a kind can't be listed": [/namespace/, inNamespace('/persistentvolumeclaims', 403)],
      "if the namespace holds somebody's claim": [
        /persistentvolumeclaim\/backups/,
        inNamespace('/persistentvolumeclaims', { items: [{ metadata: { name: 'backups' } }] }),
      ],
      "if the namespace isn't ours": [
        /namespace/,
        inNamespace('', { metadata: { name: 'kubectl-etcd' } }),
        { changes: /^PATCH \S+$/ },
      ],
    },
    elsewhere: { 'if nothing is typed': 'confirm-uninstall' },
  },
  // This comes last, because it makes the backups untrusted.
  'access replace-ca': { acts: /n3\/state\/access\/ca\.key mode 600/ },
};

/** Gives every node an API server that encrypts Secrets, and stores one. */
function encryptedSecret(stage: Stage): void {
  const provider = { aescbc: { keys: [{ name: 'key1', secret: Buffer.alloc(32).toString('base64') }] } };
  const resources = [{ resources: ['secrets'], providers: [provider] }];
  const text = JSON.stringify({ apiVersion: 'apiserver.config.k8s.io/v1', kind: 'EncryptionConfiguration', resources });
  const container = {
    name: 'kube-apiserver',
    command: ['kube-apiserver', '--encryption-provider-config=/etc/encryption.yaml'],
    volumeMounts: [{ name: 'etc', mountPath: '/etc' }],
  };
  const spec = { containers: [container], volumes: [{ name: 'etc', hostPath: { path: '/etc' } }] };
  const pod = JSON.stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { name: 'kube-apiserver' }, spec });
  for (const { name } of stage.etcd.members) {
    stage.undo.defer(() => rmSync(join(stage.folder, name, 'etc'), { recursive: true }));
    stage.write(`${name}/etc/encryption.yaml`, text);
    stage.write(`${name}/etc/kubernetes/manifests/kube-apiserver.yaml`, pod);
  }
  const key = '/registry/secrets/shop/login';
  const encryption = { file: '', resources: parseEncryptionConfiguration(text) };
  const secret = Buffer.from('{"apiVersion":"v1","kind":"Secret","stringData":{"password":"hunter2"}}');
  stage.etcd.put(key, new AtRestEncryptionKeys(text).encrypt(Buffer.from(key), secret, 'secrets', encryption));
}

export const harmlessCommands: readonly string[] = Object.values({
  'they only read': [
    ['status', 'ls', 'history', 'usage', 'watch', 'top', 'logs', 'version', 'completion'],
    ['verify', 'list', 'status', 'objects', 'get', 'keys', 'usage', 'diff'].map((name) => `snapshot ${name}`),
    ['store', 'schedule', 'member', 'operation', 'kept', 'alarm', 'access'].map((group) => `${group} list`),
    ['schedule status', 'bundle show', 'operation show', 'config get', 'certs check', 'access show'],
    ['version', 'get', 'watch', 'snapshot status', 'member list', 'alarm list'].map((name) => `etcdctl ${name}`),
    ['etcdctl endpoint status', 'etcdctl endpoint hashkv'],
  ],
  'they work on temporary data': ['check', 'drill', 'snapshot open', 'store test'],
  'they only add files': ['bundle extract', 'schedule run'],
  'they change a setting, and lose no data': ['schedule remove', 'certs auto', 'certs workers', 'access revoke'],
  'scripts rely on them to do just what etcdctl does': ['put', 'del', 'compaction', 'alarm disarm'].map(
    (name) => `etcdctl ${name}`,
  ),
}).flat(2);
