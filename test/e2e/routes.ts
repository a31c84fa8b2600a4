/** The ways to set up backups on a cluster, each as the manual describes it. */
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { S3 } from '@aws-sdk/client-s3';
import { expect } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { parseAllDocuments } from 'yaml';
import { makeBucket, startSwift, type SwiftServer } from '../integration/stores/swift-server.ts';
import { attempt } from '../lab/command.ts';
import { discardLab } from '../lab/down.ts';
import { helmProgram } from '../lab/fetch-helm.ts';
import type { LabShape } from '../lab/lab-shape.ts';
import { loadAgentImage } from '../lab/load-image.ts';
import { bridge, checkout, nodeNumber } from '../lab/where.ts';
import type { BackupSetup } from '../support/life/life.ts';
import { done } from '../support/local/expect-code.ts';
import type { Ran } from '../support/local/run-plugin.ts';
import { eventually } from '../support/local/until.ts';
import { consent } from './restoring.ts';
import { sshToNodes } from './ssh-to-nodes.ts';
import { clusterName, openStage, type Stage } from './stage.ts';

const bucket = 'etcd-backups';
const storeUrl = `s3://${bucket}/${clusterName}`;
const inNamespace = ['-n', 'kubectl-etcd'];
const stateDirectory = '/var/lib/kubectl-etcd';
const waitMs = 180_000;

export interface Scene {
  readonly stage: Stage;
  /** The user's variables. Changing them affects later commands. */
  readonly environment: NodeJS.ProcessEnv;
  /** @throws unless the plugin exits with 0. */
  readonly plugin: (...argv: string[]) => Promise<Ran>;
  /** Writes a private file. @returns its path. */
  readonly file: (name: string, content: string | Buffer) => string;
}

/** What differs between the routes. */
export interface Route extends Pick<
  BackupSetup,
  'setUp' | 'laterChangeCount' | 'backUp' | 'files' | 'connections' | 'uninstall'
> {
  /** The arguments of `restore` for the newest backup. */
  readonly newest: () => Promise<readonly string[]>;
  /** What the manual says to do after a restore. */
  readonly afterRestore?: () => Promise<unknown>;
  /** Brings back the agents after `uninstall`. @returns what `newest` returned before. */
  readonly reinstall: () => Promise<readonly string[]>;
  /** The paths and objects that the manual says will stay, besides the old data from the restore. */
  readonly stays?: readonly string[];
}

type OpenRoute = (scene: Scene, cleanup: AsyncDisposableStack) => Promise<Route>;

export async function openScene(shape: LabShape, cleanup: AsyncDisposableStack): Promise<Scene> {
  await discardLab(shape);
  const stage = cleanup.adopt(await openStage({ installed: false }), ({ close }) => close());
  const environment: NodeJS.ProcessEnv = {};
  return {
    stage,
    environment,
    plugin: async (...argv) => done(await stage.plugin(argv, { environment })),
    file: (name, content) => {
      writeFileSync(join(stage.work, name), content, { mode: 0o600 });
      return join(stage.work, name);
    },
  };
}

export function labSetup(scene: Scene, route: Route): BackupSetup {
  const { stage, environment, plugin, file } = scene;
  const restore = async (source: readonly string[]) => {
    await plugin('restore', ...source, ...consent);
    await stage.lab.untilHealthy({ timeoutMs: waitMs });
  };
  return {
    ...route,
    write: async (name, value) => {
      const metadata = { name, labels: { life: 'yes' } };
      const object = { apiVersion: 'v1', kind: 'ConfigMap', metadata, binaryData: { value: value.toString('base64') } };
      await stage.kubectl(
        'apply',
        '--server-side',
        '--validate=false',
        '-f',
        file('value.json', JSON.stringify(object)),
      );
    },
    read: async () => {
      const path = 'jsonpath={range .items[*]}{.metadata.name} {.binaryData.value}{"\\n"}{end}';
      const rows = linesOf(await stage.kubectl('get', 'configmaps', '-l', 'life', '-o', path)).map((line) =>
        line.split(' '),
      );
      return new Map(rows.map(([name = '', value = '']) => [name, Buffer.from(value, 'base64')]));
    },
    restartAgents: async () => {
      const unit = 'kubectl-etcd-agent';
      const restart = `systemctl stop ${unit}; systemctl show -p Result --value ${unit}; systemctl start ${unit}`;
      for (const { name } of stage.lab.nodes) expect(await stage.shell(name, restart)).toBe('success\n');
      await eventually(() => plugin('status'));
    },
    restore: async () => {
      await restore(await route.newest());
      await eventually(() => plugin('status'), waitMs);
      await route.afterRestore?.();
    },
    remnants: async () => {
      const paths = `${stateDirectory}/* /etc/systemd/system/kubectl-etcd* /usr/local/bin/kubectl-etcd /run/kubectl-etcd/*`;
      const onNodes = await onEachNode(stage, `pgrep -af '^/[^ ]*/node '; ls -d ${paths} 2> /dev/null; true`);
      const kinds = 'namespaces,clusterroles,daemonsets,pods,roles,serviceaccounts';
      const objects = await stage.kubectl(
        'get',
        kinds,
        '-A',
        '-l',
        'app.kubernetes.io/name=kubectl-etcd-agent',
        '-o',
        'name',
      );
      const expected = [`${stateDirectory}/operations`, ...(route.stays ?? [])];
      return [...onNodes, ...linesOf(objects)].filter((line) => !expected.includes(line));
    },
    restoreAfterUninstall: async () => {
      environment['HOME'] = join(stage.work, 'empty-home');
      await restore(await route.reinstall());
    },
  };
}

