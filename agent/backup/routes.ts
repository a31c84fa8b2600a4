import type { BackupEvent } from '../../core/backups/messages.ts';
import { defaultTimeLimitSeconds } from '../../core/backups/schedule.ts';
import { backupApi, scheduleApi } from '../../core/api/routes/backups.ts';
import { catchFailure, Failure } from '../../core/base/errors/failure.ts';
import { digestMember } from '../../core/cluster/etcd/check-member.ts';
import { isAnswered } from '../../core/data/snapshot/answers.ts';
import { route, type Routes } from '../../core/api/server/route.ts';
import { getScheduleByName, type BackupService } from './backup-service.ts';
import { cleanUpAfterBackup } from './clean-up.ts';
import { requesterOf, storeAndScheduleRoutes } from './definitions.ts';
import { sealEtcdMachine } from './etcd-machines.ts';
import { eventStreamReply } from './event-stream.ts';
import { deleteBackupLeftovers } from './retain.ts';
import { runBackup } from './run-backup.ts';
import { backupDeadline } from './schedule/time-limit.ts';
import { backupStateOf } from './state.ts';
import { storeRoutes } from './store-routes.ts';

type BackupEventListener = (event: BackupEvent) => void;
/**
 * Timeout for the store check before a manual run. It allows for listing the store, and for requests to other agents to
 * time out.
 */
const storeCheckTimeoutMs = 5_000;
const neverAborted = new AbortController().signal;

/** Routes for taking backups, and for their definitions and stores. */
export function backupRoutes(backups: BackupService): Routes {
  const { node } = backups;
  return [
    ...storeAndScheduleRoutes(backups),
    ...storeRoutes(backups),
    ...comparisonRoutes(backups),

    route(backupApi.state, async ({ query: { checkTimeoutMs, runCount } }) => {
      if (checkTimeoutMs !== undefined) await backups.checks.refresh(backups.schedules, checkTimeoutMs);
      return await backupStateOf(backups, runCount);
    }),

    route(backupApi.revisions, ({ query: { ageMs = 0 } }) => ({
      samples: backups.revisions.recent(ageMs),
      nowMs: Date.now(),
    })),

    route(backupApi.history, async () => {
      await backups.load();
      return { history: backups.dependencies.installation.credentials() && backups.history.current };
    }),

    route(backupApi.mergeHistory, async (request) => {
      const history = await request.json();
      await backups.load();
      await backups.history.merge(history);
      return backups.history.current;
    }),

    route(backupApi.accept, async (request) => {
      const { ids, schedule } = await request.json();
      const schedules = schedule === undefined ? backups.schedules : [getScheduleByName(backups.schedules, schedule)];
      for (const schedule of schedules) await backups.checks.check(schedule, request.signal, ids);
      return { accepted: ids.filter((id) => isAnswered(backups.history.current, id)) };
    }),

    route(backupApi.etcdMachine, async (request) => {
      const { encryptTo } = await request.json();
      const { etcd, operations } = backups.dependencies;
      const found = await catchFailure(etcd.find());
      if (found instanceof Failure && found.reason === 'etcd-external') return {};
      return { bundle: await sealEtcdMachine(operations, { node, encryptTo }, request.signal) };
    }),

    route(backupApi.take, async (request) => {
      const body = await request.json();
      const { store, compress, encryptTo, withPki, clusterName, clusterUid, outside } = body;
      return eventStreamReply(request.signal, async (emit: BackupEventListener, signal) => {
        const cluster = backups.cluster({ name: clusterName, uid: clusterUid });
        const requestedBy = requesterOf(request, node, body.by);
        const record = await runBackup(
          backups,
          { store, compress, encryptTo, withPki, cluster, outside, by: requestedBy },
          signal,
          emit,
        );
        if (record.result === 'done') await deleteLeftoversAfterBackup(backups, body, cluster.name, signal);
      });
    }),

    route(scheduleApi.run, async (request) => {
      const body = await request.json();
      const schedule = getScheduleByName(backups.schedules, body.schedule);
      return eventStreamReply(request.signal, async (emit: BackupEventListener, signal) => {
        const { compress, encryptTo, withPki, name } = schedule;
        // Use millisecond precision, so that two runs in the same second don't count as duplicates.
        const tick = new Date().toISOString();
        // Mark the backup as extra. Otherwise the `backup` role could push every old backup out of retention by
        // requesting new ones.
        const isExtra = request.caller.by === 'network' && request.caller.role === 'backup';
        const spec = {
          store: { name: schedule.store },
          compress,
          encryptTo,
          withPki,
          cluster: backups.cluster(),
          by: requesterOf(request, node, body.by),
          schedule: { name, tick, ...(isExtra ? { extra: isExtra } : {}) },
        };
        // Check the store first, to find out whether this node has missed a change of the encryption keys.
        if (backups.dependencies.installation.nodes().length > 1) {
          await backups.checks.refresh([schedule], storeCheckTimeoutMs);
        }
        const record = await runBackup(backups, spec, signal, emit);
        // Use a separate time limit, as scheduled backups do: the client may disconnect once it has its backup.
        const { limitSeconds = defaultTimeLimitSeconds } = schedule;
        using cleanupDeadline = backupDeadline(name, 'backup', limitSeconds * 1000);
        const keepsAll = isExtra || body.keepsAll === true;
        const names = await cleanUpAfterBackup(
          backups,
          schedule,
          { backupRun: record, keepsAll, stopSignal: neverAborted },
          cleanupDeadline.signal,
        );
        if (names.length > 0) emit({ event: 'deleted', names });
      });
    }),
  ];
}

async function deleteLeftoversAfterBackup(
  backups: BackupService,
  { store }: { readonly store: Parameters<BackupService['stores']['open']>[0] },
  clusterName: string,
  signal: AbortSignal,
): Promise<void> {
  try {
    await using openedStore = await backups.stores.open(store, signal);
    const scope = { clusterName, schedule: undefined, unfinishedFiles: undefined };
    await deleteBackupLeftovers({ store: openedStore.store, ...scope, limitMs: 0, signal });
  } catch (error) {
    // The backup succeeded; the next run can remove the leftovers.
    backups.dependencies.log(`cannot sweep: ${error instanceof Error ? error.message : String(error)}`);
  }
}

function comparisonRoutes(backups: BackupService): Routes {
  const { node } = backups;
  return [
    route(backupApi.compare, async (request) => ({
      compared: await backups.comparer.compare(await request.json(), request.signal),
    })),

    route(backupApi.digest, async (request) => {
      const { revision } = await request.json();
      return await digestMember(await backups.dependencies.etcd.endpoint(), { node, revision }, request.signal);
    }),
  ];
}
