import type { Message } from '../../../core/base/errors/advice.ts';
import { advise, exitCode, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import type { SshSettings } from './settings.ts';

class UnknownHostKeyFailure extends Failure {}

/**
 * Classifies a failed login by ssh's error output, because ssh exits with 255 for every cause. Matching the text is
 * safe, since ssh's messages are never translated.
 */
export function loginFailure(settings: SshSettings, stderr: string): Failure {
  const lines = stderr.split(/[\r\n]+/).filter((line) => line.trim() !== '');
  const linesMatching = (pattern: RegExp) => lines.filter((line) => pattern.test(line)).join('\n');
  if (stderr.includes('Host key verification failed')) {
    const state = hostKeyStateIn(stderr);
    const errorDetails = linesMatching(
      /^SHA256:|^Offending|^Certificate invalid|host key (?:for|is known|verification)/i,
    );
    // Take the host name from ssh's message, because the changed key may belong to a jump host.
    const changedHost = /host key for (\S+) has changed/i.exec(stderr)?.[1];
    if (changedHost !== undefined) {
      return hostKeyFailure({ ...settings, host: changedHost, knownHostsName: changedHost }, state, errorDetails);
    }
    const host = settings.jumps.length > 0 ? `${settings.host} or of its jump host` : settings.host;
    return hostKeyFailure({ ...settings, host }, state, errorDetails);
  }
  const denial = linesMatching(/Permission denied \(|Too many authentication failures/);
  if (denial !== '') {
    return loginRefusedFailure(
      settings,
      `${linesMatching(/^Load key|^no such identity|signing failed/)}\n${denial}`.trim(),
    );
  }
  return unreachableFailure(settings.destination, lines.slice(-4).join('\n') || 'it closed the connection');
}

function hostKeyStateIn(stderr: string): 'revoked' | 'changed' | 'unknown' {
  if (/revoked/i.test(stderr)) return 'revoked';
  return stderr.includes('HAS CHANGED') ? 'changed' : 'unknown';
}

export function hostKeyFailure(settings: SshSettings, state: 'revoked' | 'changed' | 'unknown', why: string): Failure {
  const { destination, host, knownHostsName } = settings;
  const [problem, advice] = {
    revoked: ['was revoked', 'find out why before you log in'],
    changed: [
      'has changed: a different machine, or someone is intercepting the connection',
      `if it was reinstalled: ${quotedCommand`ssh-keygen -R ${knownHostsName}`}, then ${sshCommandFor(destination)}`,
    ],
    unknown: [
      'is not known yet',
      withWindowsHint(advise`compare it, then answer yes: $ ${sshCommandFor(destination)}`, settings),
    ],
  }[state];
  const details = {
    reason: 'ssh-host-key',
    what: `the host key of ${host} ${String(problem)}`,
    why,
    next: advice,
  } as const;
  return state === 'unknown'
    ? new UnknownHostKeyFailure({ ...details, exit: exitCode.refused })
    : refusalFailure(details);
}

/** Whether the host key has changed or was revoked. */
export function isDistrusted(failure: Failure): boolean {
  return failure.reason === 'ssh-host-key' && !(failure instanceof UnknownHostKeyFailure);
}

export function loginRefusedFailure(settings: SshSettings, why: string, cause?: unknown): Failure {
  const { host, user, destination } = settings;
  const openKey = /^Load key "(.+)": bad permissions/m.exec(why)?.[1];
  return refusalFailure({
    reason: 'ssh-refused',
    what: `${host} refuses the login of ${user}`,
    why,
    next:
      openKey === undefined
        ? withWindowsHint(advise`try it yourself: $ ${sshCommandFor(destination)}`, settings)
        : advise`ssh ignores a key that others can read, so make it private: $ chmod 600 ${openKey}`,
    cause,
  });
}

/** On Windows, ssh may get in where the built-in client doesn't, for example with a certificate or a security key. */
function withWindowsHint(advice: Message, { hasProgram, insistsOnProgram }: SshSettings): Message {
  if (process.platform !== 'win32' || !hasProgram || insistsOnProgram) return advice;
  return advise`${advice}; if ssh logs in without a question, set KUBECTL_ETCD_SSH_CLIENT=ssh, and try again`;
}

const closedBeforeLoginPattern =
  /kex_exchange_identification|Not allowed at this time|Connection (?:closed by|reset by|lost before handshake)/;

export function unreachableFailure(destination: string, why: string, cause?: unknown): Failure {
  return new Failure({
    reason: 'ssh-unreachable',
    what: `cannot reach ${destination} by SSH`,
    why,
    next: advise`${closedBeforeLoginPattern.test(why) ? 'sshd blocks an address for a while after failed logins, so wait a minute, then ' : ''}try it yourself: $ ${sshCommandFor(destination)}`,
    cause,
  });
}

export function commandFailure(host: string, why: string): Failure {
  return new Failure({ reason: 'ssh-command-failed', what: `the command on ${host} failed`, node: host, why });
}

/**
 * Builds the ssh command line for a --ssh destination. Moves the port to -p and strips brackets, because ssh accepts
 * neither HOST:PORT nor bracketed addresses.
 */
export function sshCommandFor(destination: string): string {
  const port = /:(\d+)$/.exec(destination)?.[1];
  return quotedCommand`ssh ${[...(port === undefined ? [] : ['-p', port]), destination.replace(/^ssh:\/\/|:\d+$|[[\]]/g, '')]}`;
}
