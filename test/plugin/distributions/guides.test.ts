import { describe, expect, test } from '@jest/globals';
import type { Installer } from '../../../core/base/protocol/messages.ts';
import type { Instructions } from '../../../plugin/distributions/guide.ts';
import { distributionGuides } from '../../../plugin/distributions/guides.ts';
import { asText } from '../../support/local/as-text.ts';
import { serverOfTest, situationOf, snapshotFor } from './servers.ts';

/** Flattens instructions into `WHERE: COMMAND` lines. */
const typed = ({ steps }: Instructions) =>
  steps.flatMap(({ on, run }) => run.map((command) => `${on.join(' ') || 'here'}: ${command}`));

const restore = (installer: Installer, count?: number) =>
  distributionGuides[installer].restore({ ...situationOf(installer, count), snapshot: snapshotFor(installer) });

describe('restore', () => {
  test('RKE2: stops all servers and their containers, resets one, and rejoins the others without data', () => {
    const { missing } = restore('rke2');
    expect(missing).toEqual([]);
    expect(typed(restore('rke2'))).toEqual([
      'cp1 cp2 cp3: rke2-killall.sh',
      'cp1: rke2 server --cluster-reset --etcd-s3=false --cluster-reset-restore-path=/var/lib/rancher/rke2/server/db/snapshots/prod.db',
      'cp1: systemctl start rke2-server',
      'cp2 cp3: rke2-killall.sh',
      'cp2 cp3: mv /var/lib/rancher/rke2/server/db /var/lib/rancher/rke2/server/db-old-20261121T101502Z',
      'cp2 cp3: systemctl start rke2-server',
      'every other node: systemctl restart rke2-agent',
    ]);
  });

  test('K3s: uses its own command names, and has no join steps for a single server', () => {
    expect(typed(restore('k3s', 1))).toEqual([
      'cp1: systemctl stop k3s',
      'cp1: k3s server --cluster-reset --etcd-s3=false --cluster-reset-restore-path=/var/lib/rancher/k3s/server/db/snapshots/prod.db',
      'cp1: systemctl start k3s',
      'every other node: systemctl restart k3s-agent',
    ]);
  });

  test('OpenShift: first says that the static pod archive is missing', () => {
    const { missing, steps } = restore('openshift');
    expect(missing[0]).toMatch(/^static_kuberesources_\*\.tar\.gz/);
    expect(typed({ missing, steps })).toEqual([
      'cp1: sudo cp /PATH/TO/static_kuberesources_*.tar.gz /home/core/kubectl-etcd/prod/',
      'cp1 cp2 cp3: sudo -E /usr/local/bin/disable-etcd.sh',
      'cp1: sudo -E /usr/local/bin/cluster-restore.sh /home/core/kubectl-etcd/prod',
      `here: oc patch etcd/cluster --type=merge -p '{"spec": {"unsupportedConfigOverrides": {"useUnsupportedUnsafeNonHANonProductionUnstableEtcd": true}}}'`,
      'here: oc adm wait-for-stable-cluster',
      `here: oc patch etcd/cluster --type=merge -p '{"spec": {"unsupportedConfigOverrides": null}}'`,
    ]);
    expect(typed(restore('openshift', 1))).toHaveLength(3);
  });

  test.each(['openshift', 'k0s'] as const)(
    '%s: mentions an existing backup made by the distribution itself',
    (installer) => {
      const backups = [{ path: '/backups/own', writtenAt: '2026-11-20T00:00:00.000Z' }];
      const situation = { ...situationOf(installer), first: serverOfTest(installer, 1, { backups }) };
      const { missing } = distributionGuides[installer].restore({ ...situation, snapshot: snapshotFor(installer) });
      expect(missing.join('\n')).toMatch(
        /the better choice if it is recent enough: \/backups\/own on cp1, from 2026-11-20T00:00Z/,
      );
    },
  );

  test('k0s: wraps the snapshot in a k0s archive', () => {
    expect(typed(restore('k0s', 1))).toEqual([
      'cp1: (umask 077; tar -czf /var/lib/k0s-restore/prod/k0s_backup_20261121T101502Z.tar.gz -C /var/lib/k0s-restore/prod etcd-snapshot.db -C /etc/k0s k0s.yaml -C /var/lib/k0s pki manifests)',
      'cp1: k0s stop',
      'cp1: mv /var/lib/k0s/etcd /var/lib/k0s/etcd-old-20261121T101502Z',
      'cp1: k0s restore /var/lib/k0s-restore/prod/k0s_backup_20261121T101502Z.tar.gz --config-out /var/lib/k0s-restore/prod/k0s.yaml',
      'cp1: k0s start',
    ]);
    expect(typed(restore('k0s')).slice(5)).toEqual([
      'cp1: (umask 077; k0s token create --role=controller --expiry=1h > /root/k0s-token)',
      'cp1: scp -p /root/k0s-token 10.0.0.12:/root/k0s-token',
      'cp1: scp -p /root/k0s-token 10.0.0.13:/root/k0s-token',
      'cp2 cp3: k0s stop',
      'cp2 cp3: mv /var/lib/k0s/etcd /var/lib/k0s/etcd-old-20261121T101502Z',
      'cp2 cp3: systemctl cat k0scontroller',
      'cp2 cp3: k0s install controller --force --token-file /root/k0s-token -c /etc/k0s/k0s.yaml',
      'cp2 cp3: k0s start',
    ]);
  });

  test("kOps: copies the snapshot into etcd-manager's store, using its naming scheme", () => {
    const store = 's3://backups/k8s.example.com/backups/etcd/main';
    expect(typed(restore('kops')).slice(0, 3)).toEqual([
      `here: aws s3 cp --recursive /home/anna/prod-etcd-manager/ ${store}/2026-11-21T10:15:02Z-000000/`,
      `here: etcd-manager-ctl --backup-store=${store} restore-backup 2026-11-21T10:15:02Z-000000`,
      `cp1 cp2 cp3: crictl stop $(crictl ps -q --name '^etcd-manager$')`,
    ]);
  });

  test('RKE 1: runs one command on the machine with cluster.yml', () => {
    expect(typed(restore('rke1'))).toEqual(['here: rke etcd snapshot-restore --config cluster.yml --name prod.db']);
  });
});

