/** Read-only endpoints that report on a node. core/api lists the reports that `doctor` collects. */
import * as v from 'valibot';
import { keySpaceHash, nodeDetails, unreadableObjects } from '../../base/protocol/inspection.ts';
import { failureRecord } from '../../base/protocol/messages.ts';
import { nodeData } from '../../base/protocol/node-data.ts';
import { backupApi } from './backups.ts';
import { defineEndpoint } from './endpoint.ts';
import { flagParam, listParam, parsedParam, requiredParam, textParam } from './query.ts';

/** If set, the agent also tests writing, by sending a no-op request through raft. */
const tryWriteParam = flagParam('try-write');

/** Query options that are passed on to each fact's endpoint. */
export const factOptionsQuery = { checkTimeoutMs: backupApi.state.query.checkTimeoutMs, tryWrite: tryWriteParam };

const factLine = v.object({ fact: v.string(), value: v.optional(v.unknown()), why: v.optional(failureRecord) });
export type FactLine = v.InferOutput<typeof factLine>;

export const inspectionApi = {
  /** A line for each fact, as soon as it is ready. The caller's role is checked again for each fact. */
  facts: defineEndpoint({
    method: 'GET',
    path: '/v1/facts',
    role: 'read-only',
    query: { names: requiredParam(listParam('fact')), ...factOptionsQuery },
    reply: 'stream',
    lines: factLine,
  }),
  details: defineEndpoint({ method: 'GET', path: '/v1/examination', role: 'read-only', reply: nodeDetails }),
  nodeData: defineEndpoint({
    method: 'GET',
    path: '/v1/node-data',
    role: 'read-only',
    query: { tryWrite: tryWriteParam },
    reply: nodeData,
  }),
  /** Describes the data directory in the earlier version of etcd's manifest. */
  earlierData: defineEndpoint({
    method: 'GET',
    path: '/v1/control-plane/earlier-data',
    role: 'admin',
    reply: nodeData,
  }),
  hash: defineEndpoint({
    method: 'GET',
    path: '/v1/hash',
    role: 'read-only',
    query: { revision: requiredParam(parsedParam<number>('revision', Number)) },
    reply: keySpaceHash,
  }),
  /** `after` continues a scan from the `lastKey` of the previous reply. */
  unreadableObjects: defineEndpoint({
    method: 'GET',
    path: '/v1/unreadable-objects',
    role: 'admin',
    query: { after: textParam('after') },
    reply: unreadableObjects,
  }),
};
