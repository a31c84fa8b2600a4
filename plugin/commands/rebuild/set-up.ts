import { createHash } from 'node:crypto';
import type { BundleFile } from '../../../core/backup/bundle/bundle.ts';
import { writeTar } from '../../../core/files/archive/write-tar.ts';
import { parkedFolder } from '../../../core/operation/paths.ts';
import type { LoggedIn } from '../../connect/ssh/logins.ts';
import { sendScript } from '../../connect/ssh/send-script.ts';
import script from './set-up.sh';

/**
 * Gives a bare machine its files, has kubeadm issue its certificates, and starts its kubelet. What is in place already stays.
 * @throws {Failure} `machine-not-set-up`, with kubeadm's last words.
 */
export async function setUp(
  machine: LoggedIn,
  {
    files,
    digest,
    issued,
  }: {
    readonly files: readonly BundleFile[];
    /** Of the files: they stay if the machine has them. */
    readonly digest: string;
    /** Empty where kubeadm issues them. */
    readonly issued: readonly BundleFile[];
  },
): Promise<void> {
  // A script that has changed has more to do.
  const mark = createHash('sha256').update(`${digest} ${script}`).digest('hex');
  async function* all() {
    for (const { path, ...file } of [...files, ...issued])
      yield await Promise.resolve({ path: path.slice(1), ...file });
    yield { path: `${parkedFolder.slice(1)}/whole`, mode: 0o600, bytes: Buffer.alloc(0) };
  }
  const input = writeTar(all(), { modifiedAt: new Date() });
  await sendScript(machine, {
    script,
    argv: [mark, issued.length === 0 ? 'kubeadm' : ''],
    input,
    what: 'the machine could not be set up',
  });
}
