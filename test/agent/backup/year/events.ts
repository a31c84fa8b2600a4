/** What can happen to a cluster and its store in a year. */
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { RetentionRules } from '../../../../core/retention/rules.ts';
import { historyAfterRebuild, historyFile } from '../../../../core/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../../../core/snapshot/manifest.ts';
import type { Chance } from '../../../simulation/chance.ts';
import { EtcdData, type Content } from './busy-member.ts';
import type { Backup } from './ledger.ts';
import { ScheduledAgents, type Machine, type Settings } from './scheduled-agents.ts';
import { dayMs, hourMs, minuteMs } from './simulated-time.ts';
import type { World } from './world.ts';

interface Step {
  readonly text: string;
  readonly act: () => unknown;
}

export interface Event extends Step {
  /** Ends a trouble that lasts. */
  readonly end?: Step;
  /** Happens again before each later event, until the end. */
  readonly repeats?: boolean;
}

export interface EventKind {
  /** Only one trouble of a group lasts at a time. */
  readonly group?: string;
  /** Undefined if it can't happen now. */
  readonly draw: (world: World, chance: Chance) => Event | undefined;
}

export function drawRules(chance: Chance, periodMs: number, hasIncrements: boolean): RetentionRules {
  return chance.one<RetentionRules>([
    {},
    { last: 1 },
    { last: 3 },
    { last: 3, hourly: 24, daily: 7, weekly: 4 },
    { last: 2, daily: 3 },
    { daily: 2, weekly: 2, monthly: 3 },
    { hourly: 4 },
    { withinSeconds: (4.5 * periodMs) / 1000 },
    // The ledger doesn't add up the sizes of increments.
    hasIncrements ? { last: 2 } : { totalBytes: 3_000 },
  ]);
}