describe('K3s and RKE2: known causes of a failed restore', () => {
  const { first, others, ...situation } = situationOf('rke2');
  const withHashes = (tokenHashes: readonly string[]) =>
    distributionGuides.rke2.restore({ ...situation, first, others, snapshot: { ...snapshotFor('rke2'), tokenHashes } })
      .missing;

  test('warns about a different server token', () => {
    expect(withHashes(['bbbb'])[0]).toMatch(
      /^the server token from when the snapshot was taken: the token on cp1 is different/,
    );
    // After a token rotation, snapshots contain both the old and the new token for a while.
    expect(withHashes(['bbbb', 'aaaa'])).toEqual([]);
  });

  test('warns about a snapshot from another kind of cluster', () => {
    expect(withHashes([])[0]).toMatch(/^the snapshot has no RKE2 bootstrap data/);
  });

  test('disables the join setting for the reset, and points the other servers at the reset one', () => {
    const [second = first, third = first] = others;
    expect(typed(distributionGuides.rke2.recover({ ...situation, first: second, others: [first, third] }))).toEqual([
      'cp2 cp1 cp3: rke2-killall.sh',
      'cp2: rke2 server --cluster-reset --server=',
      'cp2: systemctl start rke2-server',
      'cp1: mkdir -p /etc/rancher/rke2/config.yaml.d',
      String.raw`cp1: printf '%s\n' 'server: https://10.0.0.12:9345' 'token-file: /var/lib/rancher/rke2/server/token' > /etc/rancher/rke2/config.yaml.d/zz-join.yaml`,
      'cp3: mkdir -p /etc/rancher/rke2/config.yaml.d',
      String.raw`cp3: printf '%s\n' 'server: https://10.0.0.12:9345' > /etc/rancher/rke2/config.yaml.d/zz-join.yaml`,
      'cp1 cp3: rke2-killall.sh',
      'cp1 cp3: mv /var/lib/rancher/rke2/server/db /var/lib/rancher/rke2/server/db-old-20261121T101502Z',
      'cp1 cp3: systemctl start rke2-server',
      'every other node: systemctl restart rke2-agent',
    ]);
  });

  test("keeps a load balancer's address, and passes a custom data directory to the reset command", () => {
    const dataDir = '/data/rke2';
    const joins = { url: 'https://rke2.example.com:9345', file: '/etc/rancher/rke2/config.yaml.d/50-join.yaml' };
    const servers = [1, 2].map((number) => serverOfTest('rke2', number, { dataDir, joins }));
    const [one = first, two = first] = servers;
    expect(typed(distributionGuides.rke2.recover({ ...situation, first: one, others: [two] })).slice(1, 4)).toEqual([
      'cp1: rke2 server --cluster-reset --server= --data-dir=/data/rke2',
      'cp1: systemctl start rke2-server',
      'cp2: rke2-killall.sh',
    ]);
  });
});