const linesOf = (text: string) => text.split('\n').filter((line) => line !== '');

async function onEachNode(stage: Stage, line: string): Promise<string[]> {
  return (await Promise.all(stage.lab.nodes.map(({ name }) => stage.shell(name, line)))).flatMap(linesOf);
}

/** A time of day that doesn't come during the test. */
const distantCron = () => `0 ${(new Date().getUTCHours() + 12) % 24} * * *`;

/** The bucket, and the parts that all routes with a schedule share. */
async function openBucket({ stage, environment, plugin }: Scene, cleanup: AsyncDisposableStack) {
  const swift = cleanup.adopt(await startSwift({ address: bridge.address }), (server) => server.stop());
  await makeBucket(swift, bucket);
  const { endpoint, region, credentials } = swift;
  const s3 = cleanup.adopt(
    new S3({ endpoint, region, credentials: { ...credentials }, forcePathStyle: true }),
    (client) => client.destroy(),
  );
  const port = swift.port.toString(16).toUpperCase().padStart(4, '0');
  return {
    swift,
    shared: {
      backUp: async () => {
        await plugin('schedule', 'run', 'main');
      },
      files: async () => {
        const { Contents = [] } = await s3.listObjectsV2({ Bucket: bucket });
        const { Uploads = [] } = await s3.listMultipartUploads({ Bucket: bucket });
        return [
          ...Contents.map(({ Key = '', Size = 0 }) => ({ name: Key.replace(`${clusterName}/`, ''), sizeBytes: Size })),
          ...Uploads.map(({ Key = '' }) => ({ name: `unfinished upload of ${Key}`, sizeBytes: 0 })),
        ];
      },
      // A socket that its process has closed has no inode.
      connections: () => onEachNode(stage, `awk '$3 ~ /:${port}$/ && $10 != 0' /proc/net/tcp`),
    },
    /** The arguments of `restore` for someone who has only the key, the credentials and the bucket's URL. */
    fromBucket: (keyFile: string) => {
      Object.assign(environment, bucketVariables(swift));
      return ['latest', '--store', storeUrl, '--identity', keyFile];
    },
  };
}

function bucketVariables({ credentials, endpoint, region }: SwiftServer): Record<string, string> {
  return {
    AWS_ACCESS_KEY_ID: credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: credentials.secretAccessKey,
    AWS_REGION: region,
    AWS_ENDPOINT_URL_S3: endpoint,
  };
}

function envFileText(variables: Record<string, string>): string {
  return Object.entries(variables)
    .map(([name, value]) => `${name}=${value}\n`)
    .join('');
}

/**
 * docs/guides/backups.md
 * @param install runs everything that installs the agents, and passes these flags to `install`.
 */
