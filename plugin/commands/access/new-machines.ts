import { emptyRegister, mergeRegisters, standingFences, type Register } from '../../../core/access/register.ts';
import type { MembersReply } from '../../../core/protocol/messages.ts';

export interface Newcomers {
  /** Nodes whose agents know of no installation yet. */
  readonly added: readonly string[];
  /** What the members of these, and of the others, say; who does not answer is not in it. */
  readonly members: ReadonlyMap<string, MembersReply>;
  readonly at: Date;
}

/** Whether a node that is new to the installation has the name of one that is fenced. */
export function hasFenced(register: Register, added: readonly string[]): boolean {
  return standingFences(register).some(({ node }) => added.includes(node));
}

/**
 * A fence is for what came back, and goes by the node's name; a machine that was set up anew under that name has a member of the present cluster, whose quorum may
 * hang on it. Its fence is lifted where a member on a node that is neither new nor fenced lists it, in the same cluster: those that were left out are in
 * nobody's list. Where nobody can say so, the fence holds. Pure.
 */
export function withoutFencesOfNewMachines(register: Register, { added, members, at }: Newcomers): Register {
  const standing = standingFences(register);
  const witnesses = [...members].flatMap(([node, reply]) =>
    added.includes(node) || standing.some((fence) => fence.node === node) ? [] : [reply],
  );
  const belongs = (node: string) => {
    const own = members.get(node);
    return witnesses.some(
      ({ etcdClusterId, members: listed }) =>
        etcdClusterId === own?.etcdClusterId && listed.some(({ id }) => id === own.memberId),
    );
  };
  const lifted = { at: at.toISOString(), by: 'install: a new machine, with a member of the current cluster' };
  const fences = standing
    .filter(({ node }) => added.includes(node) && belongs(node))
    .map((fence) => ({ ...fence, lifted }));
  return mergeRegisters(register, { ...emptyRegister, fences });
}
