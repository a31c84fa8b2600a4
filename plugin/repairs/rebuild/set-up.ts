import { createHash } from 'node:crypto';
import type { BundleFile } from '../../../core/bundle/bundle.ts';
import { writeTar } from '../../../core/files/archive/write-tar.ts';
import { stagedManifestsFolder } from '../../../core/operation/paths.ts';
import type { SshLogin } from '../../connect/ssh/agent-behind.ts';
import { runRemoteScript } from '../../connect/ssh/send-script.ts';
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
  async function* all() {
    for (const { path, ...file } of [...files, ...issued])
      yield await Promise.resolve({ path: path.slice(1), ...file });
    yield { path: `${stagedManifestsFolder.slice(1)}/whole`, mode: 0o600, bytes: Buffer.alloc(0) };
  }
  const input = writeTar(all(), { modifiedAt: new Date() });
  await runRemoteScript(machine, {
    script,
    argv: [
      mark,
      withKubeadm ? 'kubeadm' : '',
      old.dataDir,
      old.kubeletConf ?? '',
      old.pki,
      ...old.units.map(({ name }) => name),
    ],
    input,
    what: 'the machine could not be set up',
  });
}
