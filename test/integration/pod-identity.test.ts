/** Tests that a scheduled backup uses the proxy and the cloud identity that the agent's pod passes on to the agent. */
import { expect, test } from '@jest/globals';
import { once } from 'node:events';
import { readFile, rm, stat, writeFile } from 'node:fs/promises';
import { createServer, request, type Server } from 'node:http';
import { connect, type AddressInfo } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { text } from 'node:stream/consumers';
import { readConfiguration } from '../../agent/configuration.ts';
import { copyPodIdentityTokens, podIdentityEnvVars } from '../../agent/install/pod-identity.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';
import { startGoogleServer } from './stores/google-server.ts';

async function serve(stack: AsyncDisposableStack, server: Server): Promise<string> {
  stack.use(server.listen(0, '127.0.0.1'));
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

test("the agent gets the pod's role and a private, current copy of its token, but no keys", async () => {
  const work = temporaryFolder();
  const [token, folder] = [join(work, 'token'), join(work, 'identity')];
  const ofPod = { AWS_ROLE_ARN: 'role', AWS_WEB_IDENTITY_TOKEN_FILE: token, AWS_SECRET_ACCESS_KEY: 'secret' };
  const copy = join(folder, 'AWS_WEB_IDENTITY_TOKEN_FILE');
  expect(podIdentityEnvVars(ofPod, folder)).toEqual({ AWS_ROLE_ARN: 'role', AWS_WEB_IDENTITY_TOKEN_FILE: copy });
  for (const version of ['first', 'renewed']) {
    await writeFile(token, version);
    await copyPodIdentityTokens(ofPod, folder);
    expect(await readFile(copy, 'utf8')).toBe(version);
  }
  expect((await stat(copy)).mode & 0o777).toBe(0o600);
  await copyPodIdentityTokens({}, folder);
  await expect(stat(copy)).rejects.toMatchObject({ code: 'ENOENT' });
});

testAll(
  "a schedule's backup goes through the pod's proxy, with the pod's identity",
  async () => {
    await using stack = new AsyncDisposableStack();
    const work = temporaryFolder();
    const google = await startGoogleServer('etcd', (authorization) => authorization === 'Bearer of-the-pod');
    stack.defer(() => google.stop());
    const tokenServer = createServer((asked, answer) => {
      void text(asked).then((body) => {
        const isKnown = new URLSearchParams(body).get('subject_token') === 'projected';
        answer.writeHead(isKnown ? 200 : 400, { 'content-type': 'application/json' });
        answer.end(JSON.stringify({ access_token: 'of-the-pod', expires_in: 3600 }));
      });
    });
    const tokens = new URL(await serve(stack, tokenServer));
    const proxyServer = createServer((asked, answer) => {
      const { url = '', method, headers } = asked;
      if (!url.startsWith(`${google.endpoint}/`)) return void answer.writeHead(403).end();
      const passed = request(url, { method, headers: { ...headers, via: 'proxy' }, agent: false }, (reply) =>
        reply.pipe(answer.writeHead(reply.statusCode ?? 502, reply.headers)),
      );
      asked.pipe(passed.on('error', () => answer.destroy()));
    });
    let tunnels = 0;
    proxyServer.on('connect', ({ url }, near) => {
      if (url !== tokens.host) return void near.destroy();
      tunnels += 1;
      const far = connect(Number(tokens.port), tokens.hostname, () => near.write('HTTP/1.1 200 OK\r\n\r\n'));
      pipeline(near, far, near, () => undefined);
    });
    const proxy = await serve(stack, proxyServer);

    const [token, identity] = [join(work, 'token'), join(work, 'identity.json')];
    await writeFile(token, 'projected');
    const federation = {
      type: 'external_account',
      audience: 'pool',
      subject_token_type: 'urn:ietf:params:oauth:token-type:jwt',
      token_url: tokens.href,
      credential_source: { file: token },
    };
    await writeFile(identity, JSON.stringify(federation));
    const ofPod = { HTTP_PROXY: proxy, GOOGLE_APPLICATION_CREDENTIALS: identity };
    await copyPodIdentityTokens(ofPod, join(work, 'copies'));
    // Delete the originals, because a real agent can't see the pod's files.
    for (const path of [token, identity]) await rm(path);

    const etcdDirectory = await directoryOfEtcd();
    const cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, members: 1, tls: true });
    stack.defer(() => cluster.stop());
    await cluster.killAgent('n1');
    await cluster.restartAgent('n1', {
      ...readConfiguration(ofPod).variables,
      ...podIdentityEnvVars(ofPod, join(work, 'copies')),
      METADATA_SERVER_DETECTION: 'none',
    });
    const environment = { ...cluster.environment, HOME: work, METADATA_SERVER_DETECTION: 'none' };
    for (const line of [
      `store add cloud gs://etcd/a --endpoint ${google.endpoint} --no-encryption`,
      'schedule set main --store cloud --every 24h',
      'schedule run main',
    ]) {
      expectCode(await runPlugin(line.split(' '), { environment }), 0);
    }
    expect(new Set(google.asked.map(({ via }) => via))).toEqual(new Set(['proxy']));
    expect(tunnels).toBeGreaterThan(0);
  },
  240_000,
);
