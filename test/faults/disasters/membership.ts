/** Wrong member lists, and interrupted operations. */
import { cp } from 'node:fs/promises';
import { until } from '../../lab/command.ts';
import { done } from '../../support/local/expect-code.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { tellsYou, type Disaster } from './disaster.ts';
import type { Scene } from './scene.ts';

/** Adds a member that never starts, as a failed join does. */
const addNobody = async (scene: Scene, ...flags: string[]) =>
  addMember(scene, 'n4', `http://127.0.0.1:${await freePort()}`, ...flags);

async function addMember(scene: Scene, name: string, peerUrl: string, ...flags: string[]): Promise<void> {
  // For five seconds after a start, etcd refuses new members.
  const isAdded = () =>
    scene.etcdctl('n1', ['member', 'add', name, `--peer-urls=${peerUrl}`, ...flags]).then(() => true as const, String);
  await until('etcd to add the member', isAdded, { timeoutMs: 60_000 });
}

async function removeUnstarted(scene: Scene): Promise<void> {
  const [id = ''] = /^\w+(?=, unstarted)/m.exec(await scene.etcdctl('n1', ['member', 'list'])) ?? [];
  done(await scene.plugin('member', 'remove', id, '--yes', '--cluster-name', 'local'));
}

const removalAdvice = /unless this member is still being added:\s+kubectl etcd member remove/;

