import { execFileSync } from 'node:child_process';
import { chmod, chown, copyFile, appendFile } from 'node:fs/promises';
import { join } from 'node:path';
import { installPackages } from '../lab/packages.ts';

export interface PasswordUser {
  readonly name: string;
  readonly password: string;
}

const userId = 64_777;

/**
 * Returns a wrapper command under which a program sees one extra user. It bind-mounts copies of the user files in a
 * private namespace, so the machine's own files are unchanged.
 */
export async function knowing(
  { name, password }: PasswordUser,
  { directory, files }: { readonly directory: string; readonly files: string },
): Promise<string[]> {
  await installPackages(['openssl', 'util-linux']);
  const hash = execFileSync('openssl', ['passwd', '-6', '-stdin'], { input: password, encoding: 'utf8' }).trim();
  const lines = {
    passwd: `${name}:x:${userId}:${userId}::${files}:/bin/sh\n`,
    shadow: `${name}:${hash}:19000:0:99999:7:::\n`,
  };
  for (const [file, line] of Object.entries(lines)) {
    await copyFile(join('/etc', file), join(directory, file));
    await appendFile(join(directory, file), line);
  }
  // The user must be able to traverse the server's directory to reach its files.
  await chmod(directory, 0o711);
  await chown(files, userId, userId);
  const mounts = Object.keys(lines).map((file) => `mount --bind '${join(directory, file)}' '${join('/etc', file)}'`);
  return ['unshare', '--mount', 'sh', '-c', `${mounts.join(' && ')} && exec "$@"`, 'sh'];
}
