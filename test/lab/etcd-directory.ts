/** Prints the directory with the etcd binaries of the given version (default 3.5), for scripts. */
import { directoryOfEtcd } from './etcd-packages.ts';
import { etcdVersions } from './where.ts';

const version = etcdVersions.find((known) => known === process.argv[2]) ?? '3.5';
process.stdout.write(`${await directoryOfEtcd(version)}\n`);
