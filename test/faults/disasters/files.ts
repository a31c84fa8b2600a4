/** Disasters in which a member's files are damaged, on one or on two of three members. */
import { copyFile, cp, rename, rm, stat, truncate } from 'node:fs/promises';
import { readLastKnownMember, type LastKnownMember } from '../../../agent/data-guard/known-member.ts';
import { until } from '../../lab/command.ts';
import { tellsYou, type Disaster } from './disaster.ts';
import { firstLogFile, keyOf, prefix, type Scene } from './scene.ts';

interface Damage extends Pick<Disaster, 'symptom' | 'error' | 'usual' | 'agentsMatter'> {
  /** Set to also test this damage on a one-member cluster. salvage.ts has more one-member cases. */
  readonly alone?: Pick<Disaster, 'lost' | 'agentsMatter'>;
  /** Kills the node's etcd and damages its files. */
  readonly apply: (scene: Scene, node: string) => Promise<void>;
}

function whileOff(damage: (scene: Scene, node: string) => Promise<void>): Damage['apply'] {
  return async (scene, node) => {
    await scene.powerCut(node);
    await damage(scene, node);
  };
}

const remove = (file: string) => whileOff(async (scene, node) => rm(scene.path(node, file), { recursive: true }));

/** The damages that need no running cluster, so that the generator can combine them. */
export const toFiles = {
  zeroPage: whileOff(async (scene, node) => scene.spoil(scene.database(node), keyOf(25), 'page')),
  zeroMetaPages: whileOff(async (scene, node) => scene.overwrite(scene.database(node), 0, Buffer.alloc(8192))),
  cutDatabase: whileOff(async (scene, node) => truncate(scene.database(node), 12_288)),
  emptyDatabase: whileOff(async (scene, node) => truncate(scene.database(node), 0)),
  deleteDatabase: remove('data/member/snap/db'),
  spoilLog: whileOff(async (scene, node) => scene.spoil(await scene.newest(node, 'wal'), keyOf(48), 'bytes')),
  cutLog: whileOff(async (scene, node) => truncate(await scene.newest(node, 'wal'), 4096)),
  deleteLog: remove('data/member/wal'),
  deleteSnap: remove('data/member/snap'),
};
const { zeroPage, spoilLog } = toFiles;

async function setDatabaseBack(scene: Scene, node: string): Promise<void> {
  await copyFile(scene.database(node), scene.path(node, 'earlier.db'));
  await scene.write(45);
  await scene.flushed(node);
  await scene.powerCut(node);
  await copyFile(scene.path(node, 'earlier.db'), scene.database(node));
}

const staleError =
  "failed to recover v3 backend from snapshot: failed to find database snapshot file (snap: snapshot file doesn't exist)";

const afterDatabase = 'Writes that had not reached the database yet, usually those of the last 100 ms.';

const damages: readonly Damage[] = [
  {
    symptom: 'A page of the database is zeroed',
    error: 'freepages: failed to get all reachable pages',
    apply: zeroPage,
  },
  { symptom: 'Both meta pages of the database are zeroed', error: 'invalid database', apply: toFiles.zeroMetaPages },
  { symptom: 'The database is cut short', alone: {}, apply: toFiles.cutDatabase },
  { symptom: 'The database is empty', error: staleError, apply: toFiles.emptyDatabase },
  { symptom: 'The database was deleted', error: staleError, alone: {}, apply: toFiles.deleteDatabase },
  {
    symptom: 'The database is older than the last raft snapshot',
    error: staleError,
    alone: {},
    apply: setDatabaseBack,
  },
  { symptom: 'A record of the write-ahead log is damaged', error: 'walpb: crc mismatch', apply: spoilLog, usual: true },
  {
    symptom: 'An older file of the write-ahead log is damaged',
    error: 'walpb: crc mismatch',
    apply: async (scene, node) => {
      await scene.outgrowFirstLogFile();
      await scene.powerCut(node);
      await scene.spoil(scene.path(node, firstLogFile), keyOf(25), 'bytes');
    },
  },
  {
    symptom: 'The write-ahead log is cut short',
    agentsMatter: true,
    alone: { lost: afterDatabase, agentsMatter: true },
    apply: toFiles.cutLog,
  },
  {
    symptom: 'The write-ahead log was deleted',
    agentsMatter: true,
    alone: { lost: afterDatabase, agentsMatter: true },
    error: 'has already been bootstrapped',
    apply: toFiles.deleteLog,
  },
  { symptom: 'The snap directory was deleted', alone: {}, apply: toFiles.deleteSnap },
  {
    symptom: 'The data directory was deleted',
    agentsMatter: true,
    error: 'has already been bootstrapped',
    apply: remove('data'),
  },
];

const ofOne = damages.map(({ apply, ...texts }): Disaster => ({
  ...texts,
  members: 3,
  cure: 'Runs `member rejoin`.',
  injure: async (scene) => {
    await apply(scene, 'n3');
    // n3 may have been the leader.
    await scene.cluster.untilHealthy('n1', 'n2');
    await scene.write(2);
  },
}));

const ofOnly = damages.flatMap(({ symptom, apply, alone }): Disaster[] => {
  if (alone === undefined) return [];
  const cure = 'Restores what `salvage` recovers.';
  return [{ ...alone, symptom, members: 1, cure, injure: (scene) => apply(scene, 'n1') }];
});

const recovers = 'Runs `recover`.';
const onlyTheirs = 'Writes that only the two damaged members had.';

