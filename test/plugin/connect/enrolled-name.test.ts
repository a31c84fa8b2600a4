import { expect, test } from '@jest/globals';
import { createConnection } from 'node:net';
import { join } from 'node:path';
import { createAgentServer, listenOnSocket } from '../../../agent/http/server.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { withEnrolledName } from '../../../plugin/connect/enrolled-name.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const uid = '91fe22b0-0000-4000-8000-000000000000';

test.each([
  ['pods without a name', undefined, undefined, 1],
  ['pods without a name, and an access file', undefined, { name: 'prod', uid }, 0],
  ["pods without a name, and an earlier cluster's access file", undefined, { name: 'old', uid: 'other' }, 1],
  ['pods with a name that a restore brought back', 'old', { name: 'prod', uid }, 1],
  ['an access file from before a rename', 'prod', { name: 'old', uid }, 1],
  ['pods with the name', 'prod', undefined, 0],
])('the enrolled name wins with %s', async (_, ofPods, known, expectedRequests) => {
  const work = temporaryFolder();
  const socket = join(work, 'agent.sock');
  const register = { ...emptyRegistry, cluster: { version: 1, name: 'prod', apiServers: [] } };
  let requests = 0;
  const answer = () => {
    requests += 1;
    return Promise.resolve({ json: { node: 'cp1', listening: true, register } });
  };
  const server = createAgentServer([stubRoute(accessApi.state, answer)], 'cp1');
  try {
    await listenOnSocket(server, socket, 'cp1');
    const connection = {
      route: 'sockets' as const,
      cluster: { name: ofPods ?? 'kubernetes', uid },
      nodes: [{ name: 'cp1', addresses: [], agent: { pod: 'agent-cp1', ready: true } }],
      open: () => Promise.resolve(createConnection(socket)),
    };
    const { cluster } = await withEnrolledName(connection, { ofPods, known }, AbortSignal.timeout(5_000));
    expect([cluster.name, requests]).toEqual(['prod', expectedRequests]);
  } finally {
    server.close();
  }
});
