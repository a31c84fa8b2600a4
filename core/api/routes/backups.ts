/** Backups and their schedules. */
import * as v from 'valibot';
import { broadcastReply } from '../../cluster/access/messages.ts';
import {
  acceptReply,
  acceptRequest,
  backupEvent,
  etcdMachineReply,
  etcdMachineRequest,
  historyReply,
  removeByNameRequest,
  runScheduleRequest,
  scheduleReply,
  scheduleRequest,
  schedulesReply,
  takeBackupRequest,
  testNotifyReply,
  testNotifyRequest,
} from '../../backups/messages.ts';
import { backupState } from '../../backups/node-state.ts';
import { memberDigest } from '../../base/protocol/inspection.ts';
import { revisionSample } from '../../data/snapshot/increment/marks.ts';
import { backupHistory } from '../../data/snapshot/lineage.ts';
import { memberAgreement } from '../../data/snapshot/manifest.ts';
import { defineEndpoint } from './endpoint.ts';
import { countParam } from './query.ts';

const stateQuery = {
  /** How many recent runs to return. Frequent callers ask for none, to keep the reply small. */
  runCount: countParam('runs', { maxDigits: 4 }),
  /** How long the agent may spend checking the stores before it replies. */
  checkTimeoutMs: countParam('check', { maxDigits: 4 }),
};

export const backupApi = {
  /** This node's past, running and upcoming runs. */
  state: defineEndpoint({
    method: 'GET',
    path: '/v1/backup',
    role: 'read-only',
    query: stateQuery,
    reply: backupState,
  }),
  history: defineEndpoint({ method: 'GET', path: '/v1/backup/history', role: 'read-only', reply: historyReply }),
  /** Merges another agent's history into this agent's, and returns the result. */
  mergeHistory: defineEndpoint({
    method: 'PUT',
    path: '/v1/backup/history',
    role: 'admin',
    worksAcrossVersions: 'syncing',
    body: backupHistory,
    reply: backupHistory,
  }),
  /** Records the user's `--accept` IDs, if they match this node's open questions about backups in its stores. */
  accept: defineEndpoint({
    method: 'POST',
    path: '/v1/backup/accept',
    role: 'admin',
    body: acceptRequest,
    reply: acceptReply,
  }),
  /** Compares this node's member with the others. Fails with `member-damaged` if a majority outvotes it. */
  compare: defineEndpoint({
    method: 'POST',
    path: '/v1/backup/compare',
    role: 'backup',
    worksAcrossVersions: 'saving',
    body: v.object({ isForced: v.optional(v.boolean(), false) }),
    reply: v.object({ compared: v.optional(memberAgreement) }),
  }),
  /** The digest of this node's member, for another agent's comparison. */
  digest: defineEndpoint({
    method: 'POST',
    path: '/v1/backup/digest',
    role: 'admin',
    body: v.object({ revision: memberDigest.entries.revision }),
    reply: memberDigest,
  }),
  /** When this node's member reached its recent revisions, for another agent's increment. */
  revisions: defineEndpoint({
    method: 'GET',
    path: '/v1/backup/revisions',
    role: 'admin',
    query: { ageMs: countParam('age', { maxDigits: 9 }) },
    reply: v.object({ nowMs: v.number(), samples: v.array(revisionSample) }),
  }),
  /** This etcd machine's files, for the recovery bundle of a control-plane node. */
  etcdMachine: defineEndpoint({
    method: 'POST',
    path: '/v1/backup/etcd-machine',
    role: 'admin',
    worksAcrossVersions: 'saving',
    body: etcdMachineRequest,
    reply: etcdMachineReply,
  }),
  /** Takes a backup on this node. Disconnecting cancels it and leaves no files. */
  take: defineEndpoint({
    method: 'POST',
    path: '/v1/backup/take',
    role: 'admin',
    worksAcrossVersions: 'saving',
    body: takeBackupRequest,
    reply: 'stream',
    lines: backupEvent,
  }),
};

export const scheduleApi = {
  list: defineEndpoint({ method: 'GET', path: '/v1/schedules', role: 'read-only', reply: schedulesReply }),
  /** Creates or updates a schedule. */
  set: defineEndpoint({
    method: 'PUT',
    path: '/v1/schedules',
    role: 'admin',
    body: scheduleRequest,
    reply: scheduleReply,
  }),
  remove: defineEndpoint({
    method: 'POST',
    path: '/v1/schedules/remove',
    role: 'admin',
    body: removeByNameRequest,
    reply: broadcastReply,
  }),
  /** Like `backupApi.take`, with a schedule's settings. */
  run: defineEndpoint({
    method: 'POST',
    path: '/v1/backup/run',
    role: 'backup',
    worksAcrossVersions: 'saving',
    body: runScheduleRequest,
    reply: 'stream',
    lines: backupEvent,
  }),
  /** Sends a test message from this node to a schedule's `--notify` targets. */
  testNotify: defineEndpoint({
    method: 'POST',
    path: '/v1/schedules/test-notify',
    role: 'admin',
    worksAcrossVersions: 'reading',
    body: testNotifyRequest,
    reply: testNotifyReply,
  }),
};
