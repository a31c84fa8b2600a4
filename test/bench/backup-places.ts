/**
 * Backup destinations for the benchmark, used by both the agent and the standard tools: a directory, a real S3 server
 * and a real SFTP server, all on this machine. The servers keep their files in memory, because a real store doesn't
 * share etcd's disk.
 */
import { CreateBucketCommand, S3Client } from '@aws-sdk/client-s3';
import { mkdir, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { OpenableStore } from '../../core/store/definition.ts';
import { installPackages } from '../lab/packages.ts';
import { startSftp } from '../stores/sftp-server.ts';
import { startMinio } from './minio-server.ts';
import { childrenSeconds, processorSeconds } from './peak-memory.ts';
import { runTimed } from './run-timed.ts';

export interface BackupPlace {
  readonly name: string;
  readonly definition: OpenableStore;
  /** The command that a runbook would use to upload the file to the same server. Undefined if no upload is needed. */
  readonly upload:
    | { readonly tool: string; readonly argv: (file: string) => readonly string[]; readonly env: NodeJS.ProcessEnv }
    | undefined;
  /** Returns the CPU time that the server has used for finished work. Undefined if there is no server. */
  readonly serverSeconds: (() => Promise<number | undefined>) | undefined;
  /** Deletes all backups, to free space for the next run. */
  readonly empty: () => Promise<void>;
}

const bucket = 'bench';
const inMemory = '/dev/shm';

/**
 * Starts the destinations' servers, installing any packages they need. Disposing of the result stops the servers and
 * deletes their files.
 */
export async function startPlaces(directory: string): Promise<AsyncDisposable & { readonly all: BackupPlace[] }> {
  await installPackages(['zstd', 'age', 'rclone', 'openssh-client']);
  await using starting = new AsyncDisposableStack();
  const minio = await startMinio(inMemory);
  starting.defer(() => minio.stop());
  const sftp = await startSftp({ directory: inMemory });
  starting.defer(() => sftp.stop());
  const { endpoint, region, credentials } = minio;
  const client = starting.adopt(new S3Client({ endpoint, region, credentials, forcePathStyle: true }), (each) => {
    each.destroy();
  });
  await client.send(new CreateBucketCommand({ Bucket: bucket }));
  const plainDirectory = join(directory, 'backups');
  const known = join(directory, 'known_hosts');
  await mkdir(plainDirectory);
  await writeFile(known, `[${sftp.address}]:${sftp.port} ${sftp.hostKey}\n`);
  const rclone = {
    RCLONE_S3_PROVIDER: 'Other',
    RCLONE_S3_ENDPOINT: endpoint,
    RCLONE_S3_REGION: region,
    RCLONE_S3_ACCESS_KEY_ID: credentials.accessKeyId,
    RCLONE_S3_SECRET_ACCESS_KEY: credentials.secretAccessKey,
    RCLONE_S3_FORCE_PATH_STYLE: 'true',
    // This variable is meant for AWS tools and makes rclone fail. The server uses plain HTTP anyway.
    AWS_CA_BUNDLE: undefined,
    // Ignore the user's own rclone configuration.
    RCLONE_CONFIG: join(directory, 'rclone.conf'),
  };
  const remote = (...words: readonly string[]) => ['rclone', '--s3-no-check-bucket', ...words];
  const login = ['-P', String(sftp.port), '-i', join(sftp.directory, 'user'), '-o', `UserKnownHostsFile=${known}`];
  const empty = async (folder: string) => {
    await rm(folder, { recursive: true, force: true });
    await mkdir(folder);
  };
  const all: BackupPlace[] = [
    {
      name: 'directory',
      definition: { url: `node://${plainDirectory}` },
      upload: undefined,
      serverSeconds: undefined,
      empty: () => empty(plainDirectory),
    },
    {
      name: 'S3',
      definition: { url: `s3://${bucket}/b`, credentials, options: { endpoint, region } },
      upload: { tool: 'rclone', argv: (file) => remote('copyto', file, `:s3:${bucket}/b/theirs`), env: rclone },
      serverSeconds: () => processorSeconds(minio.pid),
      empty: async () => {
        await runTimed(remote('delete', `:s3:${bucket}`), { env: { ...process.env, ...rclone } });
      },
    },
    {
      name: 'SFTP',
      definition: {
        url: sftp.url('/b'),
        credentials: { kind: 'sftp', privateKey: sftp.privateKey },
        options: { hostKeys: [sftp.hostKey] },
      },
      upload: {
        tool: 'scp',
        argv: (file) => [
          'scp',
          '-q',
          '-s',
          ...login,
          file,
          `${sftp.user}@${sftp.address}:${join(sftp.files, 'theirs')}`,
        ],
        env: {},
      },
      serverSeconds: () => childrenSeconds(sftp.pid),
      empty: () => empty(sftp.files),
    },
  ];
  const started = starting.move();
  return { all, [Symbol.asyncDispose]: () => started.disposeAsync() };
}
