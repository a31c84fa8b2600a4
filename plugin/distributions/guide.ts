/** What an installer's own way of doing a thing is made of: plain data, from pure functions. One file an installer has the rest. */
import type { HandoverSite } from '../../core/protocol/distributions.ts';
import { shell } from '../../core/shell.ts';

/** One thing to do. Whoever does it goes on with the next only when this one came out as expected. */
export interface Instruction {
  /** `Stop RKE2 and its containers`. */
  readonly does: string;
  /** Nodes, in this order, or in words which; none: any machine with the tools and the rights that the commands want. */
  readonly on: readonly string[];
  /** To be pasted, as root on a node. */
  readonly run: readonly string[];
  readonly expect?: string;
  /** What to do when it does not come out like that. */
  readonly otherwise?: string;
}

export interface Instructions {
  /** What is not there and is needed, said before anything else. */
  readonly missing: readonly string[];
  readonly steps: readonly Instruction[];
}

/** A control-plane node. */
export interface Server {
  readonly name: string;
  readonly addresses: readonly string[];
  /** Of its member, as the others list it. */
  readonly memberId?: string;
  /** Where the other members find its etcd, without the port. */
  readonly peerHost?: string;
  /** Absent where its agent does not answer. */
  readonly site?: HandoverSite;
}

export interface HandedSnapshot {
  readonly name: string;
  /** On the first server; of kOps a folder of this machine. */
  readonly path: string;
  /** Under which k3s and RKE2 keep their bootstrap data in it: see HandoverSite. */
  readonly tokenHashes: readonly string[];
  readonly takenAt?: string;
}

export interface Situation {
  readonly cluster: string;
  /** For the names of what is set aside. */
  readonly stamp: string;
  /** The one to begin with: whose data counts, or that has the snapshot. */
  readonly first: Server;
  readonly others: readonly Server[];
}

export interface OfNode extends Situation {
  /** The node that was named. */
  readonly node: Server;
  /** `member replace --with`: the node that takes its place; the same where none was named. */
  readonly by: Server;
}

/** How an installer does what this program does elsewhere. */
export interface Guide {
  /** As its makers write it. */
  readonly name: string;
  /** Where its own manual says the same. */
  readonly manual: string;
  /** A command that has it write its files of etcd anew. */
  readonly refresh: string;
  /** Where it is told of etcd's flags. */
  readonly settings: string;
  /** Whose journal says why etcd does not start. */
  readonly unit: string;
  readonly restore: (situation: Situation & { readonly snapshot: HandedSnapshot }) => Instructions;
  readonly recover: (situation: Situation) => Instructions;
  readonly rejoin: (situation: OfNode) => Instructions;
  readonly add: (situation: OfNode) => Instructions;
  readonly remove: (situation: OfNode) => Instructions;
  readonly replace: (situation: OfNode) => Instructions;
  /** `certs renew`: of one node, or of all. */
  readonly renew: (situation: Situation & { readonly nodes: readonly Server[] }) => Instructions;
}

export const namesOf = (servers: readonly Server[]) => servers.map(({ name }) => name);

export const allOf = ({ first, others }: Situation) => [first, ...others];

export const steps = (...all: readonly Instruction[]): Instructions => ({ missing: [], steps: all });

/** For installers that can only restore: what the best member holds is saved, and restored. */
export function bySnapshot({ cluster, stamp, first }: Situation): Instructions {
  const file = `${cluster}-${stamp}.db`;
  return steps({
    does: `Save what ${first.name} holds, and restore that`,
    on: [],
    run: [shell`kubectl etcd snapshot save ${file} --node ${first.name}`, shell`kubectl etcd restore ${file}`],
    expect: 'the second command prints the steps of the restore',
  });
}

export function serverToJoin(node: Server, situation: Situation): Server {
  return allOf(situation).find(({ name }) => name !== node.name) ?? situation.first;
}