export const membership: readonly Disaster[] = [
  {
    symptom: 'A failed join has left a learner behind',
    error: 'etcdserver: too many learner members in cluster',
    members: 1,
    cure: tellsYou,
    person: removalAdvice,
    byHand: removeUnstarted,
    injure: (scene) => addNobody(scene, '--learner'),
  },
  {
    symptom: 'A failed join has added a second voter, and quorum is lost',
    error: 'etcdserver: no leader',
    members: 1,
    cure: 'Runs `recover`.',
    injure: addNobody,
  },
  {
    symptom: 'A failed join has left a learner behind, and a member has lost its data',
    members: 3,
    cure: tellsYou,
    person: removalAdvice,
    byHand: removeUnstarted,
    injure: async (scene) => {
      await addNobody(scene, '--learner');
      await scene.cluster.loseData('n3');
      await scene.cluster.untilHealthy('n1', 'n2');
    },
  },
  {
    symptom: 'The installer ran before the other members had rejoined, and quorum is lost again',
    members: 3,
    cure: 'Runs `recover`.',
    needsAgents: true,
    injure: async (scene) => {
      const list = await scene.etcdctl('n1', ['member', 'list']);
      const [, peerUrl = ''] = /, n2, (\S+),/.exec(list) ?? [];
      for (const node of ['n2', 'n3']) await scene.cluster.powerOff(node);
      done(await scene.plugin('recover', '--dead', 'n2,n3', '--yes', '--cluster-name', 'local'));
      for (const node of ['n2', 'n3']) await scene.cluster.restartAgent(node);
      // Kubespray announces a missing member as a voter, and starts its etcd on whatever data it has.
      await addMember(scene, 'n2', peerUrl);
    },
  },
  {
    symptom: 'A member was removed by mistake',
    agentsMatter: true,
    error: 'the member has been permanently removed from the cluster',
    members: 3,
    cure: tellsYou,
    person: /n3 has no etcd member/,
    advised: ['member', 'add', 'n3'],
    injure: async (scene) => {
      const id = await scene.memberId('n3');
      const isRemoved = () => scene.etcdctl('n1', ['member', 'remove', id]).then(() => true as const, String);
      await until('etcd to remove the member', isRemoved, { timeoutMs: 60_000 });
      await scene.powerCut('n3');
      await scene.cluster.untilHealthy('n1', 'n2');
    },
  },
  {
    symptom: "A member was given a copy of another's data directory",
    agentsMatter: true,
    members: 3,
    cure: 'Runs `member rejoin`.',
    runs: /^Ran: kubectl etcd member rejoin n3\n$/,
    injure: async (scene) => {
      const filter = (path: string) => !path.endsWith('.tmp');
      await cp(scene.path('n2', 'data'), scene.path('n3', 'copy'), { recursive: true, filter });
      await scene.cluster.loseData('n3', scene.path('n3', 'copy'));
      await scene.cluster.untilHealthy('n1', 'n2');
    },
  },
  {
    symptom: 'One member was started with --force-new-cluster beside the others',
    agentsMatter: true,
    error: 'the member has been permanently removed from the cluster',
    members: 3,
    cure: 'Lets you choose whose data to keep.',
    lostByHand: 'Writes that exist only in the data that you give up.',
    person:
      /removed n1, n2, which exit as long as it runs[^]*only the data of n1, n2:\s+kubectl etcd recover --node n[12]\n/,
    byHand: async (scene) => {
      const [, node = ''] = /recover --node (n\d)/.exec((await scene.plugin('doctor')).stdout) ?? [];
      done(await scene.plugin('recover', '--node', node, '--allow-data-loss', '--yes', '--cluster-name', 'local'));
    },
    injure: async (scene) => {
      await scene.powerCut('n3');
      await scene.cluster.untilHealthy('n1', 'n2');
      await scene.write(3);
      await scene.configure('n3', (command) => [...command, '--force-new-cluster=true']);
      await scene.start('n3');
      await scene.cluster.untilHealthy('n3');
      await scene.untilExited('n1', 'n2');
    },
  },
  {
    symptom: 'A member restarted with a forgotten --force-new-cluster, and dropped the others',
    members: 3,
    cure: tellsYou,
    lostByHand: 'Writes that the others accepted while that member was restarting.',
    person: /1 critical[^]*n1 still has --force-new-cluster, and its etcd has dropped n2, n3[^]*on n1: remove --force/,
    byHand: async (scene) => {
      const { stdout } = await scene.plugin('doctor');
      await scene.powerCut('n1');
      await scene.configure('n1', (command) => command.filter((word) => !word.startsWith('--force-new-cluster')));
      await scene.start('n1');
      await scene.cluster.untilHealthy('n1');
      for (const [, line = ''] of stdout.matchAll(/kubectl etcd (member rejoin .*)/g)) {
        done(await scene.plugin(...line.split(' '), '--yes', '--cluster-name', 'local'));
      }
    },
    injure: async (scene) => {
      await scene.configure('n1', (command) => [...command, '--force-new-cluster=true']);
      await scene.powerCut('n1');
      await scene.start('n1');
      await scene.cluster.untilHealthy('n1');
      await scene.untilExited('n2', 'n3');
      await scene.write(5);
      await scene.flushed('n1');
    },
  },
  {
    symptom: 'A wiped member has started an empty cluster of its own',
    agentsMatter: true,
    error: 'request cluster ID mismatch',
    members: 3,
    cure: 'Runs `member rejoin`.',
    injure: async (scene) => {
      await scene.cluster.killAgent('n3');
      await scene.cluster.loseData('n3');
      await scene.configure('n3', (command) =>
        command.map((word) => word.replace(/^--initial-cluster=.*n3=/, '--initial-cluster=n3=')),
      );
      await scene.start('n3');
      if (scene.hasAgents) await scene.cluster.restartAgent('n3');
      await scene.cluster.untilHealthy('n3');
    },
  },
  {
    symptom: 'A rejoin was interrupted',
    members: 3,
    cure: 'Runs `operation resume`.',
    needsAgents: true,
    injure: async (scene) => {
      await scene.cluster.loseData('n3');
      await scene.killIn('set-aside', 'member', 'rejoin', 'n3');
    },
  },
  {
    symptom: 'The power failed during a change of settings',
    members: 3,
    cure: 'Finishes the operation, and starts the other members.',
    needsAgents: true,
    injure: async (scene) => {
      await scene.killIn('restart-', 'config', 'set', 'snapshot-count=100');
      await scene.powerCut();
    },
  },
  {
    symptom: 'A member would start an empty cluster if it lost its data',
    members: 3,
    cure: tellsYou,
    runs: /^$/,
    injure: (scene) =>
      scene.configure('n3', (command) =>
        command.map((word) => word.replace(/^--initial-cluster=.*n3=/, '--initial-cluster=n3=')),
      ),
  },
];
