/**
 * Gets single objects back on one node. A namespace is deleted and etcd is compacted; `undelete` brings it back. Then
 * `snapshot open` serves a backup. The cases build on each other.
 */
import { beforeAll, expect, describe, test } from '@jest/globals';
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { done, expectCode } from '../support/local/expect-code.ts';
import { comparable, shopKinds, shopObjects, widgetDefinition } from '../support/local/shop.ts';
import { testAll } from '../support/local/tier.ts';
import { encrypts } from './encrypts.ts';
import { type Stage, caseTimeoutMs } from './stage.ts';
import { openSnapshot } from '../support/local/open-snapshot.ts';
import { eventually } from '../support/local/until.ts';
import { useStageToSpoil } from './own-lab.ts';

const caseMs = 420_000;
let stage: Stage;
let original: unknown;

const kubectl = (line: string) => stage.kubectl(...line.split(' '));
const plugin = async (line: string) => done(await stage.plugin(line.split(' ')));
const stored = async (key: string) => (await stage.lab.etcdctl('cp1', ['get', `/registry/${key}`])).stdout;
const isOldLab = () => stage.lab.kubernetesVersion.includes('1.20.');
const contents = async () => [
  comparable(whatComesBack(await kubectl(`get ${shopKinds} -n shop -o json`))),
  comparable(await kubectl('get namespace/shop pv/disk crd/widgets.example.com -o json')),
];

useStageToSpoil({ count: 1 }, async (ready) => {
  stage = ready;
  const secret = randomBytes(32).toString('base64');
  await stage.shell('cp1', encrypts(secret));
  await eventually(async () => {
    await kubectl('delete secret probe --ignore-not-found');
    await kubectl('create secret generic probe');
    expect(await stored('secrets/default/probe')).toContain('k8s:enc:');
  }, 150_000);
  await stage.lab.untilHealthy({ timeoutMs: 150_000 });
  await stage.shell('cp1', 'mkdir -p /srv/disk');
  const etcdImage = await kubectl('get pod etcd-cp1 -n kube-system -o jsonpath={.spec.containers[0].image}');
  await kubectl('create namespace shop');
  await create(widgetDefinition);
  await kubectl('wait --for=condition=Established crd/widgets.example.com');
  const job = { image: etcdImage, command: ['etcd', '--version'] };
  await create(...shopObjects({ image: 'k8s.gcr.io/pause:3.2', path: '/srv/disk', node: 'cp1', job }));
  await kubectl('wait job/migrate -n shop --for=condition=Complete --timeout=150s');
  await inVolume('echo 42 > orders');
  original = await contents();
});

testAll(
  'undelete restores the namespace without any backup',
  async () => {
    await deleteShop();
    await forgetHistory();
    const deleted = await plugin('history --deleted --since 1h');
    expect(deleted.stdout).toMatch(/^shop .* secrets\/password .* log on cp\d +found$/m);
    const { stdout } = await plugin('history secret/password -n shop');
    expect(stdout).toMatch(/ kubectl-create +log on cp\d +created\n.* deleted\n$/);

    const ran = await stage.plugin(['undelete', 'namespace/shop']);
    const { stderr } = expectCode(ran, isOldLab() ? 1 : 0);
    if (isOldLab()) {
      expect(ran.stdout).toMatch(/Job migrate was not put back: it would run again[^]*statefulsets\/db created/);
    }
    expect(stderr).toMatch(/^Using .* from: (etcd, )?log on cp\d(, etcd|, log on cp\d)*$/m);
    await expectAsBefore();
  },
  caseMs,
);

testAll(
  'undelete restores the namespace from a full backup and its increments, including a later change',
  async () => {
    await plugin('store add undelete node:///var/backups/undelete --no-encryption');
    await plugin('schedule set undelete --store undelete --every 1d --increments 1m');
    await plugin('schedule run undelete');
    // A full backup taken after the deletion would make the increments unnecessary.
    await eventually(() => stage.shell('cp1', 'ls /var/backups/undelete/*.db.zst.json'), 150_000);
    await kubectl('create secret generic late -n shop --from-literal=added=after-the-full-backup');
    original = await contents();
    await deleteShop();
    const { members } = (await stage.status()).document;
    const deletedAt = Math.max(...members.map(({ revision }) => revision ?? 0));
    await eventually(async () => {
      const { stdout } = await plugin('snapshot list undelete -o json');
      const revisions = [...stdout.matchAll(/"revision": (\d+)/g)].map(([, revision]) => Number(revision));
      expect(Math.max(...revisions)).toBeGreaterThanOrEqual(deletedAt);
    }, 150_000);
    await forgetHistory();

    const { stderr } = await plugin('undelete namespace/shop --no-log');
    expect(stderr).toMatch(/^Using .* from: (?=.*backup )(?=.*increments)/m);
    await expectAsBefore();
  },
  caseMs,
);

