import { spawn } from 'node:child_process';
import { randomBytes, generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { open, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { Database } from '../../../core/data/bbolt/database.ts';
import { advise, refusalFailure, Failure, messageOf } from '../../../core/base/errors/failure.ts';
import { parseBoundedYaml } from '../../../core/base/files/bounded-yaml.ts';
import { formatSize } from '../../../core/base/files/format-size.ts';
import { hostSearchPath } from '../../../core/base/files/host-path.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { getStringAtPath, getValueAtPath } from '../../../core/data/kubernetes/fields.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import type { ApiServerProgram } from '../../api-server/api-server-program.ts';
import { exitReasonFromLog } from '../../control-plane/log-errors.ts';
import type { EtcdProgram } from '../../etcd-tools/find-etcd.ts';
import { withStandaloneMember } from '../../etcd-tools/standalone-member.ts';
import type { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { pathExists } from '../../host/fs/paths.ts';
import type { HostNode, HostFilesystem } from '../../host/fs/root.ts';
import { wrapCommandForHost } from '../../host/host-commands.ts';
import { readAvailableMemoryBytes } from '../../inspect/needs/memory.ts';
import { relaySocket, securePort } from './relay.ts';
import { ScratchApiClient } from './scratch-api.ts';

/** The memory that etcd and the API server need without any data. */
const baseMemoryBytes = 384 * 1024 ** 2;
/** Memory that is always reserved for the real control plane. */
const reservedMemoryBytes = 256 * 1024 ** 2;
/** The name and URLs of the scratch member; the URLs are never dialled. */
export const scratchMember = { name: 'drill', peerUrls: ['http://127.0.0.1:2380'] } as const;

export interface ScratchCluster extends HostNode {
  readonly etcd: EtcdProgram;
  readonly apiServer: ApiServerProgram;
  /** A directory that only root can access. The caller deletes it. */
  readonly folder: string;
  /** Either restored data, which etcd will modify, or a nonexistent path for an empty etcd. */
  readonly dataDir: string;
  /** Called before the API server starts. */
  readonly fill?: (client: MemberClient) => Promise<void>;
  readonly signal: AbortSignal;
}

/**
 * Runs an etcd and a read-only API server at low priority, in a network of their own. Stops them if the node runs short of
 * memory. Both have exited when this returns.
 */
export async function withScratchCluster<Result>(
  cluster: ScratchCluster,
  use: (api: ScratchApiClient) => Promise<Result>,
): Promise<Result> {
  const { etcd, apiServer, folder, dataDir, root, node } = cluster;
  const databasePath = join(dataDir, 'member/snap/db');
  if (await pathExists(databasePath)) await hideLeaseAlarmAuthBuckets(databasePath);
  using network = await createNetworkNamespace(cluster);
  const lowMemoryController = new AbortController();
  using _memoryCheckTimer = setInterval(() => {
    requireMemory(reservedMemoryBytes, cluster).catch((error: unknown) => lowMemoryController.abort(error));
  }, 1_000);
  const signal = AbortSignal.any([cluster.signal, lowMemoryController.signal]);
  return await withStandaloneMember(
    {
      ...scratchMember,
      data: 'built',
      program: { ...etcd, argvPrefix: [...network.argvPrefix, ...etcd.argvPrefix] },
      dataDir,
      walDir: undefined,
      clientUrls: ['http://127.0.0.1:2379'],
      folder,
      isLowPriority: true,
      next: advise`check the disk and memory of ${node}; check the snapshot: $ kubectl etcd snapshot verify SNAPSHOT`,
      signal,
    },
    async (client) => {
      await cluster.fill?.(client);
      return await withScratchApiServer({ program: apiServer, network, folder, root, node, signal }, use);
    },
  );
}

/**
 * Checks that the node has enough memory. Allows twice the database size, because the API server caches all pods and
 * Secrets, which are larger once decoded.
 * @throws {Failure} `no-memory`.
 */
export async function assertMemoryForScratchCluster(databaseBytes: number, host: HostNode): Promise<void> {
  await requireMemory(reservedMemoryBytes + baseMemoryBytes + 2 * databaseBytes, host);
}

async function requireMemory(neededBytes: number, { root, node }: HostNode): Promise<void> {
  const availableBytes = await readAvailableMemoryBytes(root);
  if (availableBytes === undefined || availableBytes >= neededBytes) return;
  throw refusalFailure({
    reason: 'no-memory',
    what: 'not enough memory for a temporary API server beside the real one',
    node,
    why: `${formatSize(neededBytes)} is needed, but only ${formatSize(availableBytes)} is available`,
    next: advise`use another node; or read objects without an API server: $ kubectl etcd snapshot get SNAPSHOT RESOURCE NAME`,
  });
}

/**
 * Hides three things in a scratch copy of the database, without touching its keys: leases (they would expire and delete
 * events), alarms, and the authentication setting (it would lock out the API server). Renames each of these buckets by
 * decrementing the last letter of its name, which keeps the names sorted. etcd then creates an empty bucket under the
 * old name.
 */
export async function hideLeaseAlarmAuthBuckets(scratchDatabase: string): Promise<void> {
  const lastLetterByOffset = new Map<number, number>();
  {
    await using source = await openFile(scratchDatabase);
    const { root } = await Database.open(source);
    for (const name of ['alarm', 'auth', 'lease']) {
      const bucket = await root.find(Buffer.from(name));
      if (bucket !== undefined) {
        lastLetterByOffset.set(
          bucket.page.location.offset + bucket.page.keyEnd(bucket.first) - 1,
          name.charCodeAt(name.length - 1),
        );
      }
    }
  }
  await using file = await open(scratchDatabase, 'r+');
  for (const [offset, letter] of lastLetterByOffset) await file.write(Buffer.of(letter - 1), 0, 1, offset);
}

const readyTimeoutMs = 120_000;
/**
 * The readiness probe. It excludes checks that fail when some values can't be decrypted, since the other values can
 * still be read.
 */
const readyPath = '/readyz?exclude=informer-sync&exclude=kms-providers&exclude=kms-provider-0';

/**
 * Runs kube-apiserver in the private network, against the etcd whose socket is in `folder`. The server has exited when
 * this returns.
 * @throws {Failure} `scratch-api-server-failed`, with the end of its log.
 */
async function withScratchApiServer<Result>(
  options: HostNode & {
    readonly program: ApiServerProgram;
    readonly network: NetworkNamespace;
    readonly folder: string;
    readonly signal: AbortSignal;
  },
  use: (api: ScratchApiClient) => Promise<Result>,
): Promise<Result> {
  const { program, network, folder, node } = options;
  const token = randomBytes(32).toString('hex');
  const flags = await prepareApiServerFlags({ ...options, token });
  const [path = '', ...args] = [
    ...network.argvPrefix,
    ...(await readAgentCommand()),
    'relay',
    folder,
    program.path,
    ...flags,
  ];
  const relay = spawn(path, args, { detached: true, stdio: ['pipe', 'ignore', 'pipe'] });
  const stopController = new AbortController();
  let output = '';
  const stop = (why: string) =>
    stopController.abort(
      new Failure({
        reason: 'scratch-api-server-failed',
        what: "the node's kube-apiserver cannot run on this data",
        node,
        why,
        next: advise`read objects without an API server: $ kubectl etcd snapshot get SNAPSHOT RESOURCE NAME`,
      }),
    );
  const kill = () => {
    try {
      // Kill the whole process group: the API server is still running if only the relay was killed.
      if (relay.pid !== undefined) process.kill(-relay.pid, 'SIGKILL');
    } catch {
      // Every process in the group has already exited.
    }
  };
  const relayExited = once(relay.once('exit', kill), 'close').then(
    () => stop(describeExit(output)),
    (error: unknown) => stop(String(error)),
  );
  const signal = AbortSignal.any([options.signal, stopController.signal]);
  try {
    relay.stderr.setEncoding('utf8').on('data', (text: string) => (output = (output + text).slice(-64 * 1024)));
    return await pollUntil({ timeoutMs: readyTimeoutMs, intervalMs: 100, signal }, async (hasTimedOut) => {
      const caPem = await readFile(join(folder, 'apiserver.crt'), 'utf8').catch(() => '');
      using api = new ScratchApiClient({ socketPath: join(folder, relaySocket), token, authority: caPem, signal });
      const response = await api.get(readyPath).catch((error: unknown) => ({ body: messageOf(error) }));
      if (typeof response === 'string') return await use(api);
      const failingChecks = response.body.match(/^\[-\]\S+/gm)?.join(', ') ?? response.body.slice(0, 200);
      if (hasTimedOut()) stop(`it is not ready after ${readyTimeoutMs / 1000} s: ${failingChecks}`);
      return keepPolling;
    });
  } catch (error) {
    signal.throwIfAborted();
    throw error;
  } finally {
    if (!stopController.signal.aborted || relay.exitCode === null) kill();
    await relayExited;
  }
}

/** The command that started this agent, without the agent's arguments. It may begin with a dynamic loader. */
export async function readAgentCommand(): Promise<readonly string[]> {
  const args = (await readFile('/proc/self/cmdline', 'utf8')).split('\0').slice(0, -1);
  return args.slice(0, args.length - (process.argv.length - 2));
}

function describeExit(output: string): string {
  const lines = output.split('\n');
  return (
    exitReasonFromLog(lines) ??
    lines.findLast((line) => line.startsWith('nsenter: ')) ??
    'it stopped, possibly because memory ran out'
  );
}

/** The real API server's flags that decide which resources exist and where they are stored. No others are copied. */
const copiedFlags = ['etcd-prefix', 'feature-gates', 'runtime-config', 'emulated-version', 'service-cluster-ip-range'];
const readerUser = 'snapshot-reader';

/** Writes the scratch API server's throwaway credentials and its policy to the folder. @returns its flags. */
async function prepareApiServerFlags(options: {
  readonly program: ApiServerProgram;
  readonly root: HostFilesystem;
  readonly folder: string;
  readonly token: string;
}): Promise<string[]> {
  const { program, root, folder, token } = options;
  const writePrivateFile = async (name: string, content: string | Buffer) => {
    await writeFile(join(folder, name), content, { mode: 0o600 });
    return name;
  };
  const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const serviceAccountKeyFile = await writePrivateFile(
    'accounts.key',
    privateKey.export({ type: 'sec1', format: 'pem' }),
  );
  const encryptionConfig = await readEncryptionConfig(program, root);
  return [
    ...copiedFlags.flatMap((name) => (program.flags.has(name) ? `--${name}=${program.flags.get(name) ?? ''}` : [])),
    ...(encryptionConfig === undefined
      ? []
      : [`--encryption-provider-config=${await writePrivateFile('encryption.json', encryptionConfig)}`]),
    '--etcd-servers=unix://client:0',
    '--etcd-compaction-interval=0',
    '--bind-address=127.0.0.1',
    // This flag doesn't accept a loopback address. Use one that is reserved for documentation; it is never dialled.
    '--advertise-address=192.0.2.1',
    `--secure-port=${securePort}`,
    '--cert-dir=.',
    '--anonymous-auth=false',
    `--token-auth-file=${await writePrivateFile('tokens.csv', `${token},${readerUser},${readerUser}\n`)}`,
    // Use ABAC, because with RBAC the snapshot's own bindings would apply, and the server would rewrite its default
    // roles.
    '--authorization-mode=ABAC',
    `--authorization-policy-file=${await writePrivateFile('policy.jsonl', abacPolicy)}`,
    `--service-account-key-file=${serviceAccountKeyFile}`,
    `--service-account-signing-key-file=${serviceAccountKeyFile}`,
    '--service-account-issuer=https://snapshot.invalid',
    '--admission-control=AlwaysAdmit',
    '--endpoint-reconciler-type=none',
    '--enable-priority-and-fairness=false',
    '--watch-cache=false',
    '--profiling=false',
  ];
}

/**
 * The ABAC policy: read-only access, plus access reviews. Reviews store nothing, and tools such as k9s use them to
 * discover their permissions.
 */
const abacPolicy = [
  { apiGroup: '*', namespace: '*', resource: '*', nonResourcePath: '*', readonly: true },
  { apiGroup: 'authorization.k8s.io', resource: 'selfsubjectaccessreviews' },
  { apiGroup: 'authorization.k8s.io', resource: 'selfsubjectrulesreviews' },
]
  .map((rule) => ({
    apiVersion: 'abac.authorization.kubernetes.io/v1beta1',
    kind: 'Policy',
    spec: { user: readerUser, ...rule },
  }))
  .map((rule) => `${JSON.stringify(rule)}\n`)
  .join('');

/** The real encryption configuration, with KMS plugin sockets mapped from container paths to host paths. */
async function readEncryptionConfig(
  { flags, hostPath }: ApiServerProgram,
  root: HostFilesystem,
): Promise<string | undefined> {
  const configPath = flags.get('encryption-provider-config');
  if (configPath === undefined || configPath === '') return undefined;
  const configuration = parseBoundedYaml(await root.readText(hostPath(configPath) ?? configPath));
  const providers = [getValueAtPath(configuration, ['resources'])]
    .flat()
    .flatMap((rule) => getValueAtPath(rule, ['providers']));
  for (const kms of providers.map((provider) => getValueAtPath(provider, ['kms']))) {
    const socket = /^unix:\/\/(\/[^@].*)/.exec(getStringAtPath(kms, 'endpoint') ?? '')?.[1];
    if (socket !== undefined) {
      Object.assign(kms as object, { endpoint: `unix://${await root.localPath(hostPath(socket) ?? socket)}` });
    }
  }
  return JSON.stringify(configuration);
}

interface NetworkNamespace extends Disposable {
  /** Prefix that makes a command run inside the network namespace. */
  readonly argvPrefix: readonly string[];
}

/**
 * Creates a network namespace with only a loopback device. A shell on the host keeps the namespace alive until
 * disposal, or until the agent dies, which closes the shell's input.
 * @throws {Failure} `no-private-network`.
 */
async function createNetworkNamespace({ root, node }: HostNode): Promise<NetworkNamespace> {
  const script = 'ip link set lo up && echo "$$ $(command -v nsenter)" && read -r _';
  const hostRoot = root.isOwn ? '/' : await root.localPath('/');
  const [program = '', ...args] = await wrapCommandForHost(hostRoot, ['unshare', '--net', 'sh', '-c', script]);
  const shell = spawn(program, args, { env: { PATH: hostSearchPath } });
  try {
    const shellFailure = Promise.all([text(shell.stderr), once(shell, 'close')]).then(([stderr]) => {
      throw new Error(stderr.trim());
    });
    const [line] = (await Promise.race([once(shell.stdout, 'data'), shellFailure])) as [Buffer];
    const [pid = '', hostNsenter = ''] = line.toString().trim().split(' ');
    if (hostNsenter === '') throw new Error('nsenter is not installed');
    // If the agent runs in a container, use the nsenter from its own image.
    const argvPrefix = [root.isOwn ? hostNsenter : '/usr/bin/nsenter', `--net=/proc/${pid}/ns/net`, '--'];
    return { argvPrefix, [Symbol.dispose]: () => void shell.stdin.destroy() };
  } catch (error) {
    shell.kill();
    throw new Failure({
      reason: 'no-private-network',
      what: 'cannot create a network namespace for the temporary API server',
      node,
      why: messageOf(error),
      next: 'the agent must run as root, and the node needs unshare and nsenter (util-linux) and ip (iproute2)',
    });
  }
}
