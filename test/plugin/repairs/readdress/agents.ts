/** Agents in memory that answer the questions of `readdress`. Everything is healthy unless a test says otherwise. */
import { duplexPair } from 'node:stream';
import { createAgentServer } from '../../../../agent/http/server.ts';
import { inspectionApi } from '../../../../core/api/routes/inspection.ts';
import { memberApi } from '../../../../core/api/routes/members.ts';
import { nodeStateApi } from '../../../../core/api/routes/node-state.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { AddressesReply } from '../../../../core/cluster/operation/address-moves.ts';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import type { NodeDetails } from '../../../../core/base/protocol/inspection.ts';
import type { NodeData } from '../../../../core/base/protocol/node-data.ts';
import type { ClusterConnection } from '../../../../plugin/connect/agent/connection.ts';
import { stubRoute } from '../../../support/local/raw-endpoints.ts';
import { details, member } from '../../diagnosis/inspections.ts';
import { raftOf } from '../recover/facts.ts';
import { nodeStateOf } from '../restore/facts.ts';
import { factsRoute } from '../../../support/local/facts-route.ts';

export interface Agent {
  readonly state: NodeState;
  readonly details: NodeDetails;
  /** The addresses that the machine has. */
  readonly addresses: readonly string[];
  readonly files?: AddressesReply['files'];
  readonly data?: NodeData;
  readonly isSilent?: boolean;
}

export const peerUrl = (address: string) => `https://${address}:2380`;

/** Node `cp1` serves at 10.0.0.1, and also has 10.1.0.1. @param listed the numbers of the nodes in its member list. */
export function serving(number: number, listed: readonly number[] = [1, 2, 3]): Agent {
  const node = `cp${number}`;
  const members = listed.map((at) => ({ id: `a00${at}`, name: `cp${at}`, peerUrls: [peerUrl(`10.0.0.${at}`)] }));
  const own = member(number - 1, undefined, { leader: `a00${listed[0]}`, dbSizeBytes: 2048, dbInUseBytes: 1024 });
  const state = nodeStateOf(node, {
    members,
    status: own.status,
    raft: raftOf(node, '5000/7.5000', { source: 'live' }),
  });
  return {
    state,
    details: details(number - 1, { etcd: state.etcd, member: own, certificates: [] }),
    addresses: [`10.0.0.${number}`, `10.1.0.${number}`],
  };
}

export function connectTo(agents: readonly Agent[]): ClusterConnection {
  return {
    route: 'sockets',
    cluster: { name: 'prod-eu1', uid: undefined },
    nodes: agents.map(({ state: { node }, addresses }) => ({
      name: node,
      addresses,
      agent: { pod: node, ready: true },
    })),
    open: ({ name }) => {
      const agent = agents.find(({ state }) => state.node === name);
      if (agent === undefined || agent.isSilent === true) {
        return Promise.reject(new Failure({ reason: 'agent-silent', what: 'the agent does not answer', node: name }));
      }
      const routes = [
        stubRoute(nodeStateApi.current, answer(agent.state)),
        stubRoute(inspectionApi.details, answer(agent.details)),
        stubRoute(memberApi.findAddresses, answer({ own: agent.addresses, files: agent.files ?? [] })),
        ...(agent.data ? [stubRoute(inspectionApi.nodeData, answer(agent.data))] : []),
      ];
      const [near, far] = duplexPair();
      createAgentServer([...routes, factsRoute(() => routes, name)], name).emit('connection', far);
      return Promise.resolve(near);
    },
  };
}

function answer(json: object) {
  return () => Promise.resolve({ json });
}
