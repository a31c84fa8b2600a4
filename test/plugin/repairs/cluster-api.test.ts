import { expect, test } from '@jest/globals';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { findClusterApiOwner } from '../../../plugin/repairs/cluster-api.ts';
import { nodeStateOf } from './restore/facts.ts';

test.each([
  ["asks etcd for the Nodes if the member's files were not read", {}, ['cp1']],
  ["doesn't wait for etcd if the member's files show no owner", { dataVersion: '3.5' }, []],
])('%s', async (_, fromFiles, expectedNodes) => {
  const askedNodes = new Set<string>();
  const connection: ClusterConnection = {
    route: 'sockets',
    cluster: { name: 'prod-eu1', uid: undefined },
    nodes: [{ name: 'cp1', addresses: [], agent: { pod: 'cp1', ready: true } }],
    open: ({ name }) => {
      askedNodes.add(name);
      return Promise.reject(new Failure({ reason: 'agent-unreachable', what: 'no answer' }));
    },
  };
  await findClusterApiOwner(connection, [nodeStateOf('cp1', fromFiles)], new AbortController().signal);
  expect([...askedNodes]).toEqual(expectedNodes);
});
