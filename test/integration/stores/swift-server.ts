/**
 * A real S3 server for tests: OpenStack Swift from Debian, with its four services, the S3 API and the memcached that it
 * needs for authentication. It has one device and one replica. All its files are in a temporary directory that is
 * deleted when it stops.
 */
import { CreateBucketCommand, S3Client } from '@aws-sdk/client-s3';
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { run } from '../../lab/command.ts';
import { installPackages } from '../../lab/packages.ts';
import { answers } from './service.ts';
import { mountForAttributes } from './mount-for-attributes.ts';

export const swiftPackages = ['swift-proxy', 'swift-account', 'swift-container', 'swift-object', 'memcached'];

export interface SwiftServer {
  /** The server's URL, `http://ADDRESS:PORT`. */
  readonly endpoint: string;
  readonly port: number;
  readonly region: string;
  readonly credentials: { readonly kind: 's3'; readonly accessKeyId: string; readonly secretAccessKey: string };
  /** Holds the server's files. */
  readonly directory: string;
  stop(): Promise<void>;
}

export async function makeBucket(
  { endpoint, region, credentials }: Pick<SwiftServer, 'endpoint' | 'region' | 'credentials'>,
  bucket: string,
): Promise<void> {
  const client = new S3Client({ endpoint, region, credentials, forcePathStyle: true });
  await client.send(new CreateBucketCommand({ Bucket: bucket }));
  client.destroy();
}

const services = ['account', 'container', 'object'] as const;

/** @param options.address the listen address: loopback, or the lab's bridge so that nodes can reach it. */
export async function startSwift(
  options: { readonly address?: string; readonly port?: number; readonly directory?: string } = {},
): Promise<SwiftServer> {
  const { address = '127.0.0.1' } = options;
  await installPackages(swiftPackages);
  const directory = await mkdtemp(join(options.directory ?? tmpdir(), 'swift-'));
  const unmount = await mountForAttributes(directory);
  const [cachePort = 0, ...ports] = await freePorts(4);
  const [proxyPort = 0] = await freePorts(1, address);
  const port = options.port ?? proxyPort;
  const children: ChildProcess[] = [];
  const stop = async () => {
    await Promise.all(children.map(killAndWait));
    await unmount();
    await rm(directory, { recursive: true, force: true });
  };
  try {
    await writeConfiguration({ directory, address, port, ports, cachePort });
    const programs = [
      ['memcached', '-u', 'root', '-l', '127.0.0.1', '-p', String(cachePort), '-U', '0', '-m', '16'],
      ...[...services, 'proxy'].map((service) => [
        `swift-${service}-server`,
        join(directory, `${service}-server.conf`),
      ]),
    ];
    for (const [program = '', ...parameters] of programs) {
      // Use a separate process group, so that the server survives Ctrl-C while the test cleans up.
      const child = spawn(program, parameters, { stdio: 'ignore', detached: true });
      child.on('error', () => undefined);
      children.push(child);
    }
    const endpoint = `http://${address}:${port}`;
    await answers(`${endpoint}/healthcheck`, children);
    for (const other of ports) await answers(`http://127.0.0.1:${other}/healthcheck`, children);
    return {
      endpoint,
      port,
      region: 'us-east-1',
      credentials: { kind: 's3', accessKeyId: 'test:tester', secretAccessKey: 'testing' },
      directory,
      stop,
    };
  } catch (error) {
    await stop();
    throw error;
  }
}

async function writeConfiguration(options: {
  readonly directory: string;
  readonly address: string;
  readonly port: number;
  readonly ports: readonly number[];
  readonly cachePort: number;
}): Promise<void> {
  const { directory, address, port, ports, cachePort } = options;
  await mkdir(join(directory, 'devices/d1'), { recursive: true });
  const common = (listen: string, at: number) =>
    [
      '[DEFAULT]',
      `bind_ip = ${listen}`,
      `bind_port = ${at}`,
      `swift_dir = ${directory}`,
      `devices = ${join(directory, 'devices')}`,
      'mount_check = false',
      'user = root',
      'workers = 0',
      // There is no syslog here.
      `log_address = ${join(directory, 'no-log')}`,
      'log_level = ERROR',
      // Use long timeouts, because test machines have two cores and run other tests too.
      'conn_timeout = 10',
      'node_timeout = 60',
      'client_timeout = 60',
      'container_update_timeout = 60',
      '',
    ].join('\n');
  const files: Record<string, string> = {
    'swift.conf': '[swift-hash]\nswift_hash_path_suffix = tests\nswift_hash_path_prefix = tests\n',
    'proxy-server.conf': `${common(address, port)}
[pipeline:main]
pipeline = catch_errors gatekeeper healthcheck cache listing_formats s3api tempauth slo dlo proxy-server
[app:proxy-server]
use = egg:swift#proxy
account_autocreate = true
conn_timeout = 10
node_timeout = 60
recoverable_node_timeout = 60
[filter:s3api]
use = egg:swift#s3api
location = us-east-1
[filter:cache]
use = egg:swift#memcache
memcache_servers = 127.0.0.1:${cachePort}
[filter:tempauth]
use = egg:swift#tempauth
user_test_tester = testing .admin
user_test_reader = reading
${['catch_errors', 'gatekeeper', 'healthcheck', 'listing_formats', 'slo', 'dlo']
  .map((name) => `[filter:${name}]\nuse = egg:swift#${name}`)
  .join('\n')}
`,
  };
  services.forEach((service, index) => {
    files[`${service}-server.conf`] = `${common('127.0.0.1', ports[index] ?? 0)}
[pipeline:main]
pipeline = healthcheck ${service}-server
[app:${service}-server]
use = egg:swift#${service}
[filter:healthcheck]
use = egg:swift#healthcheck
`;
  });
  for (const [name, text] of Object.entries(files)) await writeFile(join(directory, name), text);
  await run(['/usr/bin/python3', '-c', makeRings, directory, ...ports.map(String)]);
}

/** A script that does the work of swift-ring-builder in one process instead of nine. */
const makeRings = `
import sys
from swift.common.ring import RingBuilder
for service, port in zip(('account', 'container', 'object'), sys.argv[2:]):
    builder = RingBuilder(4, 1, 1)
    builder.add_dev(dict(id=0, region=1, zone=1, ip='127.0.0.1', port=int(port), device='d1', weight=1,
                         replication_ip='127.0.0.1', replication_port=int(port), meta=''))
    builder.rebalance()
    builder.get_ring().save(sys.argv[1] + '/' + service + '.ring.gz')
`;
import { freePorts } from '../../support/local/free-ports.ts';
import { killAndWait } from '../../support/local/kill-and-wait.ts';
