import type { Duplex } from 'node:stream';
import type { ApiServer } from '../../../core/access/register.ts';
import { Failure, wrongUsage } from '../../../core/failure.ts';
import type { AgentSession } from './agent-session.ts';

/** A node and what is known of the agent on it, from whoever lists them: the API server, or a description of a local cluster. */
export interface NodeView {
  readonly name: string;
  readonly addresses: readonly string[];
  readonly agent?: {
    readonly pod: string;
    readonly ready: boolean;
    /** As its pod's label says; absent where there is no pod. */
    readonly version?: string | undefined;
    /** Which pod template it was made from; absent where install did not make it. */
    readonly template?: string | undefined;
    /** The program that `install` has to bring to its node; absent where its image does. */
    readonly program?: string | undefined;
    readonly reason?: string;
  };
}

/** A cluster as the plugin reaches it: who it is, its nodes, and a way to the agent of each. */
export interface Reach {
  readonly cluster: { readonly name: string; readonly uid: string | undefined };
  readonly nodes: readonly NodeView[];
  /** That of the kubeconfig, where one was used, whether it answers or not. */
  readonly apiServer?: ApiServer;
  /** Which etcd of each node is meant, where that is not the cluster's own: commands that only read know it. */
  readonly etcd?: string;
  /** The access file that leads there; absent where the way is the API server or a socket. */
  readonly access?: { readonly path: string; readonly holder: string; readonly expiresAt: string };
  /** The node that this runs on, where the way leads through its own agent. */
  readonly fromNode?: string;
  /** Opens a stream to the agent of a node, by whichever way this is. Rejects with a Failure naming the node. */
  readonly open: (node: NodeView, signal: AbortSignal) => Promise<Duplex>;
  /** The shorter way to the same agent, where `open` leads through the API server and an access file past it. It may be closed to this machine. */
  readonly openDirect?: (node: NodeView, signal: AbortSignal) => Promise<Duplex>;
  /** For what is only read: opens before the API server has said whether we may. Unless `isLetIn`, nothing of it is shown, and `decide` has the way that is left. */
  readonly ahead?: {
    readonly open: Reach['open'];
    readonly isLetIn: Promise<boolean>;
    readonly decide: () => Promise<Reach>;
  };
}

const openWithinMs = 10_000;
/** In a network that lets us through the agent answers in milliseconds; one that does not may say nothing at all. */
const openDirectWithinMs = 700;
/** Less than an exec takes: where it is in vain, little is lost. */
const headStartMs = 250;

/** Opens a session with the agent of `node`; dispose of it when done. */
export async function openSession(reach: Reach, node: NodeView, signal: AbortSignal): Promise<AgentSession> {
  if (node.agent === undefined)
    throw new Failure({ reason: 'no-agent', what: 'there is no agent', node: node.name, next: 'kubectl etcd install' });
  const timeout = AbortSignal.timeout(openWithinMs);
  try {
    const opened = await reach.open(node, AbortSignal.any([signal, timeout]));
    return await talkTo(opened, node, reach);
  } catch (thrown) {
    if (!timeout.aborted || signal.aborted) throw thrown;
    throw new Failure({
      reason: 'agent-silent',
      what: `the agent cannot be reached within ${openWithinMs / 1000} s`,
      node: node.name,
      next: 'kubectl get nodes; kubectl -n kubectl-etcd get pods -o wide',
      cause: thrown,
    });
  }
}

/** HTTP/2 takes 10 ms to load, while nobody waits for it if a connection is being opened. */
async function talkTo(stream: Duplex, { name }: NodeView, reach: Reach): Promise<AgentSession> {
  return new (await import('./agent-session.ts')).AgentSession(stream, name, reach);
}

/** For quick questions: goes past the API server if a direct connection is open already. An exec takes a third of a second. */
export function preferDirect(reach: Reach): Reach {
  const { open, openDirect } = reach;
  if (openDirect === undefined) return reach;
  return {
    ...reach,
    open: async (node, signal) => {
      const late = AbortSignal.timeout(headStartMs);
      const past = await openDirect(node, AbortSignal.any([signal, late])).catch(() => undefined);
      return past ?? (await open(node, signal));
    },
  };
}

/**
 * For what only those may see whom the API server lets in: asks it, and goes past it if a direct connection is open by then. The API server says yes before the exec has
 * started a process, and that is most of what an exec takes.
 */
export function directOnceLetIn(reach: Reach): Reach {
  const { open, openDirect } = reach;
  if (openDirect === undefined) return reach;
  return {
    ...reach,
    open: async (node, signal) => {
      const late = AbortSignal.any([signal, AbortSignal.timeout(headStartMs)]);
      const past = openDirect(node, late).catch(() => undefined);
      try {
        const through = await open(node, signal);
        const shorter = await past;
        if (shorter !== undefined) through.destroy();
        return shorter ?? through;
      } catch (thrown) {
        void past.then((stream) => stream?.destroy());
        throw thrown;
      }
    },
  };
}

/** A session for a body as large as a database. */
export interface WideSession {
  readonly session: AgentSession;
  /** Whether it pays to compress whatever shrinks: the way leads through the API server. */
  readonly isNarrow: boolean;
  /** Resolves when the API server has let us in too, and fails when it has not: before that nothing that came may be kept, and nothing be sent that stays. */
  readonly letIn: Promise<void>;
}

/** For a whole database: goes past the API server if possible, to save its machines the work. Still opens the exec, for its access rules and audit log. */
export async function openWideSession(reach: Reach, node: NodeView, signal: AbortSignal): Promise<WideSession> {
  const refused = new AbortController();
  const soon = AbortSignal.any([signal, refused.signal, AbortSignal.timeout(openDirectWithinMs)]);
  const through = openSession(reach, node, signal);
  const past = reach.openDirect?.(node, soon).catch(() => undefined);
  const letIn = through.then(
    () => undefined,
    (thrown: unknown) => {
      refused.abort(thrown);
      throw thrown;
    },
  );
  // Whoever waits for it hears of it.
  letIn.catch(() => undefined);
  const shorter = await past;
  if (shorter === undefined || refused.signal.aborted) {
    shorter?.destroy();
    const isNarrow = reach.access === undefined && reach.fromNode === undefined;
    return { session: await through, isNarrow, letIn };
  }
  void through.then((session) => session[Symbol.dispose]()).catch(() => undefined);
  return { session: await talkTo(shorter, node, reach), isNarrow: false, letIn };
}

/** @throws {Failure} `unknown-node`, naming those that there are. */
export function nodeNamed(reach: Reach, name: string): NodeView {
  const found = reach.nodes.find((node) => node.name === name);
  if (found !== undefined) return found;
  throw wrongUsage({
    reason: 'unknown-node',
    what: `there is no control-plane node "${name}"`,
    next: `one of: ${reach.nodes.map((node) => node.name).join(', ')}`,
  });
}

/** Nodes whose agent may be asked, those that Kubernetes calls ready first. */
export function askable(reach: Reach): readonly NodeView[] {
  return reach.nodes
    .filter((node) => node.agent !== undefined)
    .sort((one, other) => Number(other.agent?.ready) - Number(one.agent?.ready));
}
