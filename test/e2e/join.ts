import type { Stage } from './stage.ts';

/** Joins a fresh machine with kubeadm, as a control-plane node. Follows docs/members.md. */
export async function joinAsControlPlane(
  { lab, shell }: Stage,
  node: string,
  ...flags: readonly string[]
): Promise<void> {
  const key = (
    await shell('cp1', 'kubeadm certs certificate-key 2>/dev/null || kubeadm alpha certs certificate-key')
  ).trim();
  await shell('cp1', `kubeadm init phase upload-certs --upload-certs --certificate-key ${key}`);
  const join = (await shell('cp1', 'kubeadm token create --ttl 1h --print-join-command')).trim();
  const address = lab.nodes.find(({ name }) => name === node)?.address ?? '';
  await shell(
    node,
    `${join} --control-plane --certificate-key ${key} --apiserver-advertise-address ${address} --node-name ${node}` +
      ` --ignore-preflight-errors=all --cri-socket /run/containerd/containerd.sock ${flags.join(' ')}`,
  );
}
