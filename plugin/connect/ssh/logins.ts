import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import type { Prompts } from '../../report/terminal.ts';
import type { BuiltInClient } from './built-in/client.ts';
import type { SshConnection } from './connection.ts';
import { isDistrusted } from './failures.ts';
import { rememberWorkingLogin } from './guess-destinations.ts';
import { findSudoCaller, sudoCallerName } from './local-user.ts';
import { logInShared, logInUnshared } from './program-login.ts';
import { Prompter } from './prompter.ts';
import { RootShell } from './root-shell.ts';
import { resolveSshSettings, type SshSettings } from './settings.ts';

export interface SshLogin {
  readonly host: string;
  /** Set for the machine that this program runs on, which needs no SSH. */
  readonly isLocal?: boolean;
  readonly root: Pick<RootShell, 'open' | 'run'>;
}

/** Root shells on remote machines, one SSH connection each. Disposing closes them all. */
export class SshLoginPool implements Disposable {
  readonly #prompter: Prompter;
  readonly #dialer: SshDialer;
  readonly #logins = new Map<string, Promise<SshLogin>>();

  /** @param mayAsk if false, never prompts, so only logins with a key to an already known host succeed. */
  constructor({ terminal, signal }: { readonly terminal: Prompts; readonly signal: AbortSignal }, mayAsk = true) {
    this.#prompter = new Prompter(terminal, signal, mayAsk);
    this.#dialer = new SshDialer(this.#prompter, signal);
  }

  readonly logIn = (destination: string): Promise<SshLogin> => {
    const login = this.#logins.get(destination) ?? this.#logIn(destination);
    this.#logins.set(destination, login);
    return login;
  };

  [Symbol.dispose](): void {
    this.#dialer[Symbol.dispose]();
  }

  async #logIn(destination: string): Promise<SshLogin> {
    const connection = await this.#dialer.connect(destination);
    const rootShell = await RootShell.on(connection, this.#prompter);
    rememberWorkingLogin(connection.settings.user);
    return { host: connection.settings.host, root: rootShell };
  }
}

/** The reasons for a failed login, ordered from the earliest stage of the login to the latest. */
const failureReasonsByStage: readonly string[] = ['ssh-unreachable', 'ssh-host-key', 'ssh-refused'];

/** Opens SSH connections, choosing the client and the local user. Disposing closes them all. */
export class SshDialer implements Disposable {
  readonly #prompter: Prompter;
  readonly #silentPrompter: Prompter;
  readonly #disposeController = new AbortController();
  readonly #signal: AbortSignal;
  readonly #builtInClients = new Map<Prompter, BuiltInClient>();
  readonly #connections: SshConnection[] = [];

  constructor(prompter: Prompter, signal: AbortSignal) {
    this.#prompter = prompter;
    this.#silentPrompter = prompter.withoutQuestions();
    this.#signal = AbortSignal.any([signal, this.#disposeController.signal]);
  }

  /** @throws {Failure} `ssh-unreachable`, `ssh-host-key`, `ssh-refused`, or any error from `resolveSshSettings`. */
  async connect(destination: string): Promise<SshConnection> {
    const ownSettings = await resolveSshSettings(destination, this.#signal);
    const sudoCaller = await findSudoCaller();
    const callerSettings =
      sudoCaller && (await catchFailure(resolveSshSettings(destination, this.#signal, sudoCaller)));
    const connection = await this.#logInAsLocalUser(ownSettings, callerSettings);
    this.#connections.push(connection);
    return connection;
  }

  [Symbol.dispose](): void {
    this.#disposeController.abort(new Failure({ reason: 'interrupted', what: 'the login is no longer needed' }));
    for (const resource of [...this.#connections, ...this.#builtInClients.values()]) resource[Symbol.dispose]();
  }

  #logInAsLocalUser(
    ownSettings: SshSettings,
    callerSettings: SshSettings | Failure | undefined,
  ): Promise<SshConnection> {
    if (callerSettings === undefined || callerSettings instanceof Failure || !callerSettings.hasProgram) {
      return this.#logIn(ownSettings, this.#prompter);
    }
    if (ownSettings.user === sudoCallerName()) return this.#logInAsEither(callerSettings, ownSettings);
    return this.#logInAsEither(ownSettings, callerSettings);
  }

  /**
   * Under sudo, the SSH keys may belong to root or to the user who ran sudo. Tries both users' settings before
   * prompting for anything.
   */
  async #logInAsEither(firstSettings: SshSettings, secondSettings: SshSettings): Promise<SshConnection> {
    const firstResult = await catchFailure(this.#logIn(firstSettings, this.#silentPrompter));
    if (!(firstResult instanceof Failure)) return firstResult;
    if (firstResult.reason === 'ssh-unreachable' && routeKeyOf(firstSettings) === routeKeyOf(secondSettings)) {
      throw firstResult;
    }
    // Stop if the host key has changed or was revoked. Retrying with the other user's known_hosts could bypass that
    // check.
    if (isDistrusted(firstResult)) throw firstResult;
    // Don't retry a refused login that the user didn't ask for. sshd penalizes each refusal, and could end up blocking
    // this machine.
    if (firstResult.reason === 'ssh-refused' && !this.#prompter.mayAsk) throw firstResult;
    const secondResult = await catchFailure(this.#logIn(secondSettings, this.#silentPrompter));
    if (!(secondResult instanceof Failure)) return secondResult;
    // If the second user's known_hosts says that the host key has changed or was revoked, don't offer to accept it as a
    // new key for the first user.
    if (isDistrusted(secondResult) && firstResult.reason === 'ssh-host-key') throw secondResult;
    const [settings, failure] =
      failureReasonsByStage.indexOf(secondResult.reason) > failureReasonsByStage.indexOf(firstResult.reason)
        ? [secondSettings, secondResult]
        : [firstSettings, firstResult];
    if (!this.#prompter.mayAsk || failure.reason === 'ssh-unreachable') throw failure;
    return await this.#logIn(settings, this.#prompter);
  }

  /**
   * Logs in with one client, which is chosen before the server is contacted. That is the ssh program, unless it is
   * missing or can't share a connection, as on Windows. It would then log in again for each command, which is slow,
   * trips rate limits, and rules out passwords.
   */
  async #logIn(settings: SshSettings, prompter: Prompter): Promise<SshConnection> {
    const signal = this.#signal;
    signal.throwIfAborted();
    if (settings.hasProgram) {
      const sharedConnection = await logInShared(settings, { prompter, signal });
      if (sharedConnection !== undefined) return sharedConnection;
      // The built-in client would open the sudo caller's files as root.
      if (settings.insistsOnProgram || settings.localUser.uid !== undefined) {
        return await logInUnshared(settings, signal);
      }
    }
    const builtIn = await import('./built-in/client.ts');
    signal.throwIfAborted();
    const client = this.#builtInClients.get(prompter) ?? new builtIn.BuiltInClient(prompter, signal);
    this.#builtInClients.set(prompter, client);
    return await client.connect(settings);
  }
}

function routeKeyOf({ host, port, jumps, proxyCommand }: SshSettings): string {
  return JSON.stringify([host, port, jumps, proxyCommand]);
}
