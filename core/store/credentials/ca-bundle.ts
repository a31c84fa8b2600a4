import { X509Certificate } from 'node:crypto';
import { messageOf, wrongUsageFailure, type Failure } from '../../failure.ts';
import { readTextFile } from '../../files/text-file.ts';

/** A system's whole CA bundle is about 250 KiB. */
const largestBytes = 1024 * 1024;

/**
 * Reads CA certificates as PEM, and validates them now so that a bad file isn't first noticed at the next backup.
 * @param from the flag or variable that named the file.
 * @throws {Failure} `wrong-usage`, exit code 2.
 */
export async function readCaBundle(file: string, from: string): Promise<string> {
  try {
    return extractPemCertificates(await readTextFile(file, largestBytes));
  } catch (thrown) {
    throw noBundle(file, from, messageOf(thrown));
  }
}

/** Extracts the certificates from a text. @throws {Error} if there is none, or one is damaged. */
export function extractPemCertificates(text: string): string {
  const certificates = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  if (certificates.length === 0) throw new Error('it has no -----BEGIN CERTIFICATE-----');
  for (const each of certificates) new X509Certificate(each);
  return certificates.join('\n');
}

function noBundle(file: string, from: string, why: string): Failure {
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: `${file} has no CA certificates`,
    why,
    next: `${from} takes a PEM file with the CA that signed the server's certificate`,
  });
}
