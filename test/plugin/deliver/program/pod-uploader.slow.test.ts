import { once } from 'node:events';
import { createServer } from 'node:http';
import { afterEach, expect, test } from '@jest/globals';
import { WebSocketServer } from 'ws';
import type { ClusterNodeInfo } from '../../../../plugin/connect/agent/connection.ts';
import type { KubernetesClusterClient } from '../../../../plugin/connect/kubeconfig/cluster.ts';
import { PodProgramUploader } from '../../../../plugin/deliver/program/pod-uploader.ts';
import type { ProgramCache } from '../../../../plugin/deliver/program/program-cache.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

/** An API server whose kubelet does not answer: every exec is refused. */
const server = createServer();
const sockets = new WebSocketServer({ noServer: true });
const message = 'Internal error occurred: unable to upgrade connection: pod does not exist';
/** Channel 3 carries the status of an exec. */
const podIsUnknown = Buffer.concat([Buffer.of(3), Buffer.from(JSON.stringify({ message }))]);
let refused = 0;
afterEach(() => {
  server.close();
  server.closeAllConnections();
});

test('retries the delivery while a kubelet or the API server restarts, until the user interrupts', async () => {
  server.on('upgrade', (request, socket, head) => {
    refused += 1;
    // The client may disconnect before reading the whole response.
    socket.on('error', () => undefined);
    // Kubernetes refuses with either of two statuses, or accepts the connection and then reports the error.
    const status = ['500 Refused', '404 Not Found'][refused - 1];
    if (refused === 3) socket.destroy();
    else if (status !== undefined) socket.end(`HTTP/1.1 ${status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n`);
    else sockets.handleUpgrade(request, socket, head, (peer) => peer.send(podIsUnknown, () => peer.close()));
  });
  const url = `ws://127.0.0.1:${await listenLocally(server)}/exec`;
  const clusterClient = {
    execTarget: () => Promise.resolve({ url, options: {}, node: 'cp1' }),
  } as unknown as KubernetesClusterClient;
  const programCache = { program: { name: '0.1.0-a' } } as unknown as ProgramCache;
  const interrupted = new AbortController();
  const agent = { pod: 'a', ready: true, program: '0.1.0-a' };
  const node: ClusterNodeInfo = { name: 'cp1', addresses: [], agent };

  const courier = new PodProgramUploader(clusterClient, programCache, interrupted.signal);
  courier.startUploads([node]);
  while (refused < 5) await once(server, 'upgrade');
  expect(courier.stateOf(node)).toBe('under way');
  interrupted.abort(new Error('interrupted'));
  await courier[Symbol.asyncDispose]();
  expect(courier.stateOf(node)).toMatchObject({ name: 'Failure' });
}, 20_000);
