/** Changes to a member's role, and what is needed to add or move a member. */
import { addressesReply, addressesRequest } from '../../cluster/operation/address-moves.ts';
import { joinTemplate } from '../../cluster/operation/kubeadm-join.ts';
import {
  memberHostReply,
  memberHostRequest,
  memberTemplate,
  memberTemplateRequest,
} from '../../cluster/operation/member-host.ts';
import { memberChangeReply, memberRequest, relayReply, relayRequest } from '../../cluster/operation/member-requests.ts';
import { defineEndpoint } from './endpoint.ts';

export const memberApi = {
  makeLeader: defineEndpoint({
    method: 'POST',
    path: '/v1/member/leader',
    role: 'admin',
    isStateless: true,
    body: memberRequest,
    reply: memberChangeReply,
  }),
  /** Promotes a learner to a voter. */
  promote: defineEndpoint({
    method: 'POST',
    path: '/v1/member/promote',
    role: 'admin',
    isStateless: true,
    body: memberRequest,
    reply: memberChangeReply,
  }),
  /** Passes one call to this node's member, for an agent that can't use the member's advertised URL. */
  relay: defineEndpoint({
    method: 'POST',
    path: '/v1/member/relay',
    role: 'admin',
    isStateless: true,
    body: relayRequest,
    reply: relayReply,
  }),
  /** Reports which prerequisites for running a member this node already has. */
  host: defineEndpoint({
    method: 'POST',
    path: '/v1/member/site',
    role: 'admin',
    isStateless: true,
    body: memberHostRequest,
    reply: memberHostReply,
  }),
  /** This node's etcd configuration, adapted for another node. */
  template: defineEndpoint({
    method: 'POST',
    path: '/v1/member/template',
    role: 'admin',
    isStateless: true,
    body: memberTemplateRequest,
    reply: memberTemplate,
  }),
  /** A tar of everything that systemd needs to run etcd here, adapted for another node. */
  service: defineEndpoint({
    method: 'POST',
    path: '/v1/member/service',
    role: 'admin',
    isStateless: true,
    body: memberTemplateRequest,
    reply: 'stream',
  }),
  /** What kubeadm needs in order to join another control-plane node through this one. */
  joinTemplate: defineEndpoint({
    method: 'POST',
    path: '/v1/member/join-template',
    role: 'admin',
    isStateless: true,
    reply: joinTemplate,
  }),
  /** Finds the files that contain these addresses. Changes nothing. */
  findAddresses: defineEndpoint({
    method: 'POST',
    path: '/v1/addresses',
    role: 'admin',
    worksAcrossVersions: 'reading',
    isStateless: true,
    body: addressesRequest,
    reply: addressesReply,
  }),
};
