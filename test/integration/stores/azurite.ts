/**
 * Runs the blob service of Azurite, Microsoft's Azure Storage emulator, in memory. Skips its database and telemetry
 * packages, which make up four fifths of the install.
 */
import { ContainerClient, StorageSharedKeyCredential } from '@azure/storage-blob';
import { spawn } from 'node:child_process';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { cached } from '../../lab/cache.ts';
import { downloading } from '../../lab/closed-network.ts';
import { run } from '../../lab/command.ts';
import { freePorts } from '../../support/local/free-ports.ts';
import { killAndWait } from '../../support/local/kill-and-wait.ts';

const version = '3.37.0';
/** A small package that is installed anyway. It is substituted for the packages that we don't need. */
const nothing = 'npm:tslib@2.8.1';
const account = 'backups';

export interface Azurite {
  readonly endpoint: string;
  readonly account: string;
  readonly credentials: { readonly kind: 'azure'; readonly accountKey: string };
  makeContainer(name: string): Promise<ContainerClient>;
  stop(): Promise<void>;
}

export async function startAzurite(): Promise<Azurite> {
  const packages = await cached({
    name: `azurite-${version}`,
    what: 'Azurite',
    make: async ({ directory }) => {
      const overrides = { applicationinsights: nothing, mysql2: nothing, tedious: nothing };
      const manifest = { private: true, dependencies: { azurite: version }, overrides };
      await writeFile(join(directory, 'package.json'), JSON.stringify(manifest));
      const quiet = ['--no-audit', '--no-fund', '--loglevel=error'];
      await run(downloading(['npm', 'install', '--ignore-scripts', '--omit=optional', ...quiet]), { cwd: directory });
    },
  });
  const directory = await mkdtemp(join(tmpdir(), 'azurite-'));
  const [port = 0] = await freePorts(1);
  const accountKey = Buffer.from('a key that is for this test alone').toString('base64');
  const program = join(packages, 'node_modules/azurite/dist/src/blob/main.js');
  const options = ['--inMemoryPersistence', '--disableTelemetry', '--silent', '--skipApiVersionCheck'];
  const place = ['--blobHost', '127.0.0.1', '--blobPort', String(port)];
  const child = spawn(process.execPath, [program, ...options, ...place], {
    cwd: directory,
    env: { ...process.env, AZURITE_ACCOUNTS: `${account}:${accountKey}`, NODE_OPTIONS: '' },
    stdio: ['ignore', 'pipe', 'inherit'],
    // Use a separate process group, so that the server survives Ctrl-C while the test cleans up.
    detached: true,
  });
  const stop = async () => {
    await killAndWait(child);
    await rm(directory, { recursive: true, force: true });
  };
  for await (const said of child.stdout) if (String(said).includes('successfully listens')) break;
  if (child.exitCode !== null) {
    await stop();
    throw new Error(`Azurite ended with ${child.exitCode}`);
  }
  const endpoint = `http://127.0.0.1:${port}`;
  return {
    endpoint,
    account,
    stop,
    credentials: { kind: 'azure', accountKey },
    makeContainer: async (name) => {
      const key = new StorageSharedKeyCredential(account, accountKey);
      const container = new ContainerClient(`${endpoint}/${account}/${name}`, key);
      await container.create();
      return container;
    },
  };
}
