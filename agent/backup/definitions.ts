import { access, constants } from 'node:fs/promises';
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { declaredFailure } from '../../core/cluster/access/declaration.ts';
import type { BroadcastReply } from '../../core/cluster/access/messages.ts';
import { activeStoresOrSchedules, type StoreOrScheduleRecord } from '../../core/cluster/access/register.ts';
import { CronSchedule } from '../../core/backups/cron.ts';
import { isEncrypted } from '../../core/backups/encoding.ts';
import { redactedSchedule } from '../../core/backups/notify-url.ts';
import { readSchedules, scheduleRecord, type ScheduleRecord, type ScheduleSpec } from '../../core/backups/schedule.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { scheduleApi } from '../../core/api/routes/backups.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { advise, messageOf, refusalFailure, wrongUsageFailure, type Failure } from '../../core/base/errors/failure.ts';
import { decode } from '../../core/base/protocol/decode.ts';
import { redactStoreDefinition, storeDefinition, type StoreDefinition } from '../../core/backups/store/definition.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import type { RequestOrigin } from '../../core/api/server/request.ts';
import { mayReadSecrets } from '../../core/api/server/permissions.ts';
import { route, type Routes } from '../../core/api/server/route.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { getScheduleByName, type BackupService } from './backup-service.ts';
import { unknownStoreFailure } from './node-stores.ts';
import { unencryptedPkiFailure } from './run-backup.ts';

type DefinitionContext = Pick<BackupService, 'node' | 'stores'> & {
  readonly dependencies: Pick<BackupService['dependencies'], 'installation'> & {
    readonly etcd: Pick<LocalEtcdAccessor, 'endpoint'>;
  };
};

/** Routes for the definitions of stores and schedules, which are the same on all nodes. */
export function storeAndScheduleRoutes(backups: DefinitionContext): Routes {
  return [...storeDefinitionRoutes(backups), ...scheduleDefinitionRoutes(backups)];
}

function storeDefinitionRoutes(backups: DefinitionContext): Routes {
  const { node, stores, dependencies } = backups;
  const { installation } = dependencies;
  const currentSchedules = () => readSchedules(installation.register()).schedules;
  return [
    route(storeApi.list, () => ({ node, stores: stores.definitions().map(redactStoreDefinition) })),

    route(storeApi.definitions, () => ({ stores: activeStoresOrSchedules(installation.register().stores) })),

    route(storeApi.set, async (request) => {
      const { store, by, withoutEncryption } = await request.json();
      const authorship = { by: requesterOf(request, node, by), at: new Date().toISOString() };
      // Validate the definition before sending it to other agents. `version` is a placeholder, because the registry
      // assigns the real one.
      const definition = decode(
        storeDefinition,
        { ...store, ...authorship, version: 1, removed: undefined },
        { what: 'the store' },
      );
      const { kind, url } = parseStoreUrl(definition.url);
      if (kind === 'file') throw localStoreFailure(url);
      await stores.refuseUnworkable({ ...definition, url });
      const { record, told, unreached } = await installation.put(
        'stores',
        definition.name,
        (previous) => {
          refuseIfDeclared('stores', previous);
          if (withoutEncryption !== true) refuseLostEncryption(previous, definition);
          return { ...definition, url };
        },
        request.signal,
      );
      const savedStore = decode(storeDefinition, record, { what: 'the store', node });
      return { store: redactStoreDefinition(savedStore), told, unreached };
    }),

    route(storeApi.remove, async (request) => {
      const { name, by } = await request.json();
      const storeNames = stores.definitions().map((store) => store.name);
      if (!activeStoresOrSchedules(installation.register().stores).some((candidate) => candidate.name === name)) {
        throw unknownStoreFailure(name, storeNames);
      }
      refuseIfDeclared(
        'stores',
        installation.register().stores?.find((store) => store.name === name),
      );
      const dependentSchedules = currentSchedules().filter(({ store }) => store === name);
      if (dependentSchedules.length > 0) {
        throw storeInUseFailure(
          name,
          dependentSchedules.map((schedule) => schedule.name),
        );
      }
      return await removeDefinition(backups, { kind: 'stores', name, by }, request);
    }),
  ];
}