describe("the unit's flags", () => {
  test('K3s: the reset command repeats the flags, except those for joining a server and for S3', () => {
    const flags = ['--node-ip=10.1.0.1', '--server=https://cp2:6443', '--etcd-s3', '--node-label=a=b c'];
    const unit = { flags, variables: ['K3S_URL=https://cp2:6443', 'K3S_NODE_NAME=one'] };
    const situation = { ...situationOf('k3s', 1), first: serverOfTest('k3s', 1, { unit }) };
    expect(typed(distributionGuides.k3s.recover(situation))).toContain(
      "cp1: env K3S_NODE_NAME=one k3s server --cluster-reset --node-ip=10.1.0.1 '--node-label=a=b c'",
    );
  });

  test('k0s: each controller rejoins with its own flags, and a new controller copies only the role flags', () => {
    const [first = serverOfTest('k0s', 1), ...others] = [1, 2, 3].map((number) => {
      const own = `--kubelet-extra-args=--node-ip=10.1.0.${number}`;
      const flags = ['--config=/srv/k0s.yaml', '--data-dir=/srv/k0s', '--enable-worker=true', '--token-file=/old', own];
      return serverOfTest('k0s', number, { dataDir: '/srv/k0s', unit: { flags, variables: [] } });
    });
    const situation = { ...situationOf('k0s'), first, others };
    const install = 'k0s install controller --force --token-file /root/k0s-token';
    const restored = typed(distributionGuides.k0s.restore({ ...situation, snapshot: snapshotFor('k0s') }));
    expect(restored.filter((line) => line.includes(install))).toEqual(
      [2, 3].map(
        (number) =>
          `cp${number}: ${install} --config=/srv/k0s.yaml --enable-worker=true --kubelet-extra-args=--node-ip=10.1.0.${number} --data-dir=/srv/k0s`,
      ),
    );
    const added = typed(
      distributionGuides.k0s.add({ ...situation, node: first, replacement: { name: 'cp4', addresses: [] } }),
    );
    expect(added).toContain(`cp4: ${install} -c /etc/k0s/k0s.yaml --enable-worker=true --data-dir=/srv/k0s`);
    expect(added[0]).toContain('--expiry=1h --data-dir=/srv/k0s >');
  });
});

