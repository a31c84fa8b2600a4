import { readFile } from 'node:fs/promises';
import { refusalFailure, type Failure } from '../../../core/failure.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { findPrivateKeyProblem } from '../../../core/store/sftp/private-key.ts';
import type { SshSettings } from './settings.ts';

/** Without a terminal, ssh silently skips a key that has a passphrase. Adds that to a refused login. */
export async function mentionLockedKey(failure: Failure, { identityFiles }: SshSettings): Promise<Failure> {
  if (failure.reason !== 'ssh-refused') return failure;
  for (const file of identityFiles) {
    const text = await readFile(file, 'utf8').catch(() => '');
    if (!text.includes('BEGIN ENCRYPTED') && findPrivateKeyProblem(text)?.isLocked !== true) continue;
    return refusalFailure({
      reason: 'ssh-refused',
      what: failure.what,
      why: `${failure.why ?? ''}\n${file} has a passphrase, and there is no terminal to ask for it`.trim(),
      next: quotedCommand`if this login needs that key, use a terminal, or add the key to your SSH agent: ssh-add ${file}`,
      cause: failure,
    });
  }
  return failure;
}
