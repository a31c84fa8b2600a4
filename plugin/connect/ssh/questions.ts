import { loginRefused } from './failures.ts';
import type { Prompter } from './prompter.ts';
import type { SshSettings } from './settings.ts';

export interface SshQuestion {
  /** The ID of the ssh process. If the same process asks again, the answer was wrong. */
  readonly asker: string;
  /** SSH_ASKPASS_PROMPT: `confirm`, or `none` for a notice such as "touch your key". */
  readonly kind: string;
  readonly text: string;
}

/** From ssh itself, or from PAM. Newer versions of ssh put `(USER@HOST)` before a server's question. */
const passwordPattern = /^(?:(\S+)@(\S+)'s password|(?:\((\S+)@(\S+)\) )?(?:LDAP )?Password(?: for \S+)?): ?$/i;

/** The versions that do so: 8.5 and later. */
const marksServerQuestions = /OpenSSH_(?:8\.[5-9]|9\.|\d\d)/;

/** Answers the questions of one login. Passwords and passphrases are shared with other logins; one-time codes aren't. */
export class SshQuestions {
  readonly #settings: SshSettings;
  readonly #people: Prompter;
  readonly #version: () => Promise<string>;
  readonly #attempts = new Map<string, AsyncGenerator<string>>();
  readonly #latest = new Map<string, string>();

  /** @param version gives the output of `ssh -V`. */
  constructor(settings: SshSettings, people: Prompter, version: () => Promise<string>) {
    this.#version = version;
    this.#settings = settings;
    this.#people = people;
  }

  /** @throws {Failure} `ssh-refused` without an answer: ssh would try empty passwords, which can lock the account. */
  async answer(question: SshQuestion): Promise<string> {
    const { kind, text } = question;
    if (kind === 'none') {
      this.#people.note(text);
      return '';
    }
    if (kind === 'confirm' || text.includes('(yes/no'))
      return (await this.#people.agreeTo(`${text.replace('/[fingerprint]', '').trimEnd()} `)) ? 'yes' : 'no';
    // After an empty passphrase, ssh goes on to the next key.
    if (text.startsWith('Enter passphrase for ')) return (await this.#passphrase(question)) ?? '';
    const match = passwordPattern.exec(text);
    const user = match?.[1] ?? match?.[3] ?? this.#settings.user;
    const host = match?.[2] ?? match?.[4] ?? this.#settings.host;
    const secret = await (match === null
      ? this.#people.secretOnce(text.startsWith('(') ? text : `(${user}@${host}) ${text}`)
      : this.#next(question, `password of ${user}`, `Password of ${user}@${host}: `));
    if (secret !== undefined) return secret;
    throw loginRefused({ ...this.#settings, user, host }, `no valid answer to ${JSON.stringify(text.trim())}`);
  }

  /** With an older ssh the question may be the server's, which must never get a remembered passphrase. */
  async #passphrase(question: SshQuestion): Promise<string | undefined> {
    const { text } = question;
    const isFromSsh = marksServerQuestions.test(await this.#version());
    return await (isFromSsh ? this.#next(question, text, text) : this.#people.secretOnce(text));
  }

  async #next({ asker }: SshQuestion, about: string, prompt: string): Promise<string | undefined> {
    const key = `${asker} ${prompt}`;
    const attempts = this.#attempts.get(key) ?? this.#people.secrets(about, prompt, this.#latest.get(prompt));
    this.#attempts.set(key, attempts);
    const next = await attempts.next();
    if (next.done === true) return undefined;
    this.#latest.set(prompt, next.value);
    return next.value;
  }
}
