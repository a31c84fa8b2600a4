/**
 * Runs MinIO, the S3 server for benchmarks and large backups. It needs less CPU to receive a backup than the agent needs
 * to send it, whereas Swift needs four times as much as the agent.
 */
import { spawn } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { cached } from '../../lab/cache.ts';
import { installFromCondaForge } from '../../lab/packages.ts';
import { answers } from './service.ts';
import { freePorts } from '../../support/local/free-ports.ts';
import { killAndWait } from '../../support/local/kill-and-wait.ts';

const version = '2025.01.20.14.49.07';

export interface MinioServer {
  readonly pid: number;
  readonly endpoint: string;
  readonly region: string;
  readonly credentials: { readonly kind: 's3'; readonly accessKeyId: string; readonly secretAccessKey: string };
  stop(): Promise<void>;
}

/** Uses conda-forge's build, so micromamba must be installed. */
export async function startMinio(parent: string, address = '127.0.0.1'): Promise<MinioServer> {
  const installed = await cached({
    name: `minio-${version}`,
    what: `MinIO ${version}`,
    make: async ({ directory }) => {
      await installFromCondaForge(join(directory, 'minio'), [`minio-server=${version}`]);
    },
  });
  const directory = await mkdtemp(join(parent, 'minio-'));
  const [port = 0] = await freePorts(1);
  const credentials = { kind: 's3', accessKeyId: 'bench', secretAccessKey: 'for this bench alone' } as const;
  const child = spawn(join(installed, 'minio/bin/minio'), ['server', directory, '--address', `${address}:${port}`], {
    env: {
      HOME: directory,
      MINIO_ROOT_USER: credentials.accessKeyId,
      MINIO_ROOT_PASSWORD: credentials.secretAccessKey,
      MINIO_BROWSER: 'off',
      MINIO_UPDATE: 'off',
    },
    stdio: 'ignore',
    // Use a separate process group, so that MinIO survives Ctrl-C while the test cleans up.
    detached: true,
  });
  const stop = async () => {
    await killAndWait(child);
    await rm(directory, { recursive: true, force: true });
  };
  const endpoint = `http://${address}:${port}`;
  try {
    await answers(`${endpoint}/minio/health/ready`, [child]);
  } catch (error) {
    await stop();
    throw error;
  }
  return { pid: child.pid ?? 0, endpoint, region: 'us-east-1', credentials, stop };
}

/** The variables with which `store add --credentials-env` and rclone use the server. */
export function environmentFor({ endpoint, region, credentials }: MinioServer, directory: string): NodeJS.ProcessEnv {
  return {
    AWS_ACCESS_KEY_ID: credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: credentials.secretAccessKey,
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
}
