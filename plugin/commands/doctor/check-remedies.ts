/** Runs remedies as commands of this program, after checking them with `--dry-run`. */
import { PassThrough, Writable } from 'node:stream';
import { stepRunsAnyCommand, type AdviceStep, type Advice } from '../../../core/advice.ts';
import { Failure, catchFailure, type ExitCode } from '../../../core/failure.ts';
import { SerialQueue } from '../../../core/serial-queue.ts';
import type { CommandContext, CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { withAdvice, type ReportedFinding, type Finding } from '../../diagnosis/finding.ts';
import { Terminal } from '../../report/terminal.ts';
import { sortByDataLoss, formatRemedyCommand, type Remedy } from '../../diagnosis/remedy.ts';

export type RemedyCommandContext = CommandInput<ClusterAccessFlags & { readonly ssh?: readonly string[] }>;

/** Whether the command has a plan to show and confirm. An open operation has already been planned. */
export function supportsDryRun({ args, unconfirmed }: Remedy): boolean {
  return unconfirmed !== true && args[0] !== 'operation';
}

/** Runs another command over doctor's own connection to the agents. @throws {Failure} if that command fails. */
export async function runCommand(
  args: readonly string[],
  { flags, context, open }: RemedyCommandContext,
  replaced: Pick<CommandContext, 'terminal' | 'grounds'>,
): Promise<ExitCode> {
  const run: CommandContext['runCommand'] = context.runCommand;
  if (run === undefined) throw new Error('this program cannot run other commands');
  const passed = Object.entries(flags).flatMap(([field, value]: [string, unknown]) => {
    if (!connectionFields.has(field)) return [];
    const flag = `--${field.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
    return [value].flat().flatMap((each) => (each === true ? [flag] : typeof each === 'string' ? [flag, each] : []));
  });
  // Pass the connection instead of `--ssh`, because most commands lack that flag and some use it for other machines.
  return await run([...args, ...passed], isOverSsh(flags) ? { ...replaced, open } : replaced);
}

function isOverSsh({ ssh = [] }: RemedyCommandContext['flags']): boolean {
  return ssh.length > 0;
}

const connectionFields: ReadonlySet<string> = new Set<keyof ClusterAccessFlags>([
  'access',
  'as',
  'asGroup',
  'asUid',
  'certificateAuthority',
  'clientCertificate',
  'clientKey',
  'cluster',
  'context',
  'insecureSkipTlsVerify',
  'kubeconfig',
  'server',
  'tlsServerName',
  'token',
  'user',
]);

/** A non-interactive terminal that passes all output to `take`. */
export function capturingTerminal(take: (text: string) => void): Terminal {
  const sink = new Writable({
    write: (chunk: Buffer, _, done) => {
      take(chunk.toString());
      done();
    },
  });
  return new Terminal({ stdin: new PassThrough(), stdout: sink, stderr: sink, env: {} });
}

/** Tries the remedy with `--dry-run`. @returns why its planner refuses, if it does. */
export async function dryRunRemedy(remedy: Remedy, caller: RemedyCommandContext): Promise<Failure | undefined> {
  if (remedy.unconfirmed === true) return undefined;
  const quiet = capturingTerminal(() => undefined);
  const outcome = await catchFailure(runCommand([...remedy.args, '--dry-run'], caller, { terminal: quiet }));
  caller.context.signal.throwIfAborted();
  return outcome instanceof Failure ? outcome : undefined;
}

/** The remedies that `--fix` may run. It repairs what is broken, and leaves prevention to the user. */
export function runnableRemedies(findings: readonly Finding[]): Remedy[] {
  return findings.flatMap(({ severity, remedies = [] }) =>
    remedies.filter(({ prevents }) => severity !== 'info' && prevents !== true),
  );
}

const haveDryRun = [
  'member add',
  'member rejoin',
  'member remove',
  'member start',
  'operation resume',
  'operation rollback',
  'recover',
  'defrag',
  'restore latest',
  'certs renew',
  'config repair',
  'readdress',
];

/** The step's command, if `--dry-run` can check it: it has neither a condition nor a placeholder. */
function remedyIn(step: AdviceStep): Remedy[] {
  const { when, args = [] } = step;
  const isComplete = when === undefined && !args.some((word) => /[A-Z]{4}/.test(word));
  return isComplete && stepRunsAnyCommand(step, ...haveDryRun) ? [{ args }] : [];
}

/**
 * These failures are about the caller, not the cluster: someone with more permissions or an access file could run the
 * remedy.
 */
const ofCaller = new Set(['role-forbids', 'forbidden', 'no-way-past-api-server']);

/**
 * Tries each remedy and suggested command with `--dry-run`, and keeps those that pass, best first. A refused command is
 * replaced by the reason for the refusal and the advice that came with it.
 * @param isForCaller also counts the refusals that someone else would not get, to explain why `--fix` didn't act.
 */
export async function filterRemediesByDryRun(
  findings: readonly ReportedFinding[],
  caller: RemedyCommandContext,
  { isForCaller = false } = {},
): Promise<ReportedFinding[]> {
  const advised = findings.flatMap(({ severity, advice }) => (severity === 'info' ? [] : advice.flatMap(remedyIn)));
  const proposed = [...advised, ...runnableRemedies(findings)];
  const distinct = new Map(proposed.map((remedy) => [formatRemedyCommand(remedy), remedy]));
  const refusals = new Map<string, Failure>();
  // sshd allows only ten sessions on a connection.
  const queue = isOverSsh(caller.flags) ? new SerialQueue() : undefined;
  await Promise.all(
    [...distinct].map(async ([line, remedy]) => {
      const ask = () => dryRunRemedy(remedy, caller);
      const refusal = await (queue?.run(ask) ?? ask());
      if (refusal !== undefined && (isForCaller || !ofCaller.has(refusal.reason))) refusals.set(line, refusal);
    }),
  );
  return findings.map((finding) => {
    const { remedies = [], evidence, advice } = finding;
    const own = new Set([...remedies, ...advice.flatMap(remedyIn)].map(formatRemedyCommand));
    const refused = [...refusals].filter(([line]) => own.has(line));
    const instead = (step: AdviceStep): Advice[] => {
      const refusal =
        step.when === undefined ? refusals.get(formatRemedyCommand({ args: step.args ?? [] })) : undefined;
      return refusal === undefined ? [step] : adviceOf(refusal);
    };
    return {
      ...withAdvice(finding, [...advice.flatMap(instead), ...refused.flatMap(([, refusal]) => adviceOf(refusal))]),
      evidence: [
        ...evidence,
        ...refused.map(([line, { message }]) => `not possible now: ${line}: ${message.replaceAll('\n', '; ')}`),
      ],
      remedies: sortByDataLoss(remedies.filter((remedy) => !refusals.has(formatRemedyCommand(remedy)))),
    };
  });
}

/** A refused command's advice, without "run doctor", which would send the user in a circle. */
function adviceOf({ next = '' }: Failure): string[] {
  return next
    .replaceAll('nothing was touched; ', '')
    .split('\n')
    .filter((line) => line !== '' && !/kubectl etcd doctor(?! --)/.test(line));
}
