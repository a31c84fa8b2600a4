import type { Terminal } from '../../report/terminal.ts';
import { SshDialer } from './dialer.ts';
import { rememberWorkingLogin } from './guess-destinations.ts';
import { Prompter } from './prompter.ts';
import { RootShell } from './root-shell.ts';

export interface SshLogin {
  readonly host: string;
  /** Set for the machine that this program runs on, which needs no SSH. */
  readonly isLocal?: boolean;
  readonly root: Pick<RootShell, 'open' | 'run'>;
}

/** Root shells on remote machines, one SSH connection each. Disposing closes them all. */
export class SshLoginPool implements Disposable {
  readonly #people: Prompter;
  readonly #dialer: SshDialer;
  readonly #logins = new Map<string, Promise<SshLogin>>();

  /** @param mayAsk false to use only keys and known hosts. */
  constructor({ terminal, signal }: { readonly terminal: Terminal; readonly signal: AbortSignal }, mayAsk = true) {
    this.#people = new Prompter(terminal, signal, mayAsk);
    this.#dialer = new SshDialer(this.#people, signal);
  }

  readonly to = (destination: string): Promise<SshLogin> => {
    const login = this.#logins.get(destination) ?? this.#logIn(destination);
    this.#logins.set(destination, login);
    return login;
  };

  [Symbol.dispose](): void {
    this.#dialer[Symbol.dispose]();
  }

  async #logIn(destination: string): Promise<SshLogin> {
    const connection = await this.#dialer.connect(destination);
    const root = await RootShell.on(connection, this.#people);
    rememberWorkingLogin(connection.settings.user);
    return { host: connection.settings.host, root };
  }
}
