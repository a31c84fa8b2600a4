/** k3s with etcd of its own, which is a part of its process. Its configuration is written anew at each start. */
import { posix } from 'node:path';
import type { HostNode } from '../fs/root.ts';
import type { EtcdHost, EtcdSetUp } from '../host.ts';
import { readJournal } from '../logs/journal.ts';
import { readConfigFile } from '../options/flags.ts';
import { readMember } from '../options/options.ts';
import { stateOfService } from '../running.ts';
import { managedElsewhere } from './installer.ts';
import { rancherFolder, serverUnit } from './rancher-folder.ts';

/** None where k3s has another database than etcd, or is not here. */
export async function k3sEtcd({ root, node }: HostNode): Promise<readonly EtcdSetUp[]> {
  const config = posix.join(await rancherFolder('k3s', { root, node }), 'server/db/etcd/config');
  if ((await root.readTextIfThere(config)) === undefined) return [];
  const host: EtcdHost = {
    find: async () => {
      const options = readConfigFile(await root.readText(config), config);
      const { etcd, tls, warnings } = readMember(options, (path) => posix.resolve('/', path));
      return {
        etcd: { host: 'embedded-process', managedBy: 'k3s', source: config, ...etcd },
        tls,
        warnings,
        obstacles: [managedElsewhere('k3s', node)],
      };
    },
    state: () => stateOfService(serverUnit.k3s, root),
    logs: (wanted) => readJournal({ root, node, unit: serverUnit.k3s }, wanted),
  };
  return [{ name: 'k3s', source: config, host }];
}
