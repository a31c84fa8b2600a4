/** Operations, their coordinators, and the data that they move aside. */
import * as v from 'valibot';
import {
  coordinatorCandidate,
  coordinatorClaim,
  type CoordinatorClaim,
  coordinatorClaimRequest,
  coordinatorEvent,
  coordinatorJob,
  type OperationGoal,
  promptAnswerRequest,
} from '../../cluster/operation/coordinator-messages.ts';
import { joinFilesReply } from '../../cluster/operation/kubeadm-join.ts';
import { caKeyPairsReply, keyPairReply, keyPairRequest } from '../../cluster/operation/member-host.ts';
import {
  closeRequest,
  operationOpenedReply,
  operationsReply,
  retainedDataReply,
  setRunDirectionRequest,
  stepEvent,
  storedOperation,
} from '../../cluster/operation/messages.ts';
import { preflightReply, preflightRequest } from '../../cluster/operation/needs.ts';
import { plan } from '../../cluster/operation/plan.ts';
import { defineEndpoint, emptyMessage } from './endpoint.ts';
import { countParam, encodePairs, listParam, parsedParam, type QueryParam, requiredParam, textParam } from './query.ts';

/** The sender's claim to coordinate. */
export const claimParam: QueryParam<CoordinatorClaim> = {
  write: ({ term, by }) => encodePairs({ term, by }),
  read: (search) =>
    search.has('term')
      ? v.parse(coordinatorClaim, { term: Number(search.get('term')), by: search.get('by') })
      : undefined,
};

export const operationApi = {
  /** Checks that the node has what a plan needs. Changes nothing. */
  preflight: defineEndpoint({
    method: 'POST',
    path: '/v1/needs',
    role: 'admin',
    isStateless: true,
    body: preflightRequest,
    reply: preflightReply,
  }),
  list: defineEndpoint({
    method: 'GET',
    path: '/v1/operations',
    role: 'admin',
    /** `after` is the previous page's `next`, or empty for the first page. Without it, the reply has all operations. */
    query: { after: textParam('after') },
    reply: operationsReply,
  }),
  /** Opens an operation, which blocks others until it is closed. */
  open: defineEndpoint({
    method: 'POST',
    path: '/v1/operations',
    role: 'admin',
    body: plan,
    reply: operationOpenedReply,
  }),
  /** The prefix of all requests about one operation. One handler loads and checks the operation for them. */
  byId: { method: 'any', path: '/v1/operations/', role: 'admin' } as const,
  get: defineEndpoint({ method: 'GET', path: '/v1/operations/:id', role: 'admin', reply: storedOperation }),
  /** Runs the step unless it is done. A second request attaches to the running step. */
  applyStep: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/do/:step',
    role: 'admin',
    query: { claim: claimParam },
    body: emptyMessage,
    reply: 'stream',
    lines: stepEvent,
  }),
  undoStep: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/undo/:step',
    role: 'admin',
    query: { claim: claimParam },
    body: emptyMessage,
    reply: 'stream',
    lines: stepEvent,
  }),
  /** Uploads the file for a `receive` step, in blocks. */
  uploadFile: defineEndpoint({
    method: 'PUT',
    path: '/v1/operations/:id/file/:file',
    role: 'admin',
    body: 'stream',
    reply: emptyMessage,
  }),
  /** Sends a file that this node has received, unchanged, so that another node can copy it. */
  downloadFile: defineEndpoint({
    method: 'GET',
    path: '/v1/operations/:id/file/:file',
    role: 'admin',
    reply: 'stream',
  }),
  /** The blocks of an upload, as they arrive. */
  followUpload: defineEndpoint({
    method: 'GET',
    path: '/v1/operations/:id/arriving/:file',
    role: 'admin',
    reply: 'stream',
  }),
  /** Waits for this node's `build` step, then sends a file with the changes that the step made to the snapshot. */
  snapshotPatch: defineEndpoint({
    method: 'GET',
    path: '/v1/operations/:id/patch/:file',
    role: 'admin',
    reply: 'stream',
  }),
  /** Fails with `cluster-changed` unless the phase's assumptions still hold on this node. */
  verifyPhase: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/verify/:phase',
    role: 'admin',
    body: emptyMessage,
    reply: emptyMessage,
  }),
  /** Switches to rolling back, or forward again if nothing was undone yet. */
  setDirection: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/turn',
    role: 'admin',
    body: setRunDirectionRequest,
    reply: storedOperation,
  }),
  /** Replaces the plan, so that the operation can continue without a dead node. */
  replacePlan: defineEndpoint({
    method: 'PUT',
    path: '/v1/operations/:id/plan',
    role: 'admin',
    body: plan,
    reply: storedOperation,
  }),
  close: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/close',
    role: 'admin',
    query: { claim: claimParam },
    body: closeRequest,
    reply: storedOperation,
  }),
  /** For agents only. The CAs that a `fetch-authority` step copies from this node. */
  copyAuthorities: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/authority',
    role: 'admin',
    reply: caKeyPairsReply,
  }),
  /** For agents only. The files that a `kubeadm-join` step copies from this node. */
  copyJoinFiles: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/join-files',
    role: 'admin',
    reply: joinFilesReply,
  }),
  /** For agents only. Issues the certificate and key that the plan assigns to the caller's node. */
  issueKeyPair: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/pair',
    role: 'admin',
    body: keyPairRequest,
    reply: keyPairReply,
  }),
};

