/** Logs in with the user's ssh program. */
import { existsSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { Failure } from '../../../core/failure.ts';
import { raceAbort } from '../../../core/store/until-aborted.ts';
import { answersWithinMs, type SshConnection } from './connection.ts';
import { loginFailure, unreachable } from './failures.ts';
import { mentionLockedKey } from './locked-key.ts';
import { ProgramConnection, type SshProcess } from './program-connection.ts';
import type { Prompter } from './prompter.ts';
import { SshQuestions } from './questions.ts';
import type { SshSettings } from './settings.ts';
import { startSupervisor } from './supervisor.ts';

const pollMs = 10;
const showsMessagesAfterMs = 2_000;
/** Time to touch a security key, or to approve the login on a phone or in a browser. */
const approvedWithinMs = 120_000;

interface LoginOptions {
  readonly people: Prompter;
  readonly signal: AbortSignal;
}

/**
 * Logs in once, and shares the connection between all commands (ControlMaster).
 * @returns undefined if this machine can't share connections.
 */
export async function logInShared(settings: SshSettings, options: LoginOptions): Promise<SshConnection | undefined> {
  const { people } = options;
  const questions: SshQuestions = new SshQuestions(settings, people, () => versionOf(connection));
  const unanswered = new AbortController();
  const supervisor = await startSupervisor(settings.localUser, (question) =>
    questions.answer(question).catch((thrown: unknown) => {
      unanswered.abort(thrown);
      connection[Symbol.dispose]();
      return '';
    }),
  );
  if (supervisor === undefined) return undefined;
  const { controlPath, askpassPath } = supervisor;
  const { SSH_ASKPASS: ownAskpass, DISPLAY: display } = settings.localUser.env;
  const usesOwnAskpass = people.mayAsk && !people.canAsk && ownAskpass !== undefined;
  // Before 8.4, ssh uses SSH_ASKPASS only if it has a DISPLAY and no terminal.
  const env = usesOwnAskpass
    ? {}
    : { SSH_ASKPASS: askpassPath, SSH_ASKPASS_REQUIRE: 'force', DISPLAY: display || 'none' };
  // The passwords of other nodes are tried first, and must not use up the user's attempts.
  const flags = people.canAsk ? ['-oNumberOfPasswordPrompts=10'] : usesOwnAskpass ? [] : ['-oBatchMode=yes'];
  let connection = new ProgramConnection(settings, { flags, env, supervisor });
  const signal = AbortSignal.any([options.signal, unanswered.signal]);
  try {
    // A connection that the user already has open saves asking for a second factor again.
    if (settings.options.has('controlpath') && (await raceAbort(connection.start(['-Ocheck']).exitCode, signal)) === 0)
      return connection;
    connection = new ProgramConnection(settings, { flags: [...flags, '-S', controlPath], env, supervisor });
    // A ProxyCommand may have questions of its own.
    const keepsTerminal = people.canAsk && settings.proxyCommand !== undefined && (await canForceAskpass(connection));
    const master = connection.start(['-N', '-oControlMaster=yes', '-oControlPersist=no', '-oLogLevel=INFO'], {
      keepsTerminal,
    });
    void master.exitCode.then(() => connection[Symbol.dispose]());
    await waitForLogin(master, { settings, controlPath, people, signal });
    return connection;
  } catch (thrown) {
    connection[Symbol.dispose]();
    const lacksTerminal = people.mayAsk && !people.canAsk && !usesOwnAskpass;
    throw lacksTerminal && thrown instanceof Failure ? await mentionLockedKey(thrown, settings) : thrown;
  }
}

/** Logs in again for each command, so it supports only logins without a prompt. */
export async function logInUnshared(settings: SshSettings, signal: AbortSignal): Promise<SshConnection> {
  const flags = ['-oBatchMode=yes', `-oConnectTimeout=${answersWithinMs / 1000}`, '-Snone'];
  const connection = new ProgramConnection(settings, { flags });
  try {
    await raceAbort(connection.run('true'), signal);
    return connection;
  } catch (thrown) {
    connection[Symbol.dispose]();
    throw thrown;
  }
}

/** ssh creates the control socket once it has logged in. */
async function waitForLogin(
  master: SshProcess,
  options: LoginOptions & { readonly settings: SshSettings; readonly controlPath: string },
): Promise<void> {
  const { settings, controlPath, people, signal } = options;
  const ended = master.exitCode.then(() => true);
  const ownLimitMs = 1000 * Number(settings.options.get('connecttimeout') ?? 0);
  let [said, shownChars, quietSinceMs] = ['', 0, performance.now()];
  while (!existsSync(controlPath)) {
    const hasEnded = await Promise.race([ended, sleep(pollMs, false)]);
    signal.throwIfAborted();
    if (hasEnded) throw loginFailure(settings, master.stderr());
    if (people.isAsking || said !== master.stderr()) [said, quietSinceMs] = [master.stderr(), performance.now()];
    const quietMs = performance.now() - quietSinceMs;
    // A login that stalls after a message may be waiting for the user: "open this URL".
    if (people.mayAsk && quietMs > showsMessagesAfterMs && said.length > shownChars) {
      people.note(said.slice(shownChars).replaceAll('\r', ''));
      shownChars = said.length;
    }
    // Without a proxy, ssh's own ConnectTimeout notices a dead machine.
    const limitMs = Math.max(ownLimitMs, settings.isProxied && said === '' ? 2 * answersWithinMs : approvedWithinMs);
    if (quietMs > limitMs) throw unreachable(settings.destination, `no answer within ${limitMs / 1000} s`);
  }
}

async function canForceAskpass(connection: ProgramConnection): Promise<boolean> {
  return !/OpenSSH_(?:[0-7]\.|8\.[0-3])/.test(await versionOf(connection));
}

async function versionOf(connection: ProgramConnection): Promise<string> {
  const { exitCode, stderr } = connection.start(['-V']);
  await exitCode;
  return stderr();
}