describe('snapshot open', () => {
  const open = () =>
    openSnapshot((argv, meanwhile) => stage.plugin(argv, { meanwhile }), ['before.db', '--node', 'cp1']);
  const namespacesOf = (kubeconfig: string) => stage.kubectl(`--kubeconfig=${kubeconfig}`, 'get', 'namespaces');
  const untilNothingIsLeft = () =>
    eventually(async () => {
      const left = 'ls /var/lib/kubectl-etcd/open; ls -l /proc/*/cwd 2>/dev/null | grep kubectl-etcd/open; true';
      expect(await stage.shell('cp1', left)).toBe('');
    });

  beforeAll(async () => {
    await stage.kubectl('create', 'namespace', 'only-in-backup');
    expectCode(await stage.plugin(['snapshot', 'save', 'before.db']), 0);
    await stage.kubectl('delete', 'namespace', 'only-in-backup', '--wait=false');
  }, caseTimeoutMs);

  test(
    "serves a backup using the static pod's kube-apiserver binary, until Ctrl-C",
    async () => {
      await using opened = await open();
      const kubectl = (...argv: string[]) => stage.kubectl(`--kubeconfig=${opened.kubeconfig}`, ...argv);
      expect(await namespacesOf(opened.kubeconfig)).toMatch(/only-in-backup +Active/);
      expect(await kubectl('get', 'pods', '-A')).toContain('kube-apiserver-cp1');
      await expect(kubectl('delete', 'node', 'cp1')).rejects.toThrow(/Forbidden/);
      await expect(kubectl('logs', '-n', 'kube-system', 'etcd-cp1')).rejects.toThrow(/network is unreachable/);
      expectCode(await opened.interrupt(), 0);
      await untilNothingIsLeft();
    },
    caseTimeoutMs,
  );

  test(
    'stops the scratch API server when the agent is killed',
    async () => {
      await using opened = await open();
      await stage.shell('cp1', 'systemctl kill --kill-who=main --signal=KILL kubectl-etcd-agent');
      expectCode(await opened.ended, 1);
      await untilNothingIsLeft();
      await stage.untilWell();
    },
    caseTimeoutMs,
  );

  test(
    'closes when the node runs short of memory, and does not open again until there is enough',
    async () => {
      await using opened = await open();
      // Fake only the memory that the node reports, because the lab shares this machine's real memory.
      const scarce = "sed -e 's/^MemAvailable.*/MemAvailable: 204800 kB/' -e 's/^SwapFree.*/SwapFree: 0 kB/'";
      await stage.shell('cp1', `${scarce} /proc/meminfo > /run/scarce && mount --bind /run/scarce /proc/meminfo`);
      await using cleanup = new AsyncDisposableStack();
      cleanup.defer(async () => {
        await stage.shell('cp1', 'umount /proc/meminfo');
      });
      expect(expectCode(await opened.ended, 5).stderr).toContain('256 MiB is needed, but only 200 MiB is available');
      await untilNothingIsLeft();
      const again = await stage.plugin(['snapshot', 'open', 'before.db', '--node', 'cp1']);
      expect(expectCode(again, 5).stderr).toMatch(/6\d\d MiB is needed/);
    },
    caseTimeoutMs,
  );

  test(
    'a drill lists every resource',
    async () => {
      const { stdout } = expectCode(await stage.plugin(['drill', 'before.db', '--api-server']), 0);
      expect(stdout).toMatch(/The API server lists \d{3,} objects/);
    },
    caseTimeoutMs,
  );
});

/** On Kubernetes 1.20, ignores service account tokens, which are regenerated, and Jobs, which `undelete` refuses. */
function whatComesBack(json: string): string {
  if (!isOldLab()) return json;
  const { items } = JSON.parse(json) as { items: { kind: string; type?: string }[] };
  const kept = items.filter(({ kind, type }) => kind !== 'Job' && type !== 'kubernetes.io/service-account-token');
  return JSON.stringify(kept.map((item) => ({ ...item, secrets: undefined })));
}

async function create(...items: object[]): Promise<void> {
  const file = join(stage.work, 'list.json');
  writeFileSync(file, JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
  await kubectl(`create -n shop -f ${file}`);
}

/** Runs a command in the volume as the StatefulSet's container sees it. The image has no shell of its own. */
async function inVolume(command: string): Promise<string> {
  await eventually(() => kubectl('wait pod/db-0 -n shop --for=condition=Ready --timeout=20s'), 150_000);
  const url = await kubectl('get pod db-0 -n shop -o jsonpath={.status.containerStatuses[0].containerID}');
  const pid = `$(ctr -n k8s.io tasks ls | awk '$1 == "${url.replace('containerd://', '')}" { print $2 }')`;
  return await stage.shell('cp1', `cd /proc/${pid}/root/data && ${command}`);
}

async function deleteShop(): Promise<void> {
  await kubectl('delete namespace/shop');
  await kubectl('delete crd/widgets.example.com');
}

async function forgetHistory(): Promise<void> {
  await plugin('compact --revision latest --yes --cluster-name demo');
  await plugin('defrag cp1 --yes --cluster-name demo');
}

async function expectAsBefore(): Promise<void> {
  expect(await inVolume('cat orders')).toBe('42\n');
  expect(await contents()).toEqual(original);
  expect(await stored('secrets/shop/password')).toContain('k8s:enc:');
  // The Job has not run again.
  if (isOldLab()) expect(await kubectl('get jobs -n shop -o name')).toBe('');
  else expect(await kubectl('get job migrate -n shop -o jsonpath={.status.succeeded}')).toBe('1');
  expect(await kubectl('get pods -n shop -o name')).toBe('pod/db-0\n');
}
