import { chmod, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { checkNodeRequirements } from '../../../agent/inspect/needs/check-needs.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

interface Setup {
  readonly keyMode: number;
  readonly folderMode?: number;
  /** Whether etcd's user is the files' owner, or is in their group. */
  readonly etcdIs?: 'owner' | 'in-group';
  readonly hasAcl?: boolean;
  readonly unitProperty?: string;
}

async function refusals({ keyMode, folderMode = 0o755, etcdIs, hasAcl = false, unitProperty = '' }: Setup) {
  const flags =
    '--data-dir=/data --listen-client-urls=https://10.0.0.1:2379 --cert-file=/ssl/a.crt --key-file=/ssl/a.key';
  await using host = await scratchRoot({
    '/etc/systemd/system/etcd.service': `[Service]\nExecStart=/usr/bin/etcd ${flags}\n`,
    '/ssl/a.key': 'key',
    '/data/x': '',
  });
  const modes = { 'ssl/a.key': keyMode, ssl: folderMode, data: 0o777 };
  for (const [path, mode] of Object.entries(modes)) await chmod(join(host.folder, path), mode);
  const { uid, gid } = await stat(host.folder);
  const outputs: Record<string, string> = {
    'systemctl show': `User=etcd\n${unitProperty}\n`,
    'id -u': `${etcdIs === 'owner' ? uid : uid + 1}\n`,
    'id -G': `${etcdIs === 'in-group' ? gid : gid + 1}\n`,
    'ls -ld': `-rw-r-----${hasAcl ? '+' : ''} 1 root root 3 /ssl/a.key\n`,
  };
  const none = () => Promise.reject(new Error('etcd does not run'));
  const workload = { by: 'systemd', component: 'etcd', unit: 'etcd.service' } as const;
  const { unmet, warnings } = await checkNodeRequirements(
    { purpose: 'the test', needs: [{ need: 'ownership', etcd: { workload }, data: 'empty' }] },
    {
      root: host.root,
      node: 'etcd2',
      stateDirectory: host.folder,
      processDirectory: undefined,
      run: (argv) => Promise.resolve(outputs[argv.slice(0, 2).join(' ')] ?? ''),
      etcd: { find: none, endpoint: none },
      networkOf: () => {
        throw new Error('there is no network');
      },
      signal: new AbortController().signal,
    },
  );
  return [...unmet.map(({ reason, next }) => `${reason}: ${next}`), ...warnings];
}

const chown = 'wrong-owner: on etcd2: chown etcd /ssl/a.key && chmod u+r /ssl/a.key';

test.each<[string, Setup, string[]]>([
  ["refuses another user's key", { keyMode: 0o600 }, [chown]],
  ["refuses another group's key", { keyMode: 0o640 }, [chown]],
  ['refuses a closed folder', { keyMode: 0o644, folderMode: 0o700 }, ['wrong-owner: on etcd2: chmod a+x /ssl']],
  ['refuses although systemd manages the data', { keyMode: 0o600, unitProperty: 'StateDirectory=etcd' }, [chown]],
  ["accepts etcd's own key", { keyMode: 0o600, folderMode: 0o700, etcdIs: 'owner' }, []],
  ["accepts a key of etcd's group", { keyMode: 0o640, etcdIs: 'in-group' }, []],
  ['accepts a key with an ACL', { keyMode: 0o640, hasAcl: true }, []],
  ['accepts a group that the unit may add', { keyMode: 0o640, unitProperty: 'SupplementaryGroups=ssl' }, []],
  ['accepts a unit that may fix the owner', { keyMode: 0o600, unitProperty: 'ExecStartPre=/bin/chown' }, []],
])("the check of etcd's keys %s", async (_, setup, expected) => {
  expect(await refusals(setup)).toEqual(expected);
});
