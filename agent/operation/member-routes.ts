import { advise, refusalFailure, type Failure } from '../../core/failure.ts';
import { writeTar } from '../../core/files/archive/write-tar.ts';
import {
  memberHostRequest,
  memberTemplateRequest,
  type ConfigurationDraft,
  type MemberHostState,
} from '../../core/operation/member-host.ts';
import { memberPath, memberRequest, type MemberRequest } from '../../core/operation/member-requests.ts';
import { MemberClient, type MemberEndpoint } from '../etcd/member-client.ts';
import { createPeerMemberClient } from '../etcd/other-member.ts';
import { GrpcError } from '../grpc/session.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { HostCommandRunner } from '../host/host-commands.ts';
import { archiveEtcdService } from '../inspect/service-template.ts';
import { buildMemberConfigTemplate } from '../inspect/template.ts';
import type { Routes } from '../serve/server.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { memberRequestTimeoutMs, membershipChangeTimeoutMs, listMembers } from './steps/membership.ts';

interface MemberParts extends HostNode {
  readonly run: HostCommandRunner;
  readonly find: () => Promise<DetectedEtcdConfig>;
  readonly etcd: () => Promise<MemberEndpoint>;
  readonly host: (draft: ConfigurationDraft | undefined) => Promise<MemberHostState>;
}

/** Routes for membership changes through this node's member, and for the inspections before adding a member. */
export function memberRoutes(parts: MemberParts): Routes {
  return {
    [`POST ${memberPath.leader}`]: async (asked) => ({
      json: { changed: await lead(await asked.json(memberRequest), parts) },
    }),
    [`POST ${memberPath.promote}`]: async (asked) => ({
      json: { changed: await promote(await asked.json(memberRequest), parts) },
    }),
    [`POST ${memberPath.host}`]: async (asked) => ({
      json: await parts.host((await asked.json(memberHostRequest)).draft),
    }),
    [`POST ${memberPath.template}`]: async (asked) => ({
      json: await buildMemberConfigTemplate(await asked.json(memberTemplateRequest), parts),
    }),
    [`POST ${memberPath.service}`]: async (asked) => ({
      headers: { 'content-type': 'application/x-tar' },
      bytes: writeTar(await archiveEtcdService(await asked.json(memberTemplateRequest), parts), {
        modifiedAt: new Date(),
      }),
    }),
  };
}

/** Only the leader can transfer leadership, so the request goes to its client URL. */
async function lead({ id, name }: MemberRequest, { node, etcd }: MemberParts): Promise<boolean> {
  const own = await etcd();
  using client = new MemberClient(own);
  const members = await listMembers(client, { node });
  const { leader } = await client.status(memberRequestTimeoutMs);
  if (leader === id) return false;
  const url = members.find((member) => member.id === leader)?.clientUrls[0];
  if (url === undefined) throw refused(`${name} cannot lead now`, node, 'no member can lead right now');
  try {
    using leading = createPeerMemberClient(url, own);
    await leading.moveLeader(id, membershipChangeTimeoutMs);
    return true;
  } catch (thrown) {
    if (!(thrown instanceof GrpcError)) throw thrown;
    throw refused(`leadership did not move to ${name}`, node, thrown.message);
  }
}

async function promote({ id, name }: MemberRequest, { node, etcd }: MemberParts): Promise<boolean> {
  using client = new MemberClient(await etcd());
  const member = (await listMembers(client, { node })).find((each) => each.id === id);
  if (member?.learner === false) return false;
  try {
    await client.promoteMember(id, membershipChangeTimeoutMs);
    return true;
  } catch (thrown) {
    if (!(thrown instanceof GrpcError)) throw thrown;
    throw refused(`${name} was not promoted`, node, thrown.message);
  }
}

function refused(what: string, node: string, why: string): Failure {
  return refusalFailure({ reason: 'membership-refused', what, node, why, next: advise`$ kubectl etcd member list` });
}
