/** Accesses a node's directory through the agent's real routes, in this process and on a real disk. */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { duplexPair } from 'node:stream';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { createInstallationClient } from '../../../agent/access/installation.ts';
import { PeerAgentClient } from '../../../agent/access/peers.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { BackupService } from '../../../agent/backup/backup-service.ts';
import { backupRoutes } from '../../../agent/backup/routes.ts';
import { readConfiguration } from '../../../agent/configuration.ts';
import { NodeOperationService } from '../../../agent/operation/operations.ts';
import { createLocalEtcdAccessor } from '../../../agent/setups/local-etcd.ts';
import { createAgentServer } from '../../../agent/http/server.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { AgentProxiedStore } from '../../../plugin/stores/through-agent.ts';

const node = 'cp1';

function reachAgent(stateDirectory: string): ClusterConnection {
  const configuration = readConfiguration({ NODE_NAME: node, KUBECTL_ETCD_STATE: stateDirectory });
  const access = new AgentIdentity({ node, store: new AccessStateStore(stateDirectory) });
  const peers = new PeerAgentClient({ node, register: () => access.register, credentials: () => access.credentials() });
  const installation = createInstallationClient({ access, peers });
  const etcd = createLocalEtcdAccessor(configuration);
  const log = () => undefined;
  const nobody = () => {
    throw new Error('there is no other node');
  };
  const fences = {
    isEnrolled: () => false,
    all: () => [],
    ownFences: () => [],
    put: nobody,
    onChange: () => undefined,
  };
  const operations = new NodeOperationService({
    configuration,
    etcd,
    fences,
    log,
    requestPeer: nobody,
    recordCluster: nobody,
  });
  const backups = new BackupService({ ...configuration, etcd, operations, installation, log });
  const server = createAgentServer(backupRoutes(backups), node);
  return {
    route: 'sockets',
    cluster: { name: 'prod', uid: undefined },
    nodes: [{ name: node, addresses: [], agent: { pod: 'agent-1', ready: true } }],
    open: () => {
      const [here, there] = duplexPair();
      server.emit('connection', there);
      return Promise.resolve(here);
    },
  };
}

test('deletes more snapshots than an agent accepts in one request', async () => {
  const work = mkdtempSync('/tmp/kst-');
  try {
    const directory = join(work, 'backups');
    mkdirSync(directory);
    const names = Array.from({ length: 1050 }, (_, at) => `prod-${at}.db`);
    for (const name of [...names, 'stays.db']) {
      for (const file of [name, `${name}.json`]) writeFileSync(join(directory, file), '{}');
    }
    const connection = reachAgent(join(work, 'state'));
    const [agent] = connection.nodes;
    if (agent === undefined) throw new Error('no agent');
    const url = `node://${directory}`;
    const store = new AgentProxiedStore({
      connection,
      agent,
      url,
      reference: { definition: { url } },
      locality: 'node',
    });
    expect(await store.delete(names, AbortSignal.timeout(60_000))).toEqual(names);
    expect(readdirSync(directory)).toEqual(['stays.db', 'stays.db.json']);
  } finally {
    rmSync(work, { recursive: true, force: true });
  }
}, 120_000);