function scheduleDefinitionRoutes(backups: DefinitionContext): Routes {
  const { node, stores, dependencies } = backups;
  const { installation } = dependencies;
  const currentSchedules = () => readSchedules(installation.register()).schedules;
  return [
    route(scheduleApi.list, ({ caller }) => {
      const visibleSchedules = mayReadSecrets(caller) ? currentSchedules() : currentSchedules().map(redactedSchedule);
      return { node, schedules: [...visibleSchedules] };
    }),

    route(scheduleApi.set, async (request) => {
      const { schedule, by } = await request.json();
      // These constructors throw if the schedule is invalid.
      new CronSchedule(schedule);
      if (schedule.drill !== undefined) new CronSchedule(schedule.drill);
      const definitions = stores.definitions();
      const store = definitions.find(({ name }) => name === schedule.store);
      if (store === undefined) {
        throw unknownStoreFailure(
          schedule.store,
          definitions.map(({ name }) => name),
        );
      }
      if (schedule.withPki === true && !isEncrypted(schedule, store)) throw unencryptedPkiFailure(node);
      const authorship = { by: requesterOf(request, node, by), at: new Date().toISOString() };
      let unchanged = false;
      const { record, told, unreached } = await installation.put(
        'schedules',
        schedule.name,
        (previous) => {
          refuseIfDeclared('schedules', previous);
          const nextRecord = nextScheduleRecord(previous, schedule, authorship);
          unchanged = nextRecord === previous;
          return nextRecord;
        },
        request.signal,
      );
      const savedSchedule = decode(scheduleRecord, record, { what: 'the schedule', node });
      const noIncrementsReason =
        schedule.incrementMinutes === undefined ? undefined : await whyDatabaseUnreadable(dependencies.etcd, node);
      return {
        schedule: savedSchedule,
        ...omitUndefined({ noIncrements: noIncrementsReason }),
        unchanged,
        told,
        unreached,
      };
    }),

    route(scheduleApi.remove, async (request) => {
      const { name, by } = await request.json();
      // Also allow removing a schedule that this version can't decode.
      if (!activeStoresOrSchedules(installation.register().schedules).some((candidate) => candidate.name === name)) {
        getScheduleByName(currentSchedules(), name);
      }
      return await removeDefinition(backups, { kind: 'schedules', name, by }, request);
    }),
  ];
}

async function removeDefinition(
  { node, dependencies: { installation } }: DefinitionContext,
  { kind, name, by }: { readonly kind: 'stores' | 'schedules'; readonly name: string; readonly by: string | undefined },
  request: RequestOrigin,
): Promise<BroadcastReply> {
  const record = { name, removed: true, by: requesterOf(request, node, by), at: new Date().toISOString() };
  const markRemoved = (previous: StoreOrScheduleRecord | undefined) => {
    refuseIfDeclared(kind, previous);
    return record;
  };
  const { told, unreached } = await installation.put(kind, name, markRemoved, request.signal);
  return { told, unreached };
}

/** Checks that the agent can read the member's database file, which increments require. */
async function whyDatabaseUnreadable(
  etcd: Pick<LocalEtcdAccessor, 'endpoint'>,
  node: string,
): Promise<string | undefined> {
  try {
    const path = await (await etcd.endpoint()).findDatabase?.();
    if (path !== undefined) await access(path, constants.R_OK);
    return path === undefined ? `the agent of ${node} does not know where its etcd keeps its database` : undefined;
  } catch (error) {
    return `the agent of ${node} cannot read its etcd's database: ${messageOf(error)}`;
  }
}

/** The name to record for a caller: the certificate's owner or, on the local socket, the name that the caller gives. */
export function requesterOf({ caller }: RequestOrigin, node: string, claimedName: string | undefined): string {
  return caller.by === 'network' && caller.role === 'plugin' ? caller.name : (claimedName ?? `root on ${node}`);
}

