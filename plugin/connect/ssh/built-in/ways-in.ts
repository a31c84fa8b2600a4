import { readFile } from 'node:fs/promises';
import ssh2 from 'ssh2';
import type { AnyAuthMethod, BaseAgent, ParsedKey } from 'ssh2';
import { findPrivateKeyProblem } from '../../../../core/store/sftp/private-key.ts';
import type { Prompter } from '../prompter.ts';
import type { SshSettings } from '../settings.ts';

/** Yields login methods in ssh's order: the SSH agent, the identity files, then password prompts. */
export async function* loginMethods(settings: SshSettings, people: Prompter): AsyncGenerator<AnyAuthMethod> {
  const { user: username, host, agent, identityFiles, identitiesOnly } = settings;
  // The server responds to `none` with the methods it supports.
  yield { type: 'none', username };
  const texts = await Promise.all(identityFiles.map((file) => readFile(file, 'utf8').catch(() => undefined)));
  const keys = identityFiles.flatMap((file, index) => {
    const text = texts[index];
    return text === undefined ? [] : [{ file, text, problem: findPrivateKeyProblem(text) }];
  });
  const named = (await Promise.all(identityFiles.map(publicKeyOf))).flatMap((key) => key ?? []);
  if (agent !== undefined) yield { type: 'agent', username, agent: agentWith(agent, named, identitiesOnly) };
  for (const { text, problem } of keys) if (problem === undefined) yield { type: 'publickey', username, key: text };
  for (const { file, text, problem } of keys) {
    if (problem?.isLocked !== true) continue;
    for await (const passphrase of people.secrets(file, `Passphrase of ${file}: `)) {
      if (findPrivateKeyProblem(text, passphrase) !== undefined) continue;
      yield { type: 'publickey', username, key: text, passphrase };
      break;
    }
  }
  for await (const password of people.secrets(`password of ${username}`, `Password of ${username}@${host}: `)) {
    yield { type: 'password', username, password };
    // Many servers accept passwords only through keyboard-interactive.
    const prompt = (...[, , , prompts, finish]: Parameters<KeyboardPrompt>) => finish(prompts.map(() => password));
    yield { type: 'keyboard-interactive', username, prompt };
  }
}
type KeyboardPrompt = Extract<AnyAuthMethod, { type: 'keyboard-interactive' }>['prompt'];

/**
 * Offers the keys of the identity files first, because servers allow only a few attempts. With IdentitiesOnly, offers
 * no others.
 */
function agentWith(path: string, named: readonly Buffer[], namedOnly: boolean): BaseAgent {
  const agent = ssh2.createAgent(path);
  const ask = agent.getIdentities.bind(agent);
  const isNamed = (key: ParsedKey) => named.some((other) => other.equals(key.getPublicSSH()));
  agent.getIdentities = (tell) => {
    ask((error, found = []) => {
      const keys = (found as ParsedKey[]).map((key) => ({ key, first: isNamed(key) }));
      const chosen = [...keys.filter(({ first }) => first), ...(namedOnly ? [] : keys.filter(({ first }) => !first))];
      tell(
        error,
        chosen.map(({ key }) => key),
      );
    });
  };
  return agent;
}

/** Reads an identity's public key from FILE.pub, or from FILE itself if only the SSH agent holds the private key. */
async function publicKeyOf(file: string): Promise<Buffer | undefined> {
  for (const path of [`${file}.pub`, file]) {
    const text = await readFile(path, 'utf8').catch(() => undefined);
    const base64 = /^(?:ssh|ecdsa|sk)-\S+ ([A-Za-z0-9+/=]+)/.exec(text ?? '')?.[1];
    if (base64 !== undefined) return Buffer.from(base64, 'base64');
  }
  return undefined;
}
