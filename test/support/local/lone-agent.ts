/** One real agent process without etcd, for testing enrolment and its network port. */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { isSocketListening } from '../../../agent/runtime/socket.ts';
import { generatePemKeyPair, type CertificateAndKey } from '../../../core/cluster/access/certificates.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { connectByAccessFile } from '../../../plugin/connect/agent/access-file.ts';
import { askAnyAgent } from '../../../plugin/connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { enrollNodes } from '../../../plugin/deliver/enroll/enroll.ts';
import { freePort } from './free-ports.ts';
import { killAndWait } from './kill-and-wait.ts';
import { agentProgram } from './local-cluster.ts';
import { until } from './until.ts';

export interface Person extends CertificateAndKey {
  readonly authority: string;
  readonly serial: string;
}

export class LoneAgent implements AsyncDisposable {
  readonly node: string;
  readonly directory: string;
  readonly port: number;
  readonly process: ChildProcess;
  readonly connection: ClusterConnection;
  authority: CertificateAndKey = { certificate: '', key: '' };

  private constructor(options: Pick<LoneAgent, 'node' | 'directory' | 'port' | 'process' | 'connection'>) {
    ({
      node: this.node,
      directory: this.directory,
      port: this.port,
      process: this.process,
      connection: this.connection,
    } = options);
  }

  /** @param environment overrides the defaults. An undefined value removes the variable. */
  static async start(environment: Record<string, string | undefined> = {}, node = 'cp1'): Promise<LoneAgent> {
    const directory = mkdtempSync('/tmp/kea-');
    const port = await freePort();
    const log = openSync(join(directory, 'agent.log'), 'a');
    const process_ = spawn(agentProgram, ['serve'], {
      env: {
        ...process.env,
        NODE_NAME: node,
        NODE_OPTIONS: '--max-semi-space-size=1 --max-old-space-size=512',
        KUBECTL_ETCD_SOCKET: join(directory, 'agent.sock'),
        KUBECTL_ETCD_PROCESS_DIR: directory,
        KUBECTL_ETCD_STATE: join(directory, 'state'),
        KUBECTL_ETCD_LISTEN: '127.0.0.1',
        KUBECTL_ETCD_PORT: String(port),
        ...environment,
      },
      stdio: ['ignore', log, log],
    });
    await once(process_, 'spawn');
    await until(() => isSocketListening(join(directory, 'agent.sock')), {
      timeoutMs: 30_000,
      why: () => readFileSync(join(directory, 'agent.log'), 'utf8'),
    });
    const file = join(directory, 'sockets.json');
    const cluster = { name: 'local' };
    writeFileSync(file, JSON.stringify({ formatVersion: 1, cluster, nodes: [{ name: node, socket: 'agent.sock' }] }));
    const connection = await connectByAccessFile(file, AbortSignal.timeout(10_000));
    return new LoneAgent({ node, directory, port, process: process_, connection });
  }

  /** Enrols the agent, as `install` does. */
  async enroll(): Promise<this> {
    const signal = AbortSignal.timeout(10_000);
    const { failures } = await enrollNodes({
      connection: this.connection,
      clusterName: 'local',
      apiServer: undefined,
      signal,
    });
    for (const failure of failures.values()) throw failure;
    this.authority = await askAnyAgent(this.connection, accessApi.getAuthority.request(), signal);
    return this;
  }

  async person(name: string, lifeSeconds = 3_600): Promise<Person> {
    const { key, publicKey } = generatePemKeyPair();
    const request = accessApi.issueCertificate.request({ body: { publicKey, name, lifeSeconds } });
    const signal = AbortSignal.timeout(10_000);
    const reply = await askAnyAgent(this.connection, request, signal);
    return { certificate: reply.certificate, key, authority: reply.authority, serial: reply.record.serial };
  }

  /** The process's peak resident memory, including the pages of its binary. */
  get peakBytes(): number {
    const status = readFileSync(`/proc/${this.process.pid ?? 0}/status`, 'utf8');
    return Number(/^VmHWM:\s+(\d+) kB/m.exec(status)?.[1]) * 1024;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await killAndWait(this.process);
    rmSync(this.directory, { recursive: true, force: true });
  }
}
