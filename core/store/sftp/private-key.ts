import ssh2 from 'ssh2';

/**
 * Why a private key does not let anybody in, in words about its form alone; undefined where it can be used.
 * `isLocked`: it has a passphrase, and none was given.
 */
export function whyUnusable(
  privateKey: string,
  passphrase?: string,
): { readonly why: string; readonly isLocked: boolean } | undefined {
  const parsed = ssh2.utils.parseKey(privateKey, passphrase);
  if (!(parsed instanceof Error))
    return parsed.isPrivateKey() ? undefined : { why: 'it is a public key', isLocked: false };
  return { why: parsed.message, isLocked: /no passphrase given/.test(parsed.message) };
}
