/** A real agent beside a real etcd whose configuration names the agent's ports. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { freePort } from '../support/local/free-ports.ts';
import { LoneAgent } from '../support/local/lone-agent.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { eventually } from '../support/local/until.ts';

/** An address of its own, so that the test can use the real port numbers. */
const host = `127.82.${(process.pid >> 8) & 255}.${(process.pid % 254) + 1}`;
const textAt = async (port: number, path: string) => await (await fetch(`http://${host}:${port}${path}`)).text();

async function isFree(port: number): Promise<boolean> {
  await using server = createServer().listen({ host, port });
  return await once(server, 'listening').then(
    () => true,
    () => false,
  );
}

class Node implements AsyncDisposable {
  readonly root = temporaryFolder();
  readonly #stack = new AsyncDisposableStack();
  readonly #config = join(this.root, 'var/lib/rancher/k3s/server/db/etcd/config');

  /** Writes etcd's configuration as k3s does, but without TLS. */
  configure(ports: { readonly http: number; readonly metrics: number }): void {
    const url = (port: number) => `http://${host}:${port}`;
    mkdirSync(join(this.#config, '..'), { recursive: true });
    const options = {
      name: 'one',
      'data-dir': join(this.root, 'data'),
      'listen-client-urls': url(2379),
      'advertise-client-urls': url(2379),
      'listen-peer-urls': url(2380),
      'initial-advertise-peer-urls': url(2380),
      'initial-cluster': `one=${url(2380)}`,
      'listen-metrics-urls': url(ports.metrics),
      'listen-client-http-urls': url(ports.http),
    };
    writeFileSync(this.#config, JSON.stringify(options));
  }

  async startAgent(metricsPort: number): Promise<LoneAgent> {
    const agent = await LoneAgent.start({
      KUBECTL_ETCD_PROCESS_DIR: undefined,
      KUBECTL_ETCD_HOST_ROOT: this.root,
      KUBECTL_ETCD_LISTEN: host,
      KUBECTL_ETCD_METRICS: `${host}:${metricsPort}`,
    });
    return this.#stack.use(agent);
  }

  async expectEtcdToStart(httpPort: number): Promise<void> {
    const etcd = spawn(join(await directoryOfEtcd('3.5'), 'etcd'), [`--config-file=${this.#config}`], {
      stdio: 'ignore',
    });
    this.#stack.defer(async () => {
      if (etcd.kill('SIGKILL')) await once(etcd, 'exit');
    });
    await eventually(async () => expect(await textAt(httpPort, '/health')).toContain('"health":"true"'), 20_000);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
  }
}

const expectMetricsAt = (port: number) =>
  eventually(async () => expect(await textAt(port, '/metrics')).toContain('kubectl_etcd_agent_info'), 20_000);

test("leaves port 2382 to k3s's stopped etcd, and serves metrics on 2388", async () => {
  await using node = new Node();
  node.configure({ http: 2382, metrics: 2381 });
  await node.startAgent(2382);
  await expectMetricsAt(2388);
  await node.expectEtcdToStart(2382);
}, 60_000);

test("gives up both of its ports when etcd's configuration starts to name them", async () => {
  await using node = new Node();
  const metrics = await freePort(host);
  const agent = await (await node.startAgent(metrics)).enroll();
  await expectMetricsAt(metrics);
  expect(await isFree(agent.port)).toBe(false);
  node.configure({ http: agent.port, metrics });
  await eventually(async () => expect([await isFree(agent.port), await isFree(metrics)]).toEqual([true, true]), 20_000);
  await node.expectEtcdToStart(agent.port);
}, 60_000);