export const eventKinds: Readonly<Record<string, EventKind>> = {
  clone: {
    group: 'copy',
    draw: (world, chance) => {
      const { production, ledger, time } = world;
      const { data } = production;
      const parent = data.at(time.nowMs);
      const first = { timeMs: time.nowMs, revision: parent.revision, raftIndex: data.raftIndexOf(parent.revision) };
      const facts = { uid: data.uid, etcdClusterId: data.etcdClusterId, parent };
      const clone = newCluster(world, 'clone', new EtcdData({ ...facts, id: `clone ${chance.id()}` }, first));
      return withCopy(world, chance, clone, {
        text: 'the machines are cloned',
        act: () => {
          clone.machines = production.machines.map(({ name, stateDirectory, settings, operation }) => {
            const machine = { ...clone.newMachine(name), settings, operation };
            cpSync(stateDirectory, machine.stateDirectory, { recursive: true });
            return machine;
          });
          ledger.beginHistory(clone, ledger.historyOf(production));
          return clone.start();
        },
      });
    },
  },

  staging: {
    group: 'copy',
    draw: (world, chance) => {
      const backup = drawBackup(world, chance);
      if (backup === undefined) return undefined;
      const { settings } = world.production;
      const staging = new ScheduledAgents(world.around, {
        label: 'staging',
        credentials: world.keys.staging,
        data: restored(world, chance, backup.content),
        settings: {
          ...settings,
          cluster: { name: chance.one(['staging', 'prod']), uid: backup.content.data.uid },
          schedule: { ...settings.schedule, at: new Date().toISOString(), since: undefined },
        },
      });
      const text = `a staging copy named ${staging.settings.cluster.name} is installed with ${backup.name}`;
      return withCopy(world, chance, staging, { text, act: () => staging.start() });
    },
  },

  // With --rehearse, the copy's agents get no store. So this is a rehearsal by someone who forgot the flag.
  rehearsal: {
    group: 'copy',
    draw: (world, chance) => {
      const backup = drawBackup(world, chance);
      if (backup === undefined) return undefined;
      const copy = newCluster(world, 'rehearsal', restored(world, chance, backup.content));
      const text = `a rebuild from ${backup.name} is rehearsed`;
      return withCopy(world, chance, copy, { text, act: () => rebuild(world, chance, copy, backup) });
    },
  },

  rebuild: {
    group: 'nodes',
    draw: (world, chance) => {
      const backup = drawBackup(world, chance);
      if (backup === undefined) return undefined;
      const act = async () => {
        const next = newCluster(world, 'prod', restored(world, chance, backup.content));
        world.production.stop();
        await rebuild(world, chance, next, backup);
        world.production = next;
        world.judge.onNewProduction();
      };
      return { text: `all machines are lost, and the cluster is rebuilt from ${backup.name}`, act };
    },
  },

  restore: {
    group: 'nodes',
    draw: (world, chance) => {
      const backup = drawBackup(world, chance);
      return backup && restore(world, chance, backup);
    },
  },

  restoreByHand: {
    group: 'nodes',
    draw: (world, chance) => {
      const { production, time } = world;
      const { name, content: parent } = drawBackup(world, chance) ?? {};
      if (parent === undefined) return undefined;
      // etcdutl reuses the revisions, and the same members get the same cluster ID.
      const facts = {
        id: `restore ${chance.id()}`,
        uid: parent.data.uid,
        etcdClusterId: production.data.etcdClusterId,
      };
      const data = new EtcdData({ ...facts, parent }, { timeMs: time.nowMs, revision: parent.revision, raftIndex: 5 });
      return { text: `${name} is restored with etcdutl`, act: () => (production.data = data) };
    },
  },

  reset: {
    group: 'nodes',
    draw: (world, chance) => {
      const { production, ledger, time } = world;
      const facts = { id: `reset ${chance.id()}`, uid: `uid-${chance.id()}`, etcdClusterId: chance.id() };
      const data = new EtcdData(facts, { timeMs: time.nowMs, revision: 500, raftIndex: 510 });
      const install = () => {
        ledger.beginHistory(production, []);
        return production.change({ cluster: { ...production.settings.cluster, uid: data.uid } });
      };
      const undo = () => {
        const backup = drawBackup(world, chance);
        return backup === undefined ? install() : restore(world, chance, backup).act();
      };
      return {
        text: 'kubeadm reset and kubeadm init are run',
        act: () => (production.data = data),
        end: chance.oneIn(2)
          ? { text: 'install is run for the new cluster', act: install }
          : { text: 'the earlier cluster is restored, if it has a backup', act: undo },
      };
    },
  },

  replacedNode: {
    group: 'nodes',
    draw: ({ production }, chance) => {
      const old = chance.one(production.machines);
      const name = chance.oneIn(2) ? old.name : `cp${chance.id().slice(0, 4)}`;
      const act = () => {
        production.stop([old]);
        production.machines = production.machines.map((each) => (each === old ? production.newMachine(name) : each));
        return production.start();
      };
      return { text: `${old.name} is replaced by a new machine named ${name}`, act };
    },
  },

  nodesOff: {
    group: 'nodes',
    draw: ({ production }, chance) => {
      const off = drawMachines(production, chance, chance.one([1, 1, 2, 3]));
      return {
        text: `${namesOf(off)} switched off`,
        act: () => production.stop(off),
        end: { text: `${namesOf(off)} switched on`, act: () => production.start() },
      };
    },
  },

  partition: {
    group: 'nodes',
    draw: ({ production, time }, chance) => {
      const alone = drawMachines(production, chance, chance.one([1, 1, 3]));
      const withEtcd = alone.length === 1 && chance.oneIn(2);
      const set = (facts: Partial<Machine>) => {
        for (const machine of alone) Object.assign(machine, facts);
        return production.change({});
      };
      return {
        text: `${namesOf(alone)} cut off from the other agents${withEtcd ? ' and members' : ''}`,
        act: () => set({ isIsolated: true, cutOffAtMs: withEtcd ? time.nowMs : undefined }),
        end: { text: 'the network works again', act: () => set({ isIsolated: false, cutOffAtMs: undefined }) },
      };
    },
  },

  clock: {
    group: 'clock',
    draw: ({ production, time }, chance) => {
      const wrong = drawMachines(production, chance, chance.one([1, 3]));
      const byMs = chance.one([20 * minuteMs, 3 * hourMs, 2 * dayMs, 40 * dayMs, 365 * dayMs]) * chance.one([1, -1]);
      const set = (aheadMs: number) => {
        for (const machine of wrong) machine.aheadMs = aheadMs;
        time.noticeClocks();
      };
      return {
        text: `the clock of ${wrong.map(({ name }) => name).join(', ')} jumps by ${formatDuration(byMs)}`,
        act: () => set(byMs),
        end: { text: 'the clocks are corrected', act: () => set(0) },
      };
    },
  },

  key: {
    draw: ({ production, keys }, chance) => {
      const index = chance.below(keys.age.length);
      const encryptTo = [keys.age[index]?.recipient ?? ''];
      const isOnSchedule = production.settings.schedule.encryptTo !== undefined || chance.oneIn(3);
      return {
        text: `key ${index} is set on the ${isOnSchedule ? 'schedule' : 'store'}`,
        act: () => (isOnSchedule ? setSchedule(production, { encryptTo }) : setStore(production, { encryptTo })),
      };
    },
  },

  rules: {
    draw: (world, chance) => {
      const cluster = chance.one(world.clusters);
      const keep = drawRules(chance, world.periodMs, cluster.settings.schedule.incrementMinutes !== undefined);
      return {
        text: `${cluster.label} gets the rules ${JSON.stringify(keep)}`,
        act: () => setSchedule(cluster, { keep }),
      };
    },
  },

  credentials: {
    group: 'credentials',
    draw: (world, chance) => {
      const credentials = { kind: 's3', accessKeyId: chance.id(), secretAccessKey: 'secret' } as const;
      return {
        text: "the bucket's access key is replaced",
        act: () => (world.faults.accessKeyId = credentials.accessKeyId),
        end: { text: 'production gets the new access key', act: () => setStore(world.production, { credentials }) },
      };
    },
  },

  storeDown: {
    group: 'network',
    draw: (world, chance) => {
      const only = chance.oneIn(3) ? chance.one(world.production.machines) : undefined;
      const text = `${only?.name ?? 'no agent'} can${only ? 'not' : ''} reach the store`;
      return withFaults(world, text, only === undefined ? { isDown: true } : { isDownFor: only });
    },
  },

  full: {
    group: 'full',
    draw: (world, chance) => {
      const mostBytes = world.bucket.sizeBytes + chance.one([-3_000, 0, 1_000, 5_000]);
      return withFaults(world, `the bucket is limited to ${mostBytes} bytes`, { mostBytes });
    },
  },

  readOnly: { group: 'read-only', draw: (world) => withFaults(world, 'the bucket is read-only', { isReadOnly: true }) },

  lock: {
    group: 'lock',
    draw: (world, chance) => {
      const lockMs = world.periodMs * chance.one([2, 10]);
      return withFaults(world, `the bucket locks objects for ${formatDuration(lockMs)}`, { lockMs });
    },
  },

  lifecycle: {
    group: 'lifecycle',
    draw: ({ bucket, time, periodMs }, chance) => {
      const ageMs = periodMs * chance.one([0, 0.25, 0.5, 3]);
      const [which, pattern] = chance.one([
        ['objects', /./],
        ['full backups', /\.db(\.age)?$/],
        ['manifests', /\.json$/],
      ] as const);
      const act = () => {
        for (const { name, modifiedAt } of bucket.objects.slice())
          if (pattern.test(name) && time.nowMs - modifiedAt.getTime() >= ageMs) bucket.remove(name);
      };
      return {
        text: `a lifecycle rule deletes ${which} after ${formatDuration(ageMs)}`,
        act,
        repeats: true,
        end: { text: 'the lifecycle rule is removed', act: () => undefined },
      };
    },
  },

  // The verdict stays red until someone follows its advice.
  tidy: {
    draw: ({ production, ledger, bucket }) => {
      const history = ledger.historyOf(production);
      const newest = history.findLast(({ content }) => content.from === undefined);
      const larger = newest && manifestOf(newest).holdsLess?.than;
      const unwanted = ledger.backups.filter((each) => each.name === larger || !history.includes(each));
      const objects = unwanted.filter(ledger.isStored).flatMap((each) => each.objects);
      if (objects.length === 0) return undefined;
      const act = () => objects.forEach(({ name }) => bucket.remove(name));
      return { text: "the copies' backups, and one that is larger than the newest, are deleted by hand", act };
    },
  },
};

