import { createMemberReach, type MemberNetwork, type ReachMember } from '../../../agent/etcd/reach-member.ts';
import { readMemberConfiguration } from '../../../agent/config-files/options.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';

/** A node whose etcd has these flags, and whose agent knows no other agent. */
export function loneNetwork(node: string, flags: Readonly<Record<string, string>> = {}): MemberNetwork {
  return {
    node,
    nodes: [],
    root: new HostFilesystem('/'),
    find: () => Promise.resolve(readMemberConfiguration(new Map(Object.entries(flags)), (path) => path)),
    askAgent: () => Promise.reject(new Error('there is no agent')),
  };
}

/** For a step's context, in a cluster without TLS or agents. */
export const reachWithoutAgents = (): ReachMember => createMemberReach(loneNetwork('test'));