async function withSchedule(
  scene: Scene,
  cleanup: AsyncDisposableStack,
  install: (...flags: string[]) => Promise<unknown>,
  uninstallFlags: readonly string[] = [],
): Promise<Route> {
  const { stage, plugin, file } = scene;
  const { swift, shared, fromBucket } = await openBucket(scene, cleanup);
  const keyFile = stage.accessFile.replace(/json$/, 'agekey');
  return {
    ...shared,
    setUp: async (keepLast) => {
      const credentials = file('s3.env', envFileText(bucketVariables(swift)));
      await install(
        '--backup-to',
        storeUrl,
        '--every',
        '2h',
        '--credentials-file',
        credentials,
        '--backup-key',
        keyFile,
      );
      await plugin('schedule', 'set', 'main', '--cron', distantCron(), '--keep-all', '--keep-last', String(keepLast));
    },
    laterChangeCount: 1,
    newest: () => Promise.resolve(['latest']),
    uninstall: async () => {
      const { stderr } = await plugin('uninstall', ...uninstallFlags, ...consent);
      for (const left of [storeUrl, `${stateDirectory}/operations`, '/var/lib/etcd', stage.accessFile, keyFile]) {
        expect(stderr.slice(stderr.indexOf('Left in place:'))).toContain(left);
      }
    },
    reinstall: async () => {
      await install();
      // The new agents have a new CA, so they can't check the backups' signatures.
      return [...fromBucket(keyFile), '--allow-unsigned'];
    },
  };
}

export const withInstall: OpenRoute = (scene, cleanup) =>
  withSchedule(scene, cleanup, (...flags) => scene.plugin('install', '--name', clusterName, ...flags));

/** docs/guides/install.md */
export const withManifests: OpenRoute = async (scene, cleanup) => {
  const { stage, plugin } = scene;
  await loadAgentImage(undefined);
  return await withSchedule(scene, cleanup, async (...flags) => {
    await stage.kubectl('apply', '-k', join(checkout, 'manifests'));
    await plugin('install', '--name', clusterName, ...flags);
    expect(await stage.kubectl(...inNamespace, 'get', 'daemonsets', '-o', 'jsonpath={..metadata.generation}')).toBe(
      '1',
    );
    const colleague = await stage.plugin(['status'], { environment: { HOME: join(stage.work, 'colleague') } });
    expect(colleague.stdout).toMatch(new RegExp(`^CLUSTER ${clusterName} `));
  });
};

/** docs/guides/other-setups.md */
export const withExternalEtcd: OpenRoute = async (scene, cleanup) => {
  const { stage, environment, plugin } = scene;
  environment['PATH'] = cleanup.use(await sshToNodes(stage)).PATH;
  const machines = stage.lab.nodes.filter(({ name }) => name.startsWith('etcd'));
  const ssh = ['--ssh', machines.map(({ name }) => `deploy@ssh-${name}`).join()];
  const install = async (...flags: string[]) => {
    await plugin('install', '--name', clusterName, ...flags);
    await plugin('install', ...ssh);
  };
  return { ...(await withSchedule(scene, cleanup, install, ssh)), stays: ['/run/kubectl-etcd/leaving'] };
};

/** docs/guides/gitops.md. Until the agents are removed, nobody has an access file. */
export const withHelm: OpenRoute = async (scene, cleanup) => {
  const { stage, plugin, file } = scene;
  const { swift, shared, fromBucket } = await openBucket(scene, cleanup);
  await loadAgentImage(undefined);
  const identity = await generateIdentity();
  const keyFile = file('key.txt', `${identity}\n`);
  const helm = async (...argv: string[]) => {
    const env = { KUBECONFIG: stage.lab.kubeconfig, HOME: join(stage.work, 'helm') };
    done(await attempt([await helmProgram(), ...argv, ...inNamespace], { env, timeoutMs: 2 * waitMs }));
  };
  const chart = ['kubectl-etcd', join(checkout, 'manifests/chart'), '-f', join(stage.work, 'values.yaml')];
  const upgrade = () => helm('upgrade', '--install', ...chart, '--wait');
  return {
    ...shared,
    setUp: async (keepLast) => {
      const { endpoint, region } = swift;
      const backups = {
        encryptTo: [await identityToRecipient(identity)],
        stores: { main: { url: storeUrl, endpoint, region, existingSecret: 's3-credentials' } },
        schedules: { main: { store: 'main', cron: distantCron(), keepLast } },
      };
      file('values.yaml', JSON.stringify({ clusterName, backups }));
      await stage.kubectl('create', 'namespace', 'kubectl-etcd');
      await stage.kubectl('label', 'namespace', 'kubectl-etcd', 'pod-security.kubernetes.io/enforce=privileged');
      const { AWS_ACCESS_KEY_ID = '', AWS_SECRET_ACCESS_KEY = '' } = bucketVariables(swift);
      const login = file('s3.env', envFileText({ AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY }));
      await stage.kubectl(...inNamespace, 'create', 'secret', 'generic', 's3-credentials', '--from-env-file', login);
      await upgrade();
      await helm('test', 'kubectl-etcd', '--logs');
    },
    newest: () => Promise.resolve(['latest', '--identity', keyFile]),
    afterRestore: upgrade,
    uninstall: async () => {
      await helm('uninstall', 'kubectl-etcd', '--wait');
      await stage.kubectl(
        ...inNamespace,
        'wait',
        '--for=delete',
        'pods',
        '-l',
        'app.kubernetes.io/name=kubectl-etcd-agent',
        '--timeout=60s',
      );
    },
    reinstall: async () => {
      await plugin('install');
      return [...fromBucket(keyFile), '--allow-unsigned'];
    },
  };
};

