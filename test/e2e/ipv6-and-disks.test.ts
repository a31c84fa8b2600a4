/**
 * The main commands on nodes that have no IPv4 addresses, and keep etcd's data on a disk of its own. The cases build
 * on each other.
 */
import { expect } from '@jest/globals';
import { moveDataToDisks } from '../lab/data-disk.ts';
import { done } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { poweredOff } from './injuries.ts';
import { useOwnLab } from './own-lab.ts';
import { consent, recoverCaseMs as caseMs, Recovering } from './recovering.ts';
import { clusterName } from './stage.ts';
import type { Stranger } from './stranger.ts';
import { testEndsWhole } from './whole-cluster.ts';

let user: Stranger;
useOwnLab(
  (usual) => ({ ...usual, count: 3, worker: false, ipv6: true }),
  async (ready, cleanup) => {
    user = ready;
    cleanup.use(await moveDataToDisks(user.lab));
  },
);

testAll(
  'doctor over SSH finds the other nodes from one, with nothing installed',
  async () => {
    expect(await user.shell('cp1', 'findmnt -no FSTYPE,FSROOT /var/lib/etcd')).toMatch(/^ext4 +\/$/m);
    expect(await user.shell('cp1', 'ip -4 address show scope global')).toBe('');
    const { stdout } = await user.onLaptop(['doctor', '--ssh', 'deploy@[fd99::11]', '-o', 'json']);
    const { findings, ...report } = JSON.parse(stdout) as { findings: { severity: string; rule: string }[] };
    expect(report).toMatchObject({ quorum: { voting: 3 }, controlPlaneWorks: true });
    // The lab shares its disk with everything else on the host.
    expect(findings.filter(({ severity, rule }) => severity !== 'info' && rule !== 'slow-disk')).toEqual([]);
  },
  caseMs,
);

testAll(
  'install takes a first backup, and restore brings it back',
  async () => {
    const backups = [
      '--backup-to',
      'node:///var/backups/etcd',
      '--backup-key',
      user.accessFile.replace(/json$/, 'agekey'),
    ];
    done(await user.plugin(['install', '--name', clusterName, ...backups, ...consent]));
    await user.kubectl('create', 'configmap', 'later');
    done(await user.plugin(['restore', 'latest', ...consent]));
    await user.lab.untilHealthy({ timeoutMs: 150_000 });
    const names = await user.kubectl('get', 'configmaps', '-o', 'name');
    expect(names.match(/kept|later/g)).toEqual(['kept']);
  },
  caseMs,
);

testAll(
  'recover continues from one node, and the others are fenced and rejoin',
  async () => {
    const recovering = await Recovering.open(user);
    await using off = await poweredOff(user, 'cp1', 'cp3');
    await recovering.untilNoQuorum();
    done(await recovering.plugin('recover', '--dead', 'cp1,cp3', ...consent));
    await off.undo();
    for (const node of ['cp1', 'cp3']) await recovering.untilFenced(node);
    for (const node of ['cp1', 'cp3']) {
      done(await recovering.plugin('member', 'rejoin', node, '--allow-data-loss', ...consent));
    }
    await recovering.expectWhole();
  },
  caseMs,
);

testEndsWhole(() => ({ lab: user.lab, run: user.plugin }));