/** Identifies the coordinator job that a request refers to. */
const jobQuery = {
  goal: requiredParam(parsedParam<OperationGoal, string | null>('goal', (text) => text)),
  minTerm: requiredParam(parsedParam<number>('since', Number)),
};

export const coordinatorApi = {
  /** Whether this node could coordinate. The agent tries to reach each of the `peers`. */
  candidate: defineEndpoint({
    method: 'GET',
    path: '/v1/coordinator',
    role: 'admin',
    query: { operationId: textParam('operation'), peers: listParam('peer') },
    reply: coordinatorCandidate,
  }),
  claim: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/coordinator/claim',
    role: 'admin',
    body: coordinatorClaimRequest,
    reply: storedOperation,
  }),
  /** Makes this node coordinate the job. Repeating the request changes nothing. */
  startJob: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/coordinator/job',
    role: 'admin',
    body: coordinatorJob,
    reply: emptyMessage,
  }),
  /** All events since the start of the job. */
  events: defineEndpoint({
    method: 'GET',
    path: '/v1/operations/:id/coordinator/events',
    role: 'admin',
    query: jobQuery,
    reply: 'stream',
    lines: coordinatorEvent,
  }),
  answer: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/coordinator/answer',
    role: 'admin',
    query: jobQuery,
    body: promptAnswerRequest,
    reply: emptyMessage,
  }),
  /** Interrupts the job, as Ctrl-C would. */
  stop: defineEndpoint({
    method: 'POST',
    path: '/v1/operations/:id/coordinator/stop',
    role: 'admin',
    query: jobQuery,
    body: emptyMessage,
    reply: v.object({ stops: v.optional(v.boolean()) }),
  }),
};

const deletionQuery = {
  operationIds: listParam('operation'),
  // The remaining parameters describe the live cluster.
  revision: countParam('served', { maxDigits: 15 }),
  members: countParam('members', { maxDigits: 15 }),
  clusters: listParam('cluster'),
};

export const retainedDataApi = {
  list: defineEndpoint({ method: 'GET', path: '/v1/kept', role: 'admin', reply: retainedDataReply }),
  /** Returns the files that were deleted. */
  delete: defineEndpoint({
    method: 'DELETE',
    path: '/v1/kept',
    role: 'admin',
    query: deletionQuery,
    body: emptyMessage,
    reply: retainedDataReply,
  }),
};