/** docs/guides/cronjob.md */
export const withCronJob: OpenRoute = async ({ stage, plugin, file }) => {
  const folder = '/var/lib/etcd-backup';
  const onHost = join(nodeNumber(1).root, folder);
  const kubectl = (...argv: string[]) => stage.kubectl('-n', 'etcd-backup', ...argv);
  const identity = await generateIdentity();
  const keyFile = file('key.txt', `${identity}\n`);
  const files = () =>
    Promise.resolve(readdirSync(onHost).map((name) => ({ name, sizeBytes: statSync(join(onHost, name)).size })));
  const newest = () => {
    const name =
      readdirSync(onHost)
        .filter((candidate) => /\.db(\.\w+)?\.age$/.test(candidate))
        .sort()
        .at(-1) ?? '';
    return Promise.resolve([join(onHost, name), '--identity', keyFile, '--allow-unsigned']);
  };
  // The job needs the image, although the agents don't.
  await loadAgentImage(undefined);
  await stage.shell('cp1', `install -d -o 65532 -g 65532 -m 0700 ${folder}`);
  let jobCount = 0;
  return {
    files,
    newest,
    connections: () => onEachNode(stage, 'pgrep -a -u 65532; true'),
    setUp: async (keepLast) => {
      await plugin('install', '--name', clusterName);
      await stage.kubectl(
        'apply',
        '-f',
        file('cronjob.json', exampleForLab(keepLast, folder, await identityToRecipient(identity))),
      );
      await plugin('access', 'save', 'backup.json', '--name', 'etcd-backup', '--role', 'backup');
      await kubectl(
        'create',
        'secret',
        'generic',
        'etcd-backup',
        `--from-file=access.json=${join(stage.work, 'backup.json')}`,
      );
    },
    backUp: async () => {
      const job = `etcd-backup-${(jobCount += 1)}`;
      await kubectl('create', 'job', '--from=cronjob/etcd-backup', job);
      await kubectl('wait', '--for=condition=complete', `job/${job}`, '--timeout=120s').catch(
        async (cause: unknown) => {
          throw new Error(await kubectl('logs', `job/${job}`, '--all-containers'), { cause });
        },
      );
    },
    uninstall: async () => {
      await plugin('uninstall', ...consent);
      expect(await kubectl('get', 'pvc/etcd-backup', '-o', 'jsonpath={.status.phase}{..deletionTimestamp}')).toBe(
        'Bound',
      );
    },
    reinstall: async () => {
      await plugin('install', '--name', clusterName);
      return await newest();
    },
  };
};

/** Besides the name, the key, the rules and the time, changes only what the lab lacks: a pod network and a storage class. */
function exampleForLab(keepLast: number, folder: string, recipient: string): string {
  const text = ['cronjob-volume.yaml', 'cronjob-to-pvc.yaml']
    .map((name) => readFileSync(join(checkout, 'manifests/examples', name), 'utf8'))
    .join('---\n')
    .replace('YOUR-AGE-RECIPIENT', recipient)
    .replace('prod-eu1', clusterName)
    .replace('0 */2 * * *', distantCron())
    .replace('--keep-last=12', `--keep-last=${keepLast}`)
    .replaceAll(/^ +- --keep-(?:daily|weekly).*\n/gm, '')
    .replace(/^( +)restartPolicy: Never\n/m, '$&$1hostNetwork: true\n$1tolerations: [{operator: Exists}]\n');
  const volume = {
    apiVersion: 'v1',
    kind: 'PersistentVolume',
    metadata: { name: 'etcd-backup' },
    spec: { capacity: { storage: '20Gi' }, accessModes: ['ReadWriteOnce'], hostPath: { path: folder } },
  };
  const objects = parseAllDocuments(text).map((document) => document.toJS() as unknown);
  return JSON.stringify({ apiVersion: 'v1', kind: 'List', items: [volume, ...objects] });
}
