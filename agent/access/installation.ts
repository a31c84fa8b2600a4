import type * as v from 'valibot';
import type { DialCredentials } from '../../core/cluster/access/dial.ts';
import type { BroadcastReply } from '../../core/cluster/access/messages.ts';
import {
  maxStoresOrSchedules,
  activeStoresOrSchedules,
  activeNodeRecords,
  pruneRegistry,
  activeFences,
  upsertStoreOrSchedule,
  type StoreOrScheduleRecord,
  type AgentRegistry,
} from '../../core/cluster/access/register.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import { readReply } from '../../core/api/routes/read-reply.ts';
import { advise, refusalFailure, type Failure } from '../../core/base/errors/failure.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { syncRegisterWithPeers, type PeerAccess } from './shared-register.ts';

type Definition = Readonly<Record<string, unknown>> & { readonly name: string };

/** The parts of the installation that backups need: the shared registry and the other agents. */
export interface InstallationClient {
  readonly register: () => AgentRegistry;
  /** Nodes that may work for the cluster: neither removed nor fenced. Just this node if the registry lists none. */
  readonly nodes: () => readonly string[];
  /**
   * Saves the next version of a store or schedule on this node and on every reachable node before returning. The other
   * nodes get it when they become reachable.
   * @param change maps the latest known definition to the new one. Returns its argument to change nothing, and throws
   * to refuse.
   * @throws {Failure} `not-enrolled`, `too-many-definitions`, or any error from `change`.
   */
  readonly put: (
    kind: 'stores' | 'schedules',
    name: string,
    change: (previous: StoreOrScheduleRecord | undefined) => Definition,
    signal: AbortSignal,
  ) => Promise<BroadcastReply & { readonly record: StoreOrScheduleRecord }>;
  /** Asks one agent, and waits until `signal` aborts. @throws {Failure} including those that the agent reports. */
  readonly ask: <Schema extends v.GenericSchema>(
    node: string,
    request: AgentRequest<Schema>,
    signal: AbortSignal,
  ) => Promise<v.InferOutput<Schema>>;
  /** Asks the other agents, and omits those that don't reply in time. */
  readonly askOthers: <Schema extends v.GenericSchema>(
    request: AgentRequest<Schema>,
    signal: AbortSignal,
  ) => Promise<readonly { readonly node: string; readonly reply: v.InferOutput<Schema> }[]>;
  /** Asks the other agents in `nodes`, and returns a reply or a failure for each. */
  readonly askEach: <Schema extends v.GenericSchema>(
    request: AgentRequest<Schema>,
    signal: AbortSignal,
  ) => Promise<ReadonlyMap<string, v.InferOutput<Schema> | Failure>>;
  /** This agent's signing credentials, and the CA that verifies signatures. Undefined until the agent is enrolled. */
  readonly credentials: () => DialCredentials | undefined;
  readonly onChange: (listener: () => void) => void;
}

export function createInstallationClient(dependencies: PeerAccess): InstallationClient {
  const { access, peers } = dependencies;
  const listActiveNodes = () => {
    const fencedNodes = new Set(activeFences(access.register).map(({ node }) => node));
    const nodeNames = activeNodeRecords(access.register).map(({ name }) => name);
    return (nodeNames.includes(access.node) ? nodeNames : [...nodeNames, access.node]).filter(
      (name) => !fencedNodes.has(name),
    );
  };
  return {
    register: () => access.register,
    nodes: listActiveNodes,
    put: async (kind, name, change, signal) => {
      // Sync first, so that this change builds on any changes made through other agents.
      const syncResult = await syncRegisterWithPeers(dependencies, signal);
      const records = pruneRegistry(access.register, Date.now())[kind] ?? [];
      const previous = records.find((record) => record.name === name);
      const record = change(previous);
      if (previous !== undefined && record === previous) {
        return { record: previous, told: [access.node, ...syncResult.told], unreached: syncResult.unreached };
      }
      if (previous === undefined && records.length >= maxStoresOrSchedules) {
        throw tooManyDefinitionsFailure(kind, records);
      }
      const updatedRegistry = upsertStoreOrSchedule(access.register, kind, record);
      await access.merge(updatedRegistry);
      const { told, unreached } = await syncRegisterWithPeers(dependencies, signal);
      const savedRecord = access.register[kind]?.find((candidate) => candidate.name === name);
      if (savedRecord === undefined) throw new Error(`the register has lost ${name}`);
      return { record: savedRecord, told: [access.node, ...told], unreached };
    },
    ask: (node, request, signal) => readReply(request, peers.bytes(node, request, signal), { node }),
    askOthers: async (request, signal) => (await peers.askAll(request, signal)).answers,
    askEach: async (request, signal) => {
      const { answers, unreached } = await peers.askAll(request, signal, listActiveNodes());
      const replies = new Map<string, v.InferOutput<typeof request.reply> | Failure>();
      for (const { node, reply } of answers) replies.set(node, reply);
      for (const { node, failure } of unreached) replies.set(node, failureFromRecord(failure, node));
      return replies;
    },
    credentials: () => {
      // Renew first if the clock has jumped. A manifest signed with the old certificate would be treated as forged.
      access.renewIfDue(Date.now());
      return access.isEnrolled ? access.credentials() : undefined;
    },
    onChange: (listener) => access.onChange(listener),
  };
}

/**
 * The failure for too many stores or schedules. Removed definitions count towards the limit while they remain in the
 * registry, because they are still sent to every agent.
 */
function tooManyDefinitionsFailure(kind: 'stores' | 'schedules', records: readonly StoreOrScheduleRecord[]): Failure {
  const activeCount = activeStoresOrSchedules(records).length;
  return refusalFailure({
    reason: 'too-many-definitions',
    what: `there are already ${activeCount} ${kind}${activeCount === records.length ? '' : `, and ${records.length - activeCount} removed ones`}`,
    why: `the agents store up to ${maxStoresOrSchedules}, and a removed one still counts for 90 days`,
    next:
      kind === 'stores'
        ? advise`list the stores: $ kubectl etcd store list; reuse an existing name: $ kubectl etcd store add NAME URL --overwrite`
        : advise`list the schedules: $ kubectl etcd schedule list; change an existing one: $ kubectl etcd schedule set NAME`,
  });
}
