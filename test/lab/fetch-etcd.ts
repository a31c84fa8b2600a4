/** `fetch-etcd.ts [VERSION...]`: fetches the etcds that tests run (all by default), so that downloads don't count against a test's timeout. */
import { directoryOfEtcd, etcdBinaries } from './etcd-packages.ts';
import { etcdVersions } from './where.ts';

const asked = process.argv.slice(2);
for (const version of etcdVersions) {
  if (asked.length === 0) await etcdBinaries(version);
  // Needs no download if KUBECTL_ETCD_TEST_ETCD names an etcd.
  else if (asked.includes(version)) await directoryOfEtcd(version);
}
