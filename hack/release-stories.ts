/**
 * What `hack/test.sh --release` and `--all` play, and in which order. A file that isn't named here is played in full. Each
 * claim of the README is named here, unless an integration file proves it. docs/reference/tested.md sums them up.
 */
import { globSync } from 'node:fs';
import { join } from 'node:path';

export interface Story {
  /** A test file, or a command. */
  readonly path: string;
  /** The flags for `hack/lab up`. Neighbours with the same flags share a lab. Without them, no lab is running. */
  readonly lab?: string;
  /** Parts of the titles of the cases to play, if not all. The closing check of the cluster is always played. */
  readonly cases?: readonly string[] | undefined;
  /** Whether other files may run beside it. */
  readonly sharesMachine?: boolean;
}

export const nameOf = ({ path, lab, cases }: Story): string =>
  [path, lab && `on lab ${lab}`, cases && '(some cases)'].filter(Boolean).join(' ');

/** A file in test/e2e, and its cases. Cases that build on each other can only be cut short at the end. */
type Row = string | readonly [name: string, ...cases: string[]];

function onLab(lab: string, rows: readonly Row[]): Story[] {
  return rows.map((row) => {
    const [name, ...cases] = [row].flat();
    return { path: `test/e2e/${name}.test.ts`, lab, cases: cases.length === 0 ? undefined : cases };
  });
}

/** These reuse the running lab. The first few also leave it usable for the next file. */
const sharingThreeNodes = onLab('3', [
  'first-backup', // install --backup-to makes backups that the standard tools open.
  'status', // status agrees with etcdctl.
  'access',
  'static-pod-control',
  'doctor',
  'backups', // A schedule outlives a node, and its backup restores from S3 without an API server.
  'restore', // A restore shows what is lost, keeps the old data, and is finished by a node.
  'resident', // A new node enrolls by itself.
  'recover', // recover continues from one survivor.
  ['systemd', 'restore restarts the units', 'replaces a reinstalled member'], // etcd under systemd is restored.
]);

/** These start labs of their own, or discard the running one. */
const spoilingThreeNodes = onLab('3', [
  ['restore-faults', 'after agents are killed', 'is unplugged midway', 'during exchange', 'a disk too small'],
  ['recover-faults', 'a partitioned quorum'],
  'before-install', // doctor needs only a kubeconfig.
  ['reinstalled-node', 'one command'], // One command brings reinstalled kubeadm nodes back.
  // doctor --fix works with nothing installed, on a node and over SSH.
  ['from-nothing', 'reads without leaving a trace', 'all three are repaired over SSH'],
  'rescue', // One survivor of three is rescued with nothing installed.
  ['chart', 'with Helm', 'helm template'], // Helm deploys the agents and their backups.
  'upgrade', // The last release's agents are upgraded, and backups go on.
  ['control-plane', 'config repair checks', 'no longer valid YAML', 'indented with a tab', 'could harm etcd'],
  ['control-plane-nodes', 'The same bad edit', 'starts no kubelet'],
  ['two-injuries', 'expired certificates and a damaged database', 'a restore stops at once'],
  ['routes', 'with plain manifests'],
  ['tutorial', 'one node'], // The tutorial and maintenance need only the API server.
]);

const externalSteps = ['install names', 'the etcd machines join', 'restore stops', 'recover continues', 'member '];
const otherShapes = [
  ...onLab('3 --worker', [
    ['everything-expired', 'All three CAs have expired'], // Expired certificates and CAs are renewed.
    ['readdress', 'Every machine has a new address'], // A cluster moves to new addresses.
    'any-snapshot', // rebuild takes another tool's snapshot.
  ]),
  ...onLab('3 --worker --virtual-ip', ['workloads', ['rebuild-worker', 'behind the same virtual IP']]),
  // External etcd is backed up, restored and recovered.
  ...onLab('--external-etcd systemd', [['external-etcd', ...externalSteps.map((title) => `(systemd) ${title}`)]]),
  ...onLab('1', [
    'undelete', // undelete brings a namespace back, and kubectl works on a snapshot.
    'doctor-fix',
    'salvage',
  ]),
];

const commands: readonly Story[] = [
  { path: 'hack/demo.sh' }, // The demo rescues three corrupt databases.
  { path: 'hack/image-check' }, // The image has the same code as the plugin.
  { path: 'test/released/check' }, // The backups of every released version can be restored.
];

const named = [...sharingThreeNodes, ...spoilingThreeNodes, ...otherShapes].map(({ path }) => path);
const files = globSync('test/**/*.test.ts', { cwd: join(import.meta.dirname, '..') }).sort();
const filesIn = (folder: string) => files.filter((path) => path.startsWith(`test/${folder}/`));
const isQuickUnitTest = (path: string) => !/^test\/(?:integration|e2e|vm)\/|\.(?:integration|conda|slow)\./.test(path);
/** With their slow cases, these run several clusters at once. */
const needsMachine = /^test\/integration\/(?:collisions\/|moments\/|setups\/|(?:generated-)?disasters\.)/;
const withoutLab = files
  .filter((path) => !/^test\/(?:e2e|vm)\//.test(path))
  .map((path): Story => ({ path, sharesMachine: !needsMachine.test(path) }));

export const releaseStories: readonly Story[] = [
  ...withoutLab.filter(({ path }) => !isQuickUnitTest(path)),
  ...commands,
  ...sharingThreeNodes,
  ...filesIn('e2e').flatMap((path) => (named.includes(path) ? [] : { path, lab: '3' })),
  ...spoilingThreeNodes,
  ...otherShapes,
  ...filesIn('vm').map((path) => ({ path })),
];

export const allStories: readonly Story[] = [
  ...withoutLab.filter(({ path }) => isQuickUnitTest(path)),
  ...releaseStories.map((story) => ({ ...story, cases: undefined })),
  // The kubelet, joins, Jobs and stored objects of Kubernetes 1.20 differ the most.
  ...onLab('--kubernetes 1.20', ['before-install', 'member-add', 'recover', 'restore', 'undelete']),
];
