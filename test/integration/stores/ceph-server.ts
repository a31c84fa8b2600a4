/**
 * Runs Ceph's gateway, with a monitor and one in-memory disk, as a second real S3 server. It is the only S3 server in
 * Debian with versioning and object lock. All its files are in a temporary directory that is deleted when it stops.
 */
import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { appendFile, mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { run } from '../../lab/command.ts';
import { installPackages } from '../../lab/packages.ts';
import { answers } from './service.ts';
import { freePorts } from '../../support/local/free-ports.ts';
import { killAndWait } from '../../support/local/kill-and-wait.ts';

export const cephPackages = ['ceph-mon', 'ceph-osd', 'ceph-common', 'radosgw'];

interface CephKeys {
  readonly kind: 's3';
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
}

export interface CephServer {
  /** The server's URL, `http://127.0.0.1:PORT`. */
  readonly endpoint: string;
  readonly credentials: CephKeys;
  /** Adds a user without permissions. Bucket policies refer to it as `arn:aws:iam:::user/NAME`. */
  addUser(name: string): Promise<CephKeys>;
  stop(): Promise<void>;
}

export async function startCeph(): Promise<CephServer> {
  await installPackages(cephPackages);
  const directory = await mkdtemp(join(tmpdir(), 'ceph-'));
  const at = (name: string) => join(directory, name);
  const [monitorPort = 0, port = 0] = await freePorts(2);
  const [cluster, disk] = [randomUUID(), randomUUID()];
  await writeFile(at('ceph.conf'), configuration({ directory, cluster, monitorPort, port }));
  for (const folder of ['mon', 'osd', 'rgw']) await mkdir(at(folder));
  const own = (...argv: string[]) => run([...argv, '--conf', at('ceph.conf')]);
  const children: ChildProcess[] = [];
  const serve = (program: string, ...argv: string[]) => {
    const whole = [...argv, '--conf', at('ceph.conf'), '-f'];
    // Use a separate process group, so that the server survives Ctrl-C while the test cleans up.
    children.push(spawn(program, whole, { stdio: 'ignore', detached: true }));
  };
  const stop = async () => {
    await Promise.all(children.map(killAndWait));
    await rm(directory, { recursive: true, force: true });
  };
  const addUser = async (name: string) => {
    const [accessKeyId, secretAccessKey] = [`AKIA${name.toUpperCase()}`, `only-for-${name}`];
    const keys = [`--access-key=${accessKeyId}`, `--secret-key=${secretAccessKey}`];
    await own('radosgw-admin', 'user', 'create', `--uid=${name}`, `--display-name=${name}`, ...keys);
    return { kind: 's3', accessKeyId, secretAccessKey } as const;
  };
  try {
    const everything = ['mon', 'osd'].flatMap((service) => ['--cap', service, 'allow *']);
    await run(['ceph-authtool', '--create-keyring', at('keyring'), '--gen-key', '-n', 'mon.', ...everything]);
    await run(['ceph-authtool', at('keyring'), '--gen-key', '-n', 'client.admin', ...everything]);
    const address = `[v2:127.0.0.1:${monitorPort}]`;
    await run(['monmaptool', '--create', '--addv', 'a', address, '--fsid', cluster, at('monmap')]);
    await own('ceph-mon', '--mkfs', '-i', 'a', '--monmap', at('monmap'), '--keyring', at('keyring'));
    serve('ceph-mon', '-i', 'a');
    await own('ceph', 'osd', 'new', disk);
    const key = await own('ceph', 'auth', 'get-or-create', 'osd.0', 'mon', 'allow profile osd', 'osd', 'allow *');
    await appendFile(at('keyring'), `${key}\n`);
    await own('ceph-osd', '--mkfs', '-i', '0', '--osd-uuid', disk);
    serve('ceph-osd', '-i', '0');
    const credentials = await addUser('test');
    serve('radosgw', '-n', 'client.admin', '--keyring', at('keyring'));
    const endpoint = `http://127.0.0.1:${port}`;
    await answers(endpoint, children);
    return { endpoint, credentials, addUser, stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

function configuration(options: {
  readonly directory: string;
  readonly cluster: string;
  readonly monitorPort: number;
  readonly port: number;
}): string {
  const { directory, cluster, monitorPort, port } = options;
  return `[global]
fsid = ${cluster}
mon host = v2:127.0.0.1:${monitorPort}
mon initial members = a
public addr = 127.0.0.1
cluster addr = 127.0.0.1
run dir = ${directory}
admin socket = ${directory}/$name.asok
log file =
keyring = ${directory}/keyring
mon data = ${directory}/mon
osd data = ${directory}/osd
osd objectstore = memstore
memstore device bytes = 1073741824
osd pool default size = 1
osd pool default min size = 1
osd pool default pg num = 1
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
mon allow pool size one = true
mon data avail crit = 0
rgw rados pool pg num min = 1
rgw data = ${directory}/rgw
rgw frontends = beast endpoint=127.0.0.1:${port}
`;
}