function withFaults({ faults }: World, text: string, added: Partial<World['faults']>): Event {
  const removed = Object.fromEntries(Object.keys(added).map((name) => [name, undefined]));
  return {
    text,
    act: () => Object.assign(faults, added),
    end: { text: `it is over that ${text}`, act: () => Object.assign(faults, removed) },
  };
}

function withCopy(world: World, chance: Chance, copy: ScheduledAgents, { text, act }: Step): Event {
  const keep = chance.oneIn(2) ? { last: 1 } : undefined;
  return {
    text: `${text}${keep ? '; the copy keeps only its last backup' : ''}`,
    act: async () => {
      world.copies = [copy];
      await act();
      if (keep !== undefined) await setSchedule(copy, { keep });
    },
    end: {
      text: `the ${copy.label} is destroyed`,
      act: () => {
        copy.stop();
        world.copies = [];
      },
    },
  };
}

function newCluster({ around, production }: World, label: string, data: EtcdData): ScheduledAgents {
  return new ScheduledAgents(around, {
    label,
    data,
    credentials: production.credentials,
    settings: production.settings,
  });
}

/** One of production's full backups, most often the newest. */
function drawBackup({ ledger, production }: World, chance: Chance): Backup | undefined {
  const full = ledger.historyOf(production).filter((each) => ledger.isStored(each) && each.content.from === undefined);
  return full.length === 0 || chance.oneIn(2) ? full.at(-1) : chance.one(full);
}

