/** Turns `defaultEncryption`'s decision into recipients: says whose key is used, asks the user, or refuses. */
import type { DefaultEncryption, KeyHolder } from '../../core/backups/encoding.ts';
import { checkRecipients } from '../../core/backups/seal/age-header.ts';
import { advise, refusalFailure, type Failure } from '../../core/base/errors/failure.ts';
import type { ReadContext } from '../connect/context.ts';
import { askLine } from '../report/ask.ts';

/**
 * @param destination for messages, such as `store main`.
 * @returns the recipients; empty for plain text.
 * @throws {Failure} `store-needs-key`, `store-has-several-keys`, exit code 5, if the user must choose and doesn't;
 * `bad-recipient`.
 */
export async function chooseRecipients(
  decision: DefaultEncryption,
  destination: string,
  context: Pick<ReadContext, 'terminal' | 'signal'>,
): Promise<readonly string[]> {
  switch (decision.kind) {
    case 'plain':
    case 'tolerated':
      return [];
    case 'key':
    case 'cluster-key': {
      const { title, encryptTo } = decision.holder;
      if (title !== destination) context.terminal.note(`Encrypting to the key of ${title}: ${encryptTo.join(', ')}`);
      return encryptTo;
    }
    case 'undecided': {
      const recipients = await askForKey(decision.holders, destination, context);
      if (recipients === undefined) throw undecidedFailure(decision.holders, destination);
      return recipients;
    }
  }
}

/** Plain text is not among the answers, because it needs the flag. Undefined without a terminal or an answer. */
async function askForKey(
  holders: readonly KeyHolder[],
  destination: string,
  { terminal: { prompts }, signal }: Pick<ReadContext, 'terminal' | 'signal'>,
): Promise<readonly string[] | undefined> {
  if (prompts?.canAsk !== true) return undefined;
  prompts.note(`Backups contain every Secret, so ${destination} needs a key.`);
  for (const [index, holder] of holders.entries()) prompts.note(`  ${index + 1}  ${describeHolder(holder)}`);
  if (holders.length === 0) prompts.note(advise`To create one, and print its public key: $ age-keygen -o key.txt`);
  const question = `Encrypt to (${holders.length === 0 ? '' : 'a number, or '}a public key, age1...): `;
  const answer = await askLine(question, { terminal: prompts, signal });
  if (answer === undefined || answer === '') return undefined;
  if (/^\d+$/.test(answer)) return holders[Number(answer) - 1]?.encryptTo;
  await checkRecipients([answer]);
  return [answer];
}

function describeHolder({ title, encryptTo }: KeyHolder): string {
  return `${title} encrypts to ${encryptTo.join(', ')}`;
}

function undecidedFailure(holders: readonly KeyHolder[], destination: string): Failure {
  if (holders.length > 0) {
    return refusalFailure({
      reason: 'store-has-several-keys',
      what: `cannot tell which key to use for ${destination}`,
      why: holders.map(describeHolder).join('\n'),
      next: 'choose the key with --encrypt-to age1..., or pass --no-encryption to store every Secret in plain text',
    });
  }
  return refusalFailure({
    reason: 'store-needs-key',
    what: `${destination} needs a key`,
    why: "backups contain every Secret, and none of the cluster's keys is known",
    next: advise`create a key, and keep it outside the cluster: $ age-keygen -o key.txt; then add --encrypt-to age1... with its public key; or pass --no-encryption to store every Secret in plain text`,
  });
}
