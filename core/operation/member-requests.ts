/**
 * Small requests about members that don't need an operation. Requests that change something go to an agent whose own
 * member is healthy.
 */
import * as v from 'valibot';
import { hexId, shortText } from '../protocol/values.ts';

export const memberPath = {
  /** POST with a memberRequest: makes that member the leader. */
  leader: '/v1/member/leader',
  /** POST with a memberRequest: promotes that learner to a voter. */
  promote: '/v1/member/promote',
  /** POST with a memberHostRequest: what this node already has for running a member (member-host.ts). */
  host: '/v1/member/site',
  /** POST with a memberTemplateRequest: this node's etcd configuration, adapted for another node. */
  template: '/v1/member/template',
  /** POST with a memberTemplateRequest: a tar of everything that systemd needs to run etcd here, adapted for another node. */
  service: '/v1/member/service',
} as const;

export const memberRequest = v.object({ id: hexId, name: shortText });
export type MemberRequest = v.InferOutput<typeof memberRequest>;

/** Whether anything had to be changed. */
export const memberChangeReply = v.object({ changed: v.boolean() });