/** The data after our own restore, which bumps the revision and makes a new etcd cluster. */
function restored({ time, production }: World, chance: Chance, parent: Content): EtcdData {
  const revision = Math.max(parent.revision, production.data.at(time.nowMs).revision) + 1_000_000;
  const facts = { id: `restore ${chance.id()}`, uid: parent.data.uid, etcdClusterId: chance.id(), parent };
  return new EtcdData(facts, { timeMs: time.nowMs, revision, raftIndex: 5 });
}

function restore(world: World, chance: Chance, { name, content }: Backup): Event {
  const act = () => {
    world.production.data = restored(world, chance, content);
    return world.production.finish({
      operation: chance.id(),
      at: new Date().toISOString(),
      revision: content.revision,
    });
  };
  return { text: `${name} is restored`, act };
}

async function rebuild(world: World, chance: Chance, cluster: ScheduledAgents, backup: Backup): Promise<void> {
  const before = world.ledger.historyOf(world.production);
  world.ledger.beginHistory(cluster, before.slice(0, before.indexOf(backup) + 1));
  const history = JSON.stringify(historyAfterRebuild(manifestOf(backup).lineage, new Date()));
  const operation = { operation: chance.id(), at: new Date().toISOString(), revision: backup.content.revision };
  for (const machine of cluster.machines) {
    const path = join(machine.stateDirectory, historyFile);
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, history);
    // The agents take no backups while the operation is open, so they start here when it is done.
    machine.operation = operation;
  }
  await cluster.start();
}

function manifestOf({ objects }: Backup): SnapshotManifest {
  return JSON.parse(String(objects[1]?.content())) as SnapshotManifest;
}

/** Like the agents, dates the change by a node's clock, and keeps the time since when backups are due. */
function setSchedule(cluster: ScheduledAgents, changes: Partial<Settings['schedule']>): Promise<void> {
  const { schedule } = cluster.settings;
  const at = new Date(Date.now() + (cluster.running[0]?.[0].aheadMs ?? 0)).toISOString();
  const made = { version: schedule.version + 1, at, since: schedule.since ?? schedule.at };
  return cluster.change({ schedule: { ...schedule, ...changes, ...made } });
}

function setStore(cluster: ScheduledAgents, changes: Partial<Settings['store']>): Promise<void> {
  const { store } = cluster.settings;
  return cluster.change({ store: { ...store, ...changes, version: store.version + 1 } });
}

function drawMachines({ machines }: ScheduledAgents, chance: Chance, count: number): Machine[] {
  const first = chance.below(machines.length);
  return [...machines, ...machines].slice(first, first + count);
}

function namesOf(machines: readonly Machine[]): string {
  return `${machines.map(({ name }) => name).join(', ')} ${machines.length === 1 ? 'is' : 'are'}`;
}

function formatDuration(ms: number): string {
  if (Math.abs(ms) >= dayMs) return `${ms / dayMs} days`;
  return Math.abs(ms) >= hourMs ? `${ms / hourMs} hours` : `${ms / minuteMs} minutes`;
}
