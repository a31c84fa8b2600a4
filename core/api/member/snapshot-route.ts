import { agentApi } from '../routes/agent.ts';
import { openSnapshot } from '../../cluster/etcd/snapshot.ts';
import { route, type EndpointRequest, type Route } from '../server/route.ts';
import { snapshotReply } from '../server/stream-replies.ts';
import type { ServedMember } from './served-member.ts';

interface SnapshotRouteOptions {
  /** Overrides what the caller asks for. */
  readonly compression?: 'never';
  /** Called when a snapshot has been read to its end. */
  readonly onSent?: (request: EndpointRequest) => void;
}

export function snapshotRoute({ node, ownOrRemote }: ServedMember, options: SnapshotRouteOptions = {}): Route {
  return route(agentApi.snapshot, async (request) => {
    const { query, signal } = request;
    const snapshot = await openSnapshot(await ownOrRemote(query), node, signal, { allowDamaged: query.allowDamaged });
    const end = () => {
      const trailer = snapshot.end();
      options.onSent?.(request);
      return trailer;
    };
    return snapshotReply({ ...snapshot, end }, options.compression ?? query.compression, node);
  });
}
