/**
 * Adds enough data for a save to take seconds, so that a test can interrupt it. Writes directly to etcd, bypassing the
 * API server.
 */
import type { Stage } from './stage.ts';

const prefix = '/kubectl-etcd-e2e/ballast/';
const valueBytes = 1_300_000;
const etcdctl =
  'ETCDCTL_API=3 /opt/lab/etcdctl --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key';

/** Writes the ballast. Uses random bytes, so that compression can't speed up the transfer. */
export async function loadBallast({ shell }: Stage, sizeBytes: number): Promise<void> {
  const count = Math.ceil(sizeBytes / valueBytes);
  await shell(
    'cp1',
    `for i in $(seq ${count}); do head -c ${valueBytes} /dev/urandom | ${etcdctl} put ${prefix}$i > /dev/null || exit 1; done`,
  );
}

/** Deletes the ballast, compacts, and defragments one member at a time, because defragmentation blocks a member. */
export async function dropBallast({ shell, lab }: Stage): Promise<void> {
  await shell('cp1', `${etcdctl} del --prefix ${prefix}`);
  const status = await shell('cp1', `${etcdctl} endpoint status -w json`);
  const revision = /"revision":(\d+)/.exec(status)?.[1] ?? '0';
  await shell('cp1', `${etcdctl} compact --physical ${revision}`);
  for (const { name } of lab.nodes) await shell(name, `${etcdctl} defrag`);
}
