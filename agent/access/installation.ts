import type * as v from 'valibot';
import type { ToldReply } from '../../core/access/messages.ts';
import {
  mostDefinitions,
  presentDefinitions,
  presentNodes,
  pruneRegister,
  standingFences,
  withDefinition,
} from '../../core/access/register.ts';
import type { DefinitionRecord, Register } from '../../core/access/register.ts';
import type { DialCredentials } from '../../core/access/dial.ts';
import { exitCode, Failure } from '../../core/failure.ts';
import { failureFrom } from '../../core/protocol/failure-record.ts';
import type { AgentAccess } from './access.ts';
import type { PeerRequest, Peers } from './peers.ts';
import { spread } from './spread.ts';

type Definition = Readonly<Record<string, unknown>> & { readonly name: string };

/** The installation as backups see it: what all agents keep together, and the other agents. */
export interface Installation {
  readonly register: () => Register;
  /** Nodes that may do something for the cluster: they have not left it, and are not fenced. This one alone where it knows of none. */
  readonly nodes: () => readonly string[];
  /**
   * The next version of a store or a schedule. It is on this node's disk when it returns, and on those of the nodes that were reached; the others are
   * told as soon as they are.
   * @param change what becomes of what there is, as all that were reached know it; where that is the very same, nothing is changed. Throws where it must not.
   * @throws {Failure} `not-enrolled`; `too-many-definitions`; what `change` throws.
   */
  readonly put: (
    kind: 'stores' | 'schedules',
    name: string,
    change: (before: DefinitionRecord | undefined) => Definition,
    signal: AbortSignal,
  ) => Promise<ToldReply & { readonly record: DefinitionRecord }>;
  /** What the others answer, in their time; who does not is left out. */
  readonly askOthers: <Schema extends v.GenericSchema>(
    request: PeerRequest & { readonly body?: Buffer | undefined },
    schema: Schema,
    signal: AbortSignal,
  ) => Promise<readonly { readonly node: string; readonly reply: v.InferOutput<Schema> }[]>;
  /** What each of the others that may do something for the cluster answers, or why it does not. */
  readonly askEach: <Schema extends v.GenericSchema>(
    request: PeerRequest & { readonly body?: Buffer | undefined },
    schema: Schema,
    signal: AbortSignal,
  ) => Promise<ReadonlyMap<string, v.InferOutput<Schema> | Failure>>;
  /** With which this agent signs, and the authority above them, by which it tells who has signed; undefined where it has none yet. */
  readonly credentials: () => DialCredentials | undefined;
  readonly onChange: (listener: () => void) => void;
}

export function installationOf(parts: { readonly access: AgentAccess; readonly peers: Peers }): Installation {
  const { access, peers } = parts;
  const nodes = () => {
    const fenced = new Set(standingFences(access.register).map(({ node }) => node));
    const known = presentNodes(access.register).map(({ name }) => name);
    return (known.includes(access.node) ? known : [...known, access.node]).filter((name) => !fenced.has(name));
  };
  return {
    register: () => access.register,
    nodes,
    put: async (kind, name, change, signal) => {
      // What another agent has made meanwhile comes before it.
      const reached = await spread(parts, signal);
      const known = pruneRegister(access.register, Date.now())[kind] ?? [];
      const before = known.find((each) => each.name === name);
      const record = change(before);
      if (before !== undefined && record === before)
        return { record: before, told: [access.node, ...reached.told], unreached: reached.unreached };
      if (before === undefined && known.length >= mostDefinitions) throw tooMany(kind, known);
      const changed = withDefinition(access.register, kind, record);
      await access.merge(changed);
      const { told, unreached } = await spread(parts, signal);
      const kept = access.register[kind]?.find((each) => each.name === name);
      if (kept === undefined) throw new Error(`the register has lost ${name}`);
      return { record: kept, told: [access.node, ...told], unreached };
    },
    askOthers: async (request, schema, signal) => (await peers.askAll(request, schema, signal)).answers,
    askEach: async (request, schema, signal) => {
      const { answers, unreached } = await peers.askAll(request, schema, signal, nodes());
      const each = new Map<string, v.InferOutput<typeof schema> | Failure>();
      for (const { node, reply } of answers) each.set(node, reply);
      for (const { node, failure } of unreached) each.set(node, failureFrom(failure, node));
      return each;
    },
    credentials: () => (access.isEnrolled ? access.credentials() : undefined),
    onChange: (listener) => access.onChange(listener),
  };
}

/** Those that were removed count as long as they stand in the register: one more would go to every agent as well. */
function tooMany(kind: 'stores' | 'schedules', known: readonly DefinitionRecord[]): Failure {
  const present = presentDefinitions(known).length;
  return new Failure({
    reason: 'too-many-definitions',
    what: `there are already ${present} ${kind}${present === known.length ? '' : `, and ${known.length - present} removed ones`}`,
    why: `the agents store up to ${mostDefinitions}; they remember a removed one for 90 days, so that no agent restores it`,
    next:
      kind === 'stores'
        ? 'reuse an existing name: kubectl etcd store add NAME URL --overwrite; kubectl etcd store list shows them'
        : 'change an existing one: kubectl etcd schedule set NAME; kubectl etcd schedule list shows them',
    exit: exitCode.refused,
  });
}
