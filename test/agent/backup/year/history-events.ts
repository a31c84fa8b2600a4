/** The events that fork a cluster's history, set it back, or begin a new one. */
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { historyAfterRebuild, historyFile } from '../../../../core/data/snapshot/lineage.ts';
import type { Chance } from '../../../faults/simulation/chance.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { EtcdData, type Content } from './busy-member.ts';
import type { Backup } from './ledger.ts';
import { ScheduledAgents } from './scheduled-agents.ts';
import type { Event, EventKind, Step, World } from './world.ts';

export const historyEventKinds: Readonly<Record<string, EventKind>> = {
  clone: {
    group: 'copy',
    draw: (world, chance) => {
      const { production, ledger, time } = world;
      const clone = newCluster(
        world,
        'clone',
        continued(world, `clone ${chance.id()}`, production.data.at(time.nowMs)),
      );
      return withCopy(world, chance, clone, {
        text: 'the machines are cloned',
        act: () => {
          clone.machines = production.machines.map((machine) => clone.copyMachine(machine));
          clone.isChangePending = true;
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
      const staging = new ScheduledAgents(
        world.around,
        {
          label: 'staging',
          data: restored(world, chance, backup.content),
          settings: { ...settings, cluster: { name: chance.one(['staging', 'prod']), uid: backup.content.data.uid } },
        },
        1,
      );
      const text = `a staging copy named ${staging.settings.cluster.name} is installed with ${backup.name}`;
      return withCopy(world, chance, staging, { text, act: () => staging.install() });
    },
  },

  // With --rehearse, the copy's agents get no store. So this is a rehearsal by someone who forgot the flag.
  rehearsal: {
    group: 'copy',
    draw: (world, chance) => {
      const backup = drawBackup(world, chance, world.production.installedMs);
      if (backup === undefined) return undefined;
      const copy = newCluster(world, 'rehearsal', restored(world, chance, backup.content));
      const text = `a rebuild from ${backup.name} is rehearsed`;
      return withCopy(world, chance, copy, { text, act: () => rebuild(world, chance, copy, backup) });
    },
  },

  rebuild: {
    group: 'nodes',
    draw: (world, chance) => {
      const backup = drawBackup(world, chance, world.production.installedMs);
      if (backup === undefined) return undefined;
      const act = async () => {
        const next = newCluster(world, 'prod', restored(world, chance, backup.content));
        world.production.stop();
        await rebuild(world, chance, next, backup);
        world.production = next;
        world.image = undefined;
        world.ledger.lost = [];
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
      const act = () => {
        production.data = data;
        world.ledger.onDecision(production, { isByHand: true });
      };
      return { text: `${name} is restored with etcdutl`, act };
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
        ledger.lost = [];
        world.image = undefined;
        production.settings = { ...production.settings, cluster: { ...production.settings.cluster, uid: data.uid } };
        return production.enroll();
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

  reinstall: {
    group: 'nodes',
    draw: (world) => {
      const { production } = world;
      // The schedule would reach only one node.
      if (production.isPortClosed) return undefined;
      const act = () => {
        production.stop();
        for (const machine of production.machines) {
          rmSync(machine.stateDirectory, { recursive: true });
          machine.operation = undefined;
        }
        world.image = undefined;
        world.ledger.lost = [];
        world.judge.onNewProduction();
        return world.install(0);
      };
      return { text: 'the agents are uninstalled, and installed again with the same settings', act };
    },
  },

  revert: {
    group: 'nodes',
    draw: (world, chance) => {
      const { production, ledger, image } = world;
      if (image === undefined) return undefined;
      const act = () => {
        const later = ledger.historyOf(production).filter((backup) => !image.history.includes(backup));
        production.stop();
        production.machines = [...image.disks.values()];
        production.data = continued(world, `revert ${chance.id()}`, image.content);
        // Nobody can know of a change that left no trace in the store.
        production.settings = {
          ...(later.findLast(ledger.isStored) ?? image).settings,
          cluster: production.settings.cluster,
        };
        production.isChangePending = false;
        ledger.beginHistory(production, image.history);
        ledger.knownDecisions.set(production, image.decision);
        ledger.lost = later;
        world.image = undefined;
        world.judge.onNewProduction();
        return production.start();
      };
      return { text: 'all machines are reverted to their images', act };
    },
  },
};

function withCopy(world: World, chance: Chance, copy: ScheduledAgents, { text, act }: Step): Event {
  const keep = chance.oneIn(2) ? { last: 1 } : undefined;
  return {
    text: `${text}${keep ? '; the copy keeps only its last backup' : ''}`,
    act: async () => {
      world.copies = [copy];
      await act();
      if (keep !== undefined) await copy.change({ schedule: { ...copy.settings.schedule, keep } });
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
  const { settings, installedMs } = production;
  return Object.assign(new ScheduledAgents(around, { label, data, settings }, 0), { installedMs });
}

/** One of production's full backups, most often the newest. */
function drawBackup({ ledger, production }: World, chance: Chance, sinceMs = 0): Backup | undefined {
  const full = ledger
    .historyOf(production)
    .filter((backup) => ledger.isStored(backup) && backup.content.from === undefined && backup.takenMs > sinceMs);
  return full.length === 0 || chance.oneIn(2) ? full.at(-1) : chance.one(full);
}

/** The data of machines that start from a copy of their disks. */
function continued({ time }: World, id: string, parent: Content): EtcdData {
  const { data, revision } = parent;
  const first = { timeMs: time.nowMs, revision, raftIndex: data.raftIndexOf(revision) };
  return new EtcdData({ id, uid: data.uid, etcdClusterId: data.etcdClusterId, parent }, first);
}

/** The data after our own restore, which bumps the revision and makes a new etcd cluster. */
function restored({ time, production }: World, chance: Chance, parent: Content): EtcdData {
  const revision = Math.max(parent.revision, production.data.at(time.nowMs).revision) + 1_000_000;
  const facts = { id: `restore ${chance.id()}`, uid: parent.data.uid, etcdClusterId: chance.id(), parent };
  return new EtcdData(facts, { timeMs: time.nowMs, revision, raftIndex: 5 });
}

function restore(world: World, chance: Chance, { name, content }: Backup): Event {
  const act = () => {
    world.ledger.lost = [];
    world.production.data = restored(world, chance, content);
    world.ledger.onDecision(world.production);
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
  // With their port closed, the agents may not have heard of each other's backups. Those aren't inherited.
  const { ancestors = {} } = backup.manifest.lineage ?? {};
  const isInherited = ({ wasPortClosed, manifest: { lineage } }: Backup) =>
    !wasPortClosed || (lineage?.number ?? 0) <= (ancestors[lineage?.writer ?? ''] ?? 0);
  world.ledger.beginHistory(cluster, before.slice(0, before.indexOf(backup) + 1).filter(isInherited));
  world.ledger.onDecision(cluster);
  world.ledger.explain(cluster, world.ledger.backups);
  const history = JSON.stringify(historyAfterRebuild(backup.manifest.lineage, new Date()));
  const operation = { operation: chance.id(), at: new Date().toISOString(), revision: backup.content.revision };
  // The recovery bundle has the CA and the register.
  cluster.machines = world.production.machines.map((machine) => cluster.copyMachine(machine, 'access'));
  cluster.isChangePending = true;
  for (const machine of cluster.machines) {
    const path = join(machine.stateDirectory, historyFile);
    putFile(path, history);
    // The agents take no backups while the operation is open, so they start here when it is done.
    machine.operation = operation;
  }
  await cluster.start();
}
