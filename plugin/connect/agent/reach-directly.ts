import { setTimeout as sleep } from 'node:timers/promises';
import type { NetworkAccess } from '../../../core/access/access-file.ts';
import { accessState, type AccessState } from '../../../core/access/messages.ts';
import { accessPath } from '../../../core/access/paths.ts';
import { presentNodes, type DefinitionRecord } from '../../../core/access/register.ts';
import { storePath } from '../../../core/backup/paths.ts';
import { definitionsReply } from '../../../core/backup/store-messages.ts';
import { Failure } from '../../../core/failure.ts';
import { AgentSession } from './agent-session.ts';
import { abortable, dialPlace, viewOf, type Place } from './dial-place.ts';
import { FirstDials } from './first-dials.ts';
import { followAgents } from './follow-agents.ts';
import type { Reach } from './reach.ts';

const askWithinMs = 1_500;

/** Connects directly to the agents. The first to answer says which nodes there are. @throws {Failure} `access-refused`, `agent-untrusted`, `clocks-differ`. */
export async function reachDirectly(options: {
  readonly access: NetworkAccess;
  readonly path: string;
  readonly signal: AbortSignal;
}): Promise<Reach> {
  const { access, path, signal } = options;
  const byName = new Map(access.nodes.map((place) => [place.name, place]));
  const first = new FirstDials([...byName.keys()], (name) => dialPlace(byName.get(name), access, signal));
  const told = await askFirstToAnswer(first, access, signal);
  if (told !== undefined) await followAgents(path, access, told);
  const known = told?.places ?? access.nodes;
  const places = new Map(known.map((place) => [place.name, withFormerAddresses(place, byName.get(place.name))]));
  return {
    // It may have another name since, and is asked for by that; or a restore of another cluster's snapshot has made it that one.
    cluster: { name: told?.name ?? access.cluster.name, uid: told?.uid ?? access.cluster.uid },
    access: { path, holder: access.holder, expiresAt: access.expiresAt },
    nodes: [...places.values()].map(viewOf),
    open: async ({ name }, signal) => {
      const place = places.get(name);
      // One that has moved was dialled where it is no longer.
      if (!isSame(place, byName.get(name))) return dialPlace(place, access, signal);
      return (await abortable(first.take(name), signal)) ?? dialPlace(place, access, signal);
    },
  };
}

/** Where the node is said to be first, and where it used to be after that: an address that belongs to another now is noticed by its name. */
function withFormerAddresses(place: Place, known: Place | undefined): Place {
  return { ...place, addresses: [...new Set([...place.addresses, ...(known?.addresses ?? [])])] };
}

function isSame(one: Place | undefined, other: Place | undefined): boolean {
  if (one?.port !== other?.port) return false;
  const known = new Set(other?.addresses);
  return one?.addresses.every((address) => known.has(address)) === true;
}

interface ClusterNow {
  readonly places: readonly Place[];
  /** Of the cluster, both. */
  readonly name: string | undefined;
  readonly uid: string | undefined;
  /** Where they are not those of the file. */
  readonly stores: readonly DefinitionRecord[] | undefined;
}

/** The nodes as the first agent that answers knows them; undefined where none does in time. */
async function askFirstToAnswer(
  first: FirstDials,
  access: NetworkAccess,
  signal: AbortSignal,
): Promise<ClusterNow | undefined> {
  const enough = new AbortController();
  const either = AbortSignal.any([signal, enough.signal]);
  try {
    const asked = Promise.any(access.nodes.map(({ name }) => askAgent(name, access, first, either)));
    const nobody = sleep(askWithinMs, undefined, { signal: either });
    return await Promise.race([asked, nobody]);
  } catch (thrown) {
    signal.throwIfAborted();
    const failures: unknown[] = thrown instanceof AggregateError ? thrown.errors : [];
    const telling = failures
      .filter((each) => each instanceof Failure)
      .find((each) => each.reason !== 'agent-unreachable');
    if (telling !== undefined) throw telling;
    return undefined;
  } finally {
    enough.abort(new Error('a different agent answered'));
  }
}

/** One connection is used up by this; the others, which were slower by a moment, are left to whoever needs them. */
async function askAgent(
  name: string,
  access: NetworkAccess,
  first: FirstDials,
  signal: AbortSignal,
): Promise<ClusterNow> {
  await first.ready(name);
  signal.throwIfAborted();
  const socket = await first.take(name);
  if (socket === undefined) throw new Error('the connection is closed');
  using session = new AgentSession(socket, name);
  const state = await session.get(accessPath.state, accessState, { timeoutMs: askWithinMs, signal });
  const places = presentNodes(state.register).map(({ name, addresses, port }) => ({ name, addresses, port }));
  const stores = isNewerThan(state.stores, access.stores) ? await storesOf(session, signal) : undefined;
  const { name: clusterName, uid } = state.register.cluster ?? {};
  return { places, name: clusterName, uid, stores };
}

/** The versions that an agent names are not those of the file; one that names none is of an earlier version. */
function isNewerThan(told: AccessState['stores'], known: NetworkAccess['stores'] = []): boolean {
  if (told === undefined) return false;
  const versions = new Map(known.map(({ name, version }) => [name, version]));
  return told.length !== known.length || told.some(({ name, version }) => versions.get(name) !== version);
}

/** There is another command after this one: what is not had now is had then. */
async function storesOf(session: AgentSession, signal: AbortSignal): Promise<readonly DefinitionRecord[] | undefined> {
  try {
    const options = { timeoutMs: askWithinMs, signal };
    return (await session.get(storePath.definitions, definitionsReply, options)).stores;
  } catch {
    return undefined;
  }
}
