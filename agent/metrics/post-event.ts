import { randomUUID } from 'node:crypto';
import type { RunRecord } from '../../core/backup/node-state.ts';
import { formatFailureSummary } from '../../core/failure.ts';
import type { KubernetesEvent } from '../api-server/agents-namespace.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { sendApiServerRequest } from '../api-server/ask-api-server.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { readManifests } from '../runtime/manifest-directory.ts';

/** Nodes have no namespace, so their events go to `default`. */
const events = '/api/v1/namespaces/default/events';
const postWithinMs = 10_000;
/** Suppress repeats of a failure for this long, since a store that is down fails every attempt. */
const quietForMs = 3_600_000;

/** Reports the agent's runs as Kubernetes events on its node. Best effort. */
export class NodeEventReporter {
  readonly #root: HostFilesystem;
  readonly #node: string;
  readonly #told = new Map<string, number>();

  constructor({ root, node }: HostNode) {
    this.#root = root;
    this.#node = node;
  }

  /** @returns whether it was posted. Never rejects. */
  async tell(record: RunRecord): Promise<boolean> {
    const event = kubernetesEventForRun(record);
    if (event === undefined || this.#isNoNews(record)) return false;
    try {
      const here = { root: this.#root, node: this.#node };
      const apiServer = await findApiServer(await readManifests(this.#root), here);
      if (apiServer === undefined) return false;
      const json = eventObject(event, this.#node, record.endedAt);
      const context = { root: this.#root, signal: AbortSignal.timeout(postWithinMs) };
      return (
        (await sendApiServerRequest(apiServer.place, { path: events, method: 'POST', json }, context)).status === 201
      );
    } catch {
      return false;
    }
  }

  #isNoNews({ kind, schedule = '', result, failure }: RunRecord): boolean {
    const key = `${kind} ${schedule}`;
    // After a success, report the next failure again.
    if (result === 'done') {
      for (const told of this.#told.keys()) if (told.startsWith(`${key} `)) this.#told.delete(told);
      return false;
    }
    const failed = `${key} ${failure?.reason ?? ''}`;
    const nowMs = Date.now();
    const isNoNews = nowMs - (this.#told.get(failed) ?? -Infinity) < quietForMs;
    if (!isNoNews) this.#told.set(failed, nowMs);
    return isNoNews;
  }
}

function eventObject(
  { type, reason, message }: NonNullable<ReturnType<typeof kubernetesEventForRun>>,
  node: string,
  at: string,
): Record<string, unknown> {
  const time = `${at.slice(0, 19)}Z`;
  return {
    apiVersion: 'v1',
    kind: 'Event',
    type,
    reason,
    message,
    metadata: { name: `${node}.kubectl-etcd.${randomUUID().slice(0, 8)}`, namespace: 'default' },
    // Like the kubelet, use the node's name as its UID: `kubectl describe node` looks for that.
    involvedObject: { kind: 'Node', name: node, uid: node },
    source: { component: 'kubectl-etcd-agent', host: node },
    firstTimestamp: time,
    lastTimestamp: time,
    count: 1,
  };
}

/** Kubernetes limits the length of a message. */
const longestMessage = 1000;

/**
 * The event to post for a run. Undefined for successful prunes and increments, and for another node's runs, which that
 * node reports.
 */
export function kubernetesEventForRun(record: RunRecord): KubernetesEvent | undefined {
  const { kind, result, store, schedule, name, failure, drill } = record;
  if (result === 'settled' || (kind !== 'backup' && kind !== 'drill' && result === 'done')) return undefined;
  const what = { backup: 'Backup', drill: 'Drill', prune: 'Prune', increment: 'Increment' }[kind];
  const of = schedule === undefined ? '' : ` for schedule ${schedule}`;
  if (result === 'failed')
    return {
      type: 'Warning',
      reason: `Etcd${what}Failed`,
      message: cut(
        `${kind}${of} to ${store}: ${formatFailureSummary(failure) || 'unknown reason'}; kubectl etcd schedule status`,
      ),
    };
  const took = `${Math.round((Date.parse(record.endedAt) - Date.parse(record.startedAt)) / 1000)} s`;
  const message =
    kind === 'drill'
      ? `${drill?.snapshot ?? name ?? 'a snapshot'}${of} passed a test restore in ${took}: revision ${drill?.revision ?? '?'}, ${drill?.keys ?? '?'} keys`
      : `${name ?? 'a snapshot'}${of} in ${store} after ${took}${record.verified === undefined ? '' : ', verified'}`;
  return { type: 'Normal', reason: `Etcd${what}Done`, message: cut(message) };
}

function cut(text: string): string {
  return text.length <= longestMessage ? text : `${text.slice(0, longestMessage - 1)}…`;
}
