/** Endpoints for the CA, the registry and certificates. See core/cluster/access/DESIGN.md. */
import * as v from 'valibot';
import { autoRenewalRequest } from '../../cluster/access/auto-renewal.ts';
import {
  accessState,
  broadcastReply,
  caTransferMessage,
  certificateReply,
  certificateRequest,
  nodeAddressChangesSchema,
  revocationReply,
  revocationRequest,
  temporaryCertificateReply,
  temporaryCertificateRequest,
} from '../../cluster/access/messages.ts';
import { agentRegistry } from '../../cluster/access/register.ts';
import { defineEndpoint, emptyMessage } from './endpoint.ts';
import { requiredParam, textParam } from './query.ts';

export const accessApi = {
  /** The agent's enrollment state and its registry. */
  state: defineEndpoint({ method: 'GET', path: '/v1/access', role: 'read-only', reply: accessState }),
  /** Returns the CA with its private key. Allowed only over the local socket. */
  getAuthority: defineEndpoint({
    method: 'GET',
    path: '/v1/access/authority',
    role: 'admin',
    reply: caTransferMessage,
  }),
  /** Gives the agent the CA and the initial registry. Allowed only over the local socket. */
  setAuthority: defineEndpoint({
    method: 'PUT',
    path: '/v1/access/authority',
    role: 'admin',
    body: caTransferMessage,
    reply: accessState,
  }),
  /**
   * Merges a registry into this agent's, and returns the result. Allowed only for other agents and over the local
   * socket.
   */
  mergeRegister: defineEndpoint({
    method: 'PUT',
    path: '/v1/access/register',
    role: 'admin',
    worksAcrossVersions: 'syncing',
    body: agentRegistry,
    reply: agentRegistry,
  }),
  /** Hands the agent the fences that it has missed. Unlike `mergeRegister`, this works with an access file. */
  addFences: defineEndpoint({
    method: 'POST',
    path: '/v1/access/fences',
    role: 'admin',
    body: v.pick(agentRegistry, ['fences', 'formerMembers']),
    reply: emptyMessage,
  }),
  issueCertificate: defineEndpoint({
    method: 'POST',
    path: '/v1/access/certificates',
    role: 'admin',
    worksAcrossVersions: 'installing',
    body: certificateRequest,
    reply: certificateReply,
  }),
  /**
   * Issues a certificate with which the node's root user can run a single command. Allowed only over the local socket.
   */
  issueTemporaryCertificate: defineEndpoint({
    method: 'POST',
    path: '/v1/access/pass',
    role: 'admin',
    worksAcrossVersions: 'reading',
    body: temporaryCertificateRequest,
    reply: temporaryCertificateReply,
  }),
  revoke: defineEndpoint({
    method: 'POST',
    path: '/v1/access/revocations',
    role: 'admin',
    body: revocationRequest,
    reply: revocationReply,
  }),
  /** Adds the new addresses of nodes to the registry. Returns the CA's certificate if the agent is enrolled. */
  addAddresses: defineEndpoint({
    method: 'POST',
    path: '/v1/access/moved',
    role: 'admin',
    body: nodeAddressChangesSchema,
    reply: v.object({ authority: v.optional(v.string()) }),
  }),
  /** Turns automatic renewal on or off, on this agent and on all that it can reach. */
  setAutoRenewal: defineEndpoint({
    method: 'PUT',
    path: '/v1/access/auto-renewal',
    role: 'admin',
    body: autoRenewalRequest,
    reply: broadcastReply,
  }),
};

const relayConnectRequest = v.object({ id: v.string(), node: v.string() });
export type RelayConnectRequest = v.InferOutput<typeof relayConnectRequest>;

/**
 * Lets the plugin relay connections between agents that a firewall separates. The agents use TLS end to end, so the
 * plugin sees only encrypted bytes.
 */
export const relayApi = {
  /**
   * The plugin offers to relay connections for as long as this reply stays open. The agent sends a line for each
   * connection that it needs.
   */
  offer: defineEndpoint({
    method: 'POST',
    path: '/v1/relay',
    role: 'admin',
    body: emptyMessage,
    reply: 'stream',
    lines: relayConnectRequest,
  }),
  /**
   * Attaches to the calling agent's end of a relayed connection. The request and reply bodies carry the connection's
   * bytes.
   */
  caller: defineEndpoint({
    method: 'POST',
    path: '/v1/relay/caller',
    role: 'admin',
    query: { callId: requiredParam(textParam('call')) },
    body: 'stream',
    reply: 'stream',
  }),
  /** Attaches to the receiving end of a relayed connection. It can only connect to this agent's own port. */
  callee: defineEndpoint({ method: 'POST', path: '/v1/relay/callee', role: 'admin', body: 'stream', reply: 'stream' }),
};