describe('members and certificates', () => {
  const lines: readonly (readonly [
    Installer,
    'rejoin' | 'add' | 'remove' | 'replace' | 'renew' | 'recover',
    string,
  ])[] = [
    ['rke2', 'rejoin', 'here: kubectl delete node cp3'],
    ['rke2', 'add', 'cp3: systemctl enable --now rke2-server'],
    ['rke2', 'remove', 'cp3: systemctl disable rke2-server'],
    ['rke2', 'replace', 'cp4: scp 10.0.0.11:/var/lib/rancher/rke2/server/token /etc/rancher/rke2/server-token'],
    ['rke2', 'renew', 'cp1 cp2 cp3: rke2 certificate rotate --service etcd'],
    ['k3s', 'rejoin', 'cp3: mv /var/lib/rancher/k3s/server/db /var/lib/rancher/k3s/server/db-old-20261121T101502Z'],
    ['k3s', 'recover', 'cp1: k3s server --cluster-reset'],
    ['k3s', 'renew', 'cp1 cp2 cp3: k3s certificate rotate --service etcd'],
    ['openshift', 'recover', 'cp1: sudo -E /usr/local/bin/quorum-restore.sh'],
    ['openshift', 'rejoin', 'here: oc rsh -n openshift-etcd -c etcdctl etcd-cp1 etcdctl member remove 33'],
    ['openshift', 'add', 'here: oc adm wait-for-stable-cluster'],
    ['openshift', 'remove', 'here: oc delete machine -n openshift-machine-api MACHINE'],
    [
      'openshift',
      'replace',
      'here: oc delete secret -n openshift-etcd etcd-peer-cp3 etcd-serving-cp3 etcd-serving-metrics-cp3',
    ],
    [
      'openshift',
      'renew',
      'here: oc delete secret -n openshift-etcd etcd-peer-cp2 etcd-serving-cp2 etcd-serving-metrics-cp2',
    ],
    ['k0s', 'recover', 'here: kubectl etcd snapshot save prod-20261121T101502Z.db --node cp1'],
    ['k0s', 'rejoin', 'cp1: k0s etcd leave --peer-address 10.0.0.13'],
    ['k0s', 'add', 'cp3: k0s install controller --force --token-file /root/k0s-token -c /etc/k0s/k0s.yaml'],
    [
      'k0s',
      'remove',
      'cp3: cp -a /var/lib/k0s/etcd /var/lib/k0s/pki "$(mktemp -d /var/lib/before-reset.XXXX)" && k0s reset',
    ],
    ['k0s', 'replace', 'cp4: k0s start'],
    ['k0s', 'renew', 'cp1 cp2 cp3: systemctl restart k0scontroller'],
    ['kops', 'recover', 'here: kubectl etcd restore prod-20261121T101502Z.db'],
    ['kops', 'rejoin', 'here: kops update cluster --yes'],
    ['kops', 'add', 'here: kops create instancegroup NAME --role control-plane --subnet SUBNET'],
    ['kops', 'remove', 'here: kops delete instancegroup NAME --yes'],
    ['kops', 'renew', 'here: kops rolling-update cluster --instance-group-roles=control-plane --force --yes'],
    ['rke1', 'recover', 'here: kubectl etcd restore prod-20261121T101502Z.db'],
    ['rke1', 'rejoin', 'here: rke up --config cluster.yml'],
    ['rke1', 'renew', 'here: rke cert rotate --config cluster.yml --service etcd'],
  ];
  test.each(lines)('the %s guide for %s has the command %s', (installer, does, line) => {
    const context = situationOf(installer);
    const node = serverOfTest(installer, 3);
    const replacement = does === 'replace' ? { name: 'cp4', addresses: ['10.0.0.14'] } : node;
    const nodes = [context.first, ...context.others];
    expect(typed(distributionGuides[installer][does]({ ...context, node, replacement, nodes }))).toContain(line);
  });
});

test('no guide deletes data, prints an undefined value, or stops the cluster without saying how to restart it', () => {
  for (const installer of Object.keys(distributionGuides) as Installer[]) {
    for (const count of [1, 2, 3, 5]) {
      const { first, ...situation } = situationOf(installer, count);
      const node = serverOfTest(installer, count);
      const nodes = [first, ...situation.others];
      const guide = distributionGuides[installer];
      const all = [
        guide.restore({ ...situation, first, snapshot: snapshotFor(installer) }),
        ...(['recover', 'rejoin', 'add', 'remove', 'replace', 'renew'] as const).map((does) =>
          guide[does]({ ...situation, first, node, replacement: node, nodes }),
        ),
      ];
      const text = JSON.stringify(all);
      expect(text).not.toMatch(/undefined|\[object|NaN/);
      expect(all.flatMap(typed).filter((line) => /rm -r/.test(line))).toEqual([]);
      expect(all.every(({ steps }) => steps.length > 0 && steps.every(({ run }) => run.length > 0))).toBe(true);
      // Every step that stops the cluster says how to start it again.
      for (const { steps } of all) {
        for (const { run, otherwise } of steps) {
          if (run.length === 1 && /killall|^k0s stop|systemctl stop|disable-etcd/.test(run[0] ?? '')) {
            expect(asText(otherwise)).toBeDefined();
          }
        }
      }
    }
  }
});