const ofTwo: readonly Disaster[] = [
  {
    symptom: 'Two databases are damaged, and the intact member is up to date',
    members: 3,
    cure: recovers,
    injure: async (scene) => {
      await scene.powerCut();
      for (const node of ['n1', 'n2']) await zeroPage(scene, node);
      await scene.crash('n1', 'n2');
    },
  },
  {
    symptom: 'Two databases are damaged, and the intact member was behind',
    members: 3,
    cure: 'Restores what `salvage` recovers.',
    runs: /salvage/,
    injure: async (scene) => {
      await scene.powerCut('n3');
      await scene.cluster.untilHealthy('n1', 'n2');
      await scene.write(5);
      for (const node of ['n1', 'n2']) await scene.flushed(node);
      await scene.powerCut();
      for (const node of ['n1', 'n2']) await zeroPage(scene, node);
    },
  },
  {
    symptom: 'Two members have lost their data',
    members: 3,
    cure: recovers,
    lost: onlyTheirs,
    injure: async (scene) => {
      for (const node of ['n2', 'n3']) await scene.cluster.loseData(node);
    },
  },
  {
    symptom: 'Two members have lost their data, and the third is stopped',
    agentsMatter: true,
    members: 3,
    cure: recovers,
    lost: onlyTheirs,
    injure: async (scene) => {
      await scene.powerCut();
      for (const node of ['n1', 'n2']) await scene.cluster.loseData(node);
    },
  },
  {
    symptom: 'One member is damaged, and the other two are stopped',
    members: 3,
    cure: 'Runs `member start`, then `member rejoin`.',
    injure: async (scene) => {
      await scene.powerCut();
      await spoilLog(scene, 'n1');
    },
  },
];

export const damagedFiles: readonly Disaster[] = [...ofOne, ...ofTwo, ...ofOnly];

/** Waits until n3's agent, if there is one, has recorded this about its member. */
async function untilRemembered(scene: Scene, holds: (knownMember: LastKnownMember) => boolean): Promise<void> {
  if (!scene.hasAgents) return;
  const look = async () => {
    // An entry is recorded only once later ones show that it was committed. Kubernetes never stops writing either.
    await scene.write(1);
    const known = await readLastKnownMember(scene.path('n3', 'state'));
    return (known !== undefined && holds(known)) || JSON.stringify(known);
  };
  await until("n3's agent to look at its member", look, { timeoutMs: 60_000 });
}

export const oddData: readonly Disaster[] = [
  {
    symptom: 'A disk was reset to an earlier copy',
    members: 3,
    cure: 'Runs `member rejoin`.',
    runs: /^Ran: kubectl etcd member rejoin n3\n$/,
    error: 'tocommit is out of range. Was the raft log corrupted, truncated, or lost?',
    afterwards: { person: /tocommit\(\d+\) is out of range/, advised: ['member', 'rejoin', 'n3'] },
    injure: async (scene) => {
      // Only a leader that stays in office remembers how far n3 had got. A follower refuses this request.
      await scene.etcdctl('n3', ['move-leader', await scene.memberId('n1')]).catch(String);
      const [data, copy] = [scene.path('n3', 'data'), scene.path('n3', 'copy')];
      await cp(data, copy, { recursive: true, filter: (path) => !path.endsWith('.tmp') });
      await scene.write(5);
      await scene.flushed('n3');
      const [, index] = /"raftIndex":(\d+)/.exec(await scene.etcdctl('n3', ['endpoint', 'status', '-w', 'json'])) ?? [];
      await untilRemembered(scene, ({ log }) => (log?.index ?? 0) >= Number(index));
      await scene.powerCut('n3');
      await rename(data, scene.path('n3', 'newer'));
      await rename(copy, data);
      await untilRemembered(scene, ({ setBack }) => setBack !== undefined);
      await scene.cluster.untilHealthy('n1', 'n2');
    },
  },
  {
    symptom: 'A value has changed in one database, which still opens',
    members: 3,
    cure: 'Runs `member rejoin`.',
    lost: "That member's version of the value. Hashes can't show which one is right.",
    injure: async (scene) => {
      await scene.powerCut('n3');
      await scene.spoil(scene.database('n3'), keyOf(25), 'bytes');
      await scene.start('n3');
      await scene.cluster.untilHealthy('n3');
    },
  },
  {
    symptom: 'A value has changed in one database, and etcd compares it with the others when it starts',
    error: 'found data inconsistency with peers',
    members: 3,
    cure: 'Runs `member rejoin`.',
    runs: /member rejoin n3/,
    injure: async (scene) => {
      await scene.powerCut('n3');
      await scene.cluster.untilHealthy('n1', 'n2');
      await scene.spoil(scene.database('n3'), keyOf(25), 'bytes');
      await scene.configure('n3', (command) => [...command, '--experimental-initial-corrupt-check=true']);
      await scene.crash('n3');
    },
  },
  {
    symptom: 'The API server cannot decode an object, so it cannot list its resource',
    members: 1,
    cure: tellsYou,
    lostByHand: 'That object. `del` saves its bytes to a file.',
    person: /cannot list configmaps/,
    advised: ['del', `${prefix}torn`],
    injure: async (scene) => {
      const namespace = '{"apiVersion":"v1","kind":"Namespace"}';
      await scene.etcdctl('n1', ['put', '/registry/namespaces/kube-system', namespace]);
      await scene.etcdctl('n1', ['put', `${prefix}torn`, '{"apiVersion":"v1","ki']);
    },
  },
  {
    symptom: 'The newest raft snapshot is damaged',
    members: 1,
    cure: 'Starts the member, which falls back to the snapshot before it.',
    injure: async (scene) => {
      await scene.powerCut();
      const file = await scene.newest('n1', 'snap');
      await scene.overwrite(file, Math.floor((await stat(file)).size / 2), Buffer.alloc(20));
    },
  },
];
