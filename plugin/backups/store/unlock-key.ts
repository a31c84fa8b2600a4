import { advise, wrongUsageFailure, type Failure } from '../../../core/failure.ts';
import type { StoreCredentials } from '../../../core/store/definition.ts';
import type { CommandContext } from '../../connect/context.ts';
import { askSecret } from '../../report/ask-secret.ts';

type SftpCredentials = Extract<StoreCredentials, { kind: 'sftp' }>;

/**
 * Prompts for the private key's passphrase if needed and stores it with the key, because the nodes cannot prompt.
 * @throws {Failure} `bad-credentials`, exit code 2; also for an invalid key, which would otherwise only fail at the
 * next backup.
 */
export async function withKeyPassphrase(
  credentials: SftpCredentials,
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<SftpCredentials> {
  const { privateKey, passphrase } = credentials;
  if (privateKey === undefined) return credentials;
  const { findPrivateKeyProblem } = await import('../../../core/store/sftp/private-key.ts');
  const found = findPrivateKeyProblem(privateKey, passphrase);
  if (found === undefined) return credentials;
  if (!found.isLocked) throw unusable(found.why);
  const typed = await askSecret('Passphrase of the private key (the nodes keep it beside the key, 0600): ', {
    terminal,
    signal,
  });
  if (typed === undefined) throw locked();
  const still = findPrivateKeyProblem(privateKey, typed);
  if (still !== undefined) throw unusable(still.why);
  return { ...credentials, passphrase: typed };
}

function locked(): Failure {
  return wrongUsageFailure({
    reason: 'bad-credentials',
    what: 'the private key has a passphrase, but there is no terminal to ask for it',
    next: advise`run the command in a terminal; or use --credentials-secret with a Secret that has the keys ssh-privatekey and passphrase; or create a key without a passphrase for the nodes: $ ssh-keygen -t ed25519 -N '' -f FILE`,
  });
}

function unusable(why: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-credentials',
    what: 'the private key cannot be used',
    why,
    next: advise`test it and its passphrase: $ ssh-keygen -y -f FILE`,
  });
}
