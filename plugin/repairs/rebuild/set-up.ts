import { createHash } from 'node:crypto';
import type { BundleFile } from '../../../core/bundle/bundle.ts';
import type { SshLogin } from '../../connect/ssh/agent-behind.ts';
import { runRemoteScript } from '../../connect/ssh/send-script.ts';
import { withFiles } from '../../deliver/send-files.ts';
import type { BackedUpNode } from './old-node.ts';
import script from './set-up.sh';

/**
 * Copies the files to a bare machine, has kubeadm issue its certificates, and starts its kubelet. Idempotent.
 * @throws {Failure} `machine-not-set-up`, with kubeadm's error.
 */
export async function setUpMachine(
  machine: SshLogin,
  {
    files,
    digest,
    issued,
    withKubeadm,
    old,
  }: {
    readonly files: readonly BundleFile[];
    /** Digest of `files`. If the machine already has the same files, they aren't replaced. */
    readonly digest: string;
    readonly issued: readonly BundleFile[];
    /** Whether kubeadm issues the remaining certificates and the kubeconfigs. */
    readonly withKubeadm: boolean;
    readonly old: BackedUpNode;
  },
): Promise<void> {
  // Include the script, so that a changed script runs again.
  const mark = createHash('sha256').update(`${digest} ${script}`).digest('hex');
  const sent = [...files, ...issued].map(({ path, mode, bytes }) => ({
    path: path.slice(1),
    mode,
    sizeBytes: bytes.length,
    bytes: [bytes],
  }));
  await runRemoteScript(machine, {
    ...withFiles(script, sent),
    argv: [
      mark,
      withKubeadm ? 'kubeadm' : '',
      old.dataDir,
      old.kubeletConf ?? '',
      old.pki,
      ...old.units.map(({ name }) => name),
    ],
    what: 'the machine could not be set up',
  });
}
