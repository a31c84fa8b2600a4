import type { Terminal } from '../../report/terminal.ts';
import { SshDialer } from './connection.ts';
import { People } from './people.ts';
import { RootShell } from './root-shell.ts';

export interface LoggedIn {
  readonly host: string;
  readonly root: RootShell;
}

/** Root shells on remote machines, one SSH connection each. Disposing closes them all. */
export class Logins implements Disposable {
  readonly #people: People;
  readonly #dialer: SshDialer;
  readonly #logins = new Map<string, Promise<LoggedIn>>();

  constructor({ terminal, signal }: { readonly terminal: Terminal; readonly signal: AbortSignal }) {
    this.#people = new People(terminal, signal);
    this.#dialer = new SshDialer(this.#people, signal);
  }

  readonly to = (destination: string): Promise<LoggedIn> => {
    const login = this.#logins.get(destination) ?? this.#logIn(destination);
    this.#logins.set(destination, login);
    return login;
  };

  [Symbol.dispose](): void {
    this.#dialer[Symbol.dispose]();
  }

  async #logIn(destination: string): Promise<LoggedIn> {
    const connection = await this.#dialer.connect(destination);
    return { host: connection.settings.host, root: await RootShell.on(connection, this.#people) };
  }
}
