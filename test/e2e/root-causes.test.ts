/**
 * Outages with several symptoms, or with a cause that is hard to quote. Each must give one short finding whose steps
 * work. The cases build on each other.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect } from '@jest/globals';
import { addFlag, edit, kill, killApiServer } from '../faults/disasters/control-plane.ts';
import { testAll } from '../support/local/tier.ts';
import { expectKubectlWorks, fix, type, untilNamed } from './bad-night.ts';
import { useOwnLab } from './own-lab.ts';
import { storyMs, type Stranger } from './stranger.ts';
import { testEndsWhole } from './whole-cluster.ts';

interface Outage {
  readonly injure: string;
  readonly named: RegExp;
  /** Returns the script with which a person follows the report. */
  readonly follow: (report: string) => string;
}

const key = 'c2VjcmV0/XMgc2VjdXJl+SBzZWNyZXQh';
const encryption = '/etc/kubernetes/pki/enc.yaml';
const killAll = kill('etcd kube-apiserver');

const outages: Readonly<Record<string, Outage>> = {
  'a missing PKI folder': {
    injure: `mv /etc/kubernetes/pki /root/; ${killAll}`,
    named: /CRITICAL +cp1 has lost all certificates and keys in \/etc\/kubernetes\/pki[^]*as a result, quorum is lost/,
    follow: (report) => /cp -a.*/.exec(report)?.[0].replace('COPY', '/root/pki') ?? 'false',
  },
  'an encryption configuration without a kind': {
    injure: `printf '%s\\n' 'apiVersion: apiserver.config.k8s.io/v1' 'resources:' '- resources: [secrets]' '  providers:' \\
        '  - aescbc:' '      keys:' '      - name: one' '        secret: ${key}' '  - identity: {}' > ${encryption}
      ${addFlag('kube-apiserver', `--encryption-provider-config=${encryption}`)}; ${killApiServer}`,
    named: /enc.yaml": Object 'Kind' is missing[^]*fix the cause/,
    follow: () => `echo 'kind: EncryptionConfiguration' >> ${encryption}`,
  },
  'a fatal error in a JSON log': {
    injure: `${addFlag('kube-apiserver', '--logging-format=json\\n    - --authorization-mode=RBCA')}; ${killApiServer}`,
    named: /authorization-mode "RBCA" is not a valid mode[^]*(?:fix the cause|config repair)/,
    follow: () => edit('/etc/kubernetes/manifests/kube-apiserver.yaml', '/RBCA/d'),
  },
};

const readOnlyDisk: Outage = {
  injure: `systemctl stop kubelet; ${killAll}; sleep 1; cp -a /var/lib/etcd/member /root/
      mount -t tmpfs -o size=2g,mode=700 none /var/lib/etcd; mv /root/member /var/lib/etcd/
      mount -o remount,ro /var/lib/etcd; systemctl start kubelet`,
  named:
    /CRITICAL +etcd on cp1 cannot write to \/var\/lib\/etcd: its file system is mounted read-only\n +etcd exits: .*read-only/,
  follow: (report) => /mount -o remount.*/.exec(report)?.[0] ?? 'false',
};

let user: Stranger;

useOwnLab(
  (shape) => ({ ...shape, count: 1 }),
  (ready) => (user = ready),
);

/** A tmpfs is a problem of its own, which stays. */
const criticalPattern = /^CRITICAL +(?! |a reboot of)/gm;

function testOutage(title: string, { injure, named, follow }: Outage): void {
  testAll(
    `${title} gives one finding, whose steps repair the cluster`,
    async () => {
      await user.shell('cp1', injure);
      const report = await untilNamed(user, named);
      const others = await Promise.all([type(user, 'doctor', '-o', 'json'), type(user, 'status')]);
      await user.shell('cp1', follow(report));
      const fixed = await fix(user);
      expect(fixed).not.toMatch(criticalPattern);
      await expectKubectlWorks(user);
      expect(report.match(criticalPattern)).toHaveLength(1);
      expect(report.split('\n').length).toBeLessThan(30);
      expect(report).not.toMatch(/free up|etcd (?:recover|restore)/);
      expect([report, ...others, fixed].join()).not.toContain(key.slice(0, 8));
    },
    storyMs,
  );
}

for (const [title, outage] of Object.entries(outages)) testOutage(title, outage);

testAll(
  'the cluster stays up afterwards',
  async () => {
    const processes = await user.shell('cp1', 'pidof etcd kube-apiserver');
    await sleep(20_000);
    expect(await type(user, 'doctor')).toContain('no problems found');
    expect(await user.shell('cp1', 'pidof etcd kube-apiserver')).toBe(processes);
  },
  storyMs,
);

testEndsWhole(() => ({ lab: user.lab, run: user.rescue }));

// Last, because it leaves the data on a tmpfs.
testOutage('a read-only data file system', readOnlyDisk);
