import { generateIdentity, identityToRecipient } from 'age-encryption';

/** Generates an identity. @returns the file's text in age-keygen's format, and the matching recipient. */
export async function newIdentity(): Promise<{ readonly text: string; readonly recipient: string }> {
  const identity = await generateIdentity();
  const recipient = await identityToRecipient(identity);
  return { text: `# created: ${new Date().toISOString()}\n# public key: ${recipient}\n${identity}\n`, recipient };
}

/** The public keys of these identities. */
export async function recipientsOf(identities: readonly string[]): Promise<string[]> {
  return await Promise.all(identities.map((identity) => identityToRecipient(identity)));
}
