import { createHash, type Hash } from 'node:crypto';

/** Returns undefined if MD5 is disabled (FIPS). */
export function beginMd5(): Hash | undefined {
  try {
    return createHash('md5');
  } catch {
    return undefined;
  }
}

export function md5Of(bytes: Buffer): Buffer | undefined {
  return beginMd5()?.update(bytes).digest();
}
