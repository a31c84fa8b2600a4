import { expect, test } from '@jest/globals';
import { createConnection } from 'node:net';
import { join } from 'node:path';
import { createAgentServer, listenOnSocket } from '../../../../agent/http/server.ts';
import { emptyRegistry, defaultClusterName } from '../../../../core/cluster/access/register.ts';
import { accessApi } from '../../../../core/api/routes/access.ts';
import { isForeignDeclaration } from '../../../../plugin/deliver/pods/foreign-declaration.ts';
import { stubRoute } from '../../../support/local/raw-endpoints.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

test.each<[agents: string, isForeign: boolean, name: string | undefined, newName: string | undefined]>([
  ['of staging', true, 'staging', undefined],
  ['that are to be named staging', true, 'staging', 'staging'],
  ['that are to be renamed to prod', false, 'staging', 'prod'],
  ['of prod', false, 'prod', undefined],
  ['without a chosen name', false, defaultClusterName, undefined],
  ['that are not enrolled', false, undefined, undefined],
])("for agents %s, prod's declaration is foreign: %s", async (_agents, isForeign, name, newName) => {
  const work = temporaryFolder();
  const socket = join(work, 'agent.sock');
  const register = { ...emptyRegistry, ...(name && { cluster: { version: 1, name, apiServers: [] } }) };
  const json = { node: 'cp1', listening: true, register };
  const server = createAgentServer([stubRoute(accessApi.state, () => Promise.resolve({ json }))], 'cp1');
  try {
    await listenOnSocket(server, socket, 'cp1');
    const connection = {
      route: 'sockets' as const,
      cluster: { name: 'prod', uid: undefined },
      nodes: [{ name: 'cp1', addresses: [], agent: { pod: 'agent-cp1', ready: true } }],
      open: () => Promise.resolve(createConnection(socket)),
    };
    const signal = AbortSignal.timeout(5_000);
    expect(await isForeignDeclaration('clusterName: prod', { connection, newName }, signal)).toBe(isForeign);
  } finally {
    server.close();
  }
});