/**
 * Computes a schedule's next definition. Setting an identical schedule changes nothing, because a playbook may do so
 * every half hour and must not abort a running backup. If the schedule's times don't change, a backup that was due
 * stays due, and counts as missed if no node takes it.
 * @returns `previous` itself if nothing changes.
 */
export function nextScheduleRecord(
  previous: StoreOrScheduleRecord | undefined,
  requestedSpec: ScheduleSpec,
  authorship: Pick<ScheduleRecord, 'by' | 'at'>,
): StoreOrScheduleRecord | (ScheduleSpec & typeof authorship) {
  const parsed = v.safeParse(scheduleRecord, previous);
  if (previous === undefined || previous.removed === true || !parsed.success) {
    return { ...requestedSpec, ...authorship };
  }
  const { version, by, at, since, cron, timeZone, paused, encryptTo } = parsed.output;
  // Keep the recipients unless the request has an explicit empty list. Otherwise a request that was
  // made before the schedule got its key would leave the next backup unencrypted.
  const spec = { ...omitUndefined({ encryptTo }), ...requestedSpec };
  const unchangedRecord = { ...spec, version, by, at, ...(since === undefined ? {} : { since }) };
  // Compare with the raw record: a newer version may have written fields that this one doesn't know.
  if (isDeepStrictEqual(previous, unchangedRecord)) return previous;
  // Keep the original `since` time only if the timing is unchanged and the schedule wasn't paused. No backups were due
  // during a pause.
  const hasSameTiming = paused !== true && cron === spec.cron && timeZone === spec.timeZone;
  return { ...spec, ...authorship, ...(hasSameTiming ? { since: since ?? at } : {}) };
}

/**
 * Refuses to change a store or schedule that comes from the deployment's declared values.
 * @throws {Failure} `declared`, exit code 5.
 */
function refuseIfDeclared(kind: 'stores' | 'schedules', record: StoreOrScheduleRecord | undefined): void {
  if (record?.['declared'] === undefined) return;
  const what = `${kind === 'stores' ? 'store' : 'schedule'} ${record.name} cannot be changed with a command`;
  throw declaredFailure(what, `backups.${kind}.${record.name}`);
}

/**
 * Refuses to remove a store's encryption recipients. Schedules without recipients of their own use the store's, so
 * their backups would become unencrypted.
 * @throws {Failure} `store-would-lose-encryption`, exit code 5.
 */
function refuseLostEncryption(
  previous: StoreOrScheduleRecord | undefined,
  { name, encryptTo = [] }: Pick<StoreDefinition, 'name' | 'encryptTo'>,
): void {
  // Read the field from the raw record, because we may not be able to decode a record that a newer agent wrote.
  const recipients = previous?.['encryptTo'];
  if (previous?.removed === true || !Array.isArray(recipients) || recipients.length === 0 || encryptTo.length > 0) {
    return;
  }
  throw refusalFailure({
    reason: 'store-would-lose-encryption',
    what: `store ${name} encrypts its snapshots, and this change would turn encryption off`,
    why: 'the new definition has no recipients (age public keys), so schedules would store every Secret in plain text',
    next: 'add the recipients with --encrypt-to age1..., or turn encryption off with --no-encryption',
  });
}

function storeInUseFailure(name: string, schedules: readonly string[]): Failure {
  return refusalFailure({
    reason: 'store-in-use',
    what: `store "${name}" cannot be removed`,
    why: `schedule ${schedules.join(', ')} uses it`,
    next: advise`$ kubectl etcd schedule remove ${schedules[0] ?? ''}`,
  });
}

function localStoreFailure(url: string): Failure {
  return wrongUsageFailure({
    reason: 'store-elsewhere',
    what: `${url} is on your machine, and agents cannot write there`,
    next: `for a directory on the nodes, use node://${url.slice('file://'.length)}`,
  });
}
