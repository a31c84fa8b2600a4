import { X509Certificate } from 'node:crypto';
import { exitCode, Failure, messageOf } from '../../../core/failure.ts';
import { readTextFile } from '../../../core/files/text-file.ts';

/** All authorities that a system believes are 250 KiB. */
const largestBytes = 1024 * 1024;

/**
 * Certificates of authorities, as PEM. @param from the flag or the variable that named the file.
 * @throws {Failure} `wrong-usage`, exit code 2: in the store's definition, something else would first be found out by the next backup.
 */
export async function readCaBundle(file: string, from: string): Promise<string> {
  try {
    return certificatesIn(await readTextFile(file, largestBytes));
  } catch (thrown) {
    throw noBundle(file, from, messageOf(thrown));
  }
}

/** The certificates in a text, without anything else that it holds. @throws {Error} if there is none, or one is damaged. */
export function certificatesIn(text: string): string {
  const certificates = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  if (certificates.length === 0) throw new Error('it has no -----BEGIN CERTIFICATE-----');
  for (const each of certificates) new X509Certificate(each);
  return certificates.join('\n');
}

function noBundle(file: string, from: string, why: string): Failure {
  return new Failure({
    reason: 'wrong-usage',
    what: `${file} has no CA certificates`,
    why,
    next: `${from} takes a PEM file: the certificate of the CA that signed the server's`,
    exit: exitCode.usage,
  });
}
