/**
 * Runs the printed steps in a real shell, on a folder with each server's files. Only k3s, RKE2 and systemctl are stand-ins.
 */
import { beforeEach, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { inspectDistribution } from '../../../agent/distributions/restore-service.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import type { Instructions, ControlPlaneServer } from '../../../plugin/distributions/guide.ts';
import { distributionGuides } from '../../../plugin/distributions/guides.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

type Files = Readonly<Record<string, string>>;

interface Setup {
  readonly title: string;
  readonly program: 'k3s' | 'rke2';
  readonly isIpv6?: boolean;
  /** @param url the server to join; undefined on the first server. */
  readonly files: (url: string | undefined) => Files;
}

const unitFile = { k3s: '/etc/systemd/system/k3s.service', rke2: '/usr/lib/systemd/system/rke2-server.service' };

/** Formats settings as Rancher does (pkg/capr/planner/config.go). */
const asRancher = (server: string | undefined): string =>
  JSON.stringify({ 'agent-token': 'a', 'node-label': ['cattle.io/os=linux'], server, token: 'secret' }, undefined, 2);

const k3sUnit = (flags: readonly string[]): string =>
  `[Service]\nEnvironmentFile=-${unitFile.k3s}.env\nExecStart=/usr/local/bin/k3s \\\n    server \\\n${flags.map((flag) => `\t'${flag}' \\\n`).join('')}\n`;

const setups: readonly Setup[] = [
  {
    title: 'RKE2 provisioned by Rancher',
    program: 'rke2',
    files: (url) => ({
      [unitFile.rke2]: '[Service]\nExecStart=/usr/bin/rke2 server\n',
      '/etc/rancher/rke2/config.yaml.d/50-rancher.yaml': asRancher(url),
    }),
  },
  {
    title: 'k3s provisioned by Rancher, on IPv6',
    program: 'k3s',
    isIpv6: true,
    files: (url) => ({ [unitFile.k3s]: k3sUnit([]), '/etc/rancher/k3s/config.yaml.d/50-rancher.yaml': asRancher(url) }),
  },
  {
    title: 'a JSON file given with --config',
    program: 'k3s',
    files: (url) => ({ [unitFile.k3s]: k3sUnit(['--config', '/etc/k3s.json']), '/etc/k3s.json': asRancher(url) }),
  },
  {
    title: 'YAML without a final newline',
    program: 'k3s',
    files: (url) => ({
      [unitFile.k3s]: k3sUnit([]),
      '/etc/rancher/k3s/config.yaml': url === undefined ? 'cluster-init: true' : `"server": "${url}"`,
    }),
  },
  {
    title: 'a --server flag in the unit, on IPv6',
    program: 'k3s',
    isIpv6: true,
    files: (url) => ({ [unitFile.k3s]: k3sUnit(url === undefined ? ['--cluster-init'] : ['--server', url]) }),
  },
  {
    title: 'K3S_URL in the environment file',
    program: 'k3s',
    files: (url) => ({
      [unitFile.k3s]: k3sUnit([]),
      [`${unitFile.k3s}.env`]: url === undefined ? '' : `K3S_URL='${url}'\n`,
    }),
  },
];

let folder: string;
beforeEach(() => void (folder = temporaryFolder()));

function write(root: string, files: Files): void {
  for (const [path, text] of Object.entries(files)) putFile(join(root, path), text, { mode: 0o755 });
}

async function setUpServer(
  name: string,
  address: string,
  { program }: Setup,
  files: Files,
): Promise<ControlPlaneServer> {
  const root = join(folder, name);
  const dataDir = `/var/lib/rancher/${program}/server/db/etcd`;
  write(root, {
    ...files,
    [`${dataDir}/name`]: name,
    [`/bin/${program}`]: `#!/bin/sh\nprintf '%s\\n' "$@" > ${root}/reset-arguments\n`,
    '/bin/rke2-killall.sh': '#!/bin/sh\n',
    // Like systemd, keeps using the unit that it has loaded until it is told to reload.
    '/loaded-unit': files[unitFile[program]] ?? '',
    '/bin/systemctl': `#!/bin/sh\n[ "$1" != daemon-reload ] || cp ${root}${unitFile[program]} ${root}/loaded-unit\n`,
  });
  const urls = { clientUrl: '', advertisedClientUrls: [], peerUrls: [] };
  const etcd: EtcdSetup = { host: 'static-pod', source: '', name, dataDir, quotaBytes: 0, ...urls };
  const details = await inspectDistribution(
    { installer: program, etcd },
    { root: new HostFilesystem(root), node: name },
  );
  return { name, addresses: [address], details };
}

function follow({ steps }: Instructions): void {
  for (const { on, run } of steps) {
    for (const root of on.map((name) => join(folder, name)).filter((each) => existsSync(each))) {
      const script = run.join('\n').replace(/ (?=\/(?:etc|var|usr)\/)/g, ` ${root}`);
      execFileSync('sh', ['-ec', script], { env: { PATH: `${root}/bin:/usr/bin:/bin` } });
    }
  }
}

/** The server to join, by the rules of k3s's pkg/configfilearg: flags override drop-ins, which override the file. */
function serverToJoin(name: string, { program }: Setup, words: readonly string[]): unknown {
  const line = words.join(' ');
  const config = join(folder, name, /--config[= ](\S+)/.exec(line)?.[1] ?? `/etc/rancher/${program}/config.yaml`);
  const files = [...globSync(config), ...globSync(`${config}.d/*.yaml`).sort()];
  const servers = files.map((file) => (parse(readFileSync(file, 'utf8')) as { server?: string }).server);
  return /--server[= ](\S*)/.exec(line)?.[1] ?? servers.findLast((server) => server !== undefined) ?? '';
}

test.each(setups)('$title: resets a server that had joined, and points the others at it', async (setup) => {
  const { program, isIpv6 = false } = setup;
  const addressOf = (number: number) => (isIpv6 ? `fd00::${number}` : `10.0.0.${number}`);
  const urlOf = (number: number) =>
    `https://${isIpv6 ? `[${addressOf(number)}]` : addressOf(number)}:${program === 'k3s' ? 6443 : 9345}`;
  const server = (number: number) =>
    setUpServer(`cp${number}`, addressOf(number), setup, setup.files(number === 1 ? undefined : urlOf(1)));
  const [first, ...others] = await Promise.all([server(2), server(1), server(3)]);

  follow(distributionGuides[program].recover({ cluster: 'prod', timestamp: 'now', first, others }));

  const wordsIn = (name: string, file: string) => readFileSync(join(folder, name, file), 'utf8').split(/[\s'\\]+/);
  expect(wordsIn('cp2', 'reset-arguments')).toContain('--cluster-reset');
  expect(serverToJoin('cp2', setup, wordsIn('cp2', 'reset-arguments'))).toBe('');
  for (const { name } of others) {
    expect(serverToJoin(name, setup, wordsIn(name, 'loaded-unit'))).toBe(urlOf(2));
    expect(existsSync(join(folder, name, `/var/lib/rancher/${program}/server/db-old-now/etcd/name`))).toBe(true);
  }
});
