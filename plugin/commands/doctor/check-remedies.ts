/** Runs remedies as commands of this program, after checking them with `--dry-run`. */
import { PassThrough, Writable } from 'node:stream';
import { stepRunsAnyCommand, type AdviceStep, type Advice, adviceText } from '../../../core/advice.ts';
import { Failure, catchFailure, type ExitCode } from '../../../core/failure.ts';
import type { Reason } from '../../../core/reasons.ts';
import { SerialQueue } from '../../../core/serial-queue.ts';
import { quotedCommand } from '../../../core/shell.ts';
import type { CommandContext, CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { withAdvice, type ReportedFinding, type Finding } from '../../diagnosis/finding.ts';
import { continuesOperation, needsNoConfirmation, repairStep, toFlags } from '../../repairs/repair.ts';
import { Terminal } from '../../report/terminal.ts';
import { sortByDataLoss, formatRemedyCommand, type Remedy } from '../../diagnosis/remedy.ts';

export type RemedyCommandContext = CommandInput<ClusterAccessFlags & { readonly ssh?: readonly string[] }>;

/** Whether the command has a plan to show and confirm. An open operation has already been planned. */
export function supportsDryRun(remedy: Remedy): boolean {
  return !needsNoConfirmation(remedy) && !continuesOperation(remedy);
}

/** Runs another command over doctor's own connection to the agents. @throws {Failure} if that command fails. */
export async function runCommand(
  args: readonly string[],
  { flags, context, open }: RemedyCommandContext,
  replaced: Pick<CommandContext, 'terminal' | 'grounds'>,
): Promise<ExitCode> {
  const run: CommandContext['runCommand'] = context.runCommand;
  if (run === undefined) throw new Error('this program cannot run other commands');
  const passed = toFlags(flags, ...connectionFields);
  // Pass the connection instead of `--ssh`, because most commands lack that flag and some use it for other machines.
  return await run([...args, ...passed], isOverSsh(flags) ? { ...replaced, open } : replaced);
}

function isOverSsh({ ssh = [] }: RemedyCommandContext['flags']): boolean {
  return ssh.length > 0;
}

const connectionFields: readonly (keyof ClusterAccessFlags)[] = [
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
];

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
  return needsNoConfirmation(remedy) ? undefined : await dryRun(repairStep(remedy), caller);
}

async function dryRun({ args = [] }: AdviceStep, caller: RemedyCommandContext): Promise<Failure | undefined> {
  const quiet = capturingTerminal(() => undefined);
  const outcome = await catchFailure(runCommand([...args, '--dry-run'], caller, { terminal: quiet }));
  caller.context.signal.throwIfAborted();
  return outcome instanceof Failure ? outcome : undefined;
}

/** The remedies that repair what is broken. Of the preventive ones, `--fix` runs only those of early-renewal.ts. */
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
function checkableCommand(step: AdviceStep): AdviceStep[] {
  const { when, args = [] } = step;
  const isComplete = when === undefined && !args.some((word) => /[A-Z]{4}/.test(word));
  return isComplete && stepRunsAnyCommand(step, ...haveDryRun) ? [{ args }] : [];
}

/**
 * These failures are about the caller, not the cluster: someone with more permissions or an access file could run the
 * remedy.
 */
const ofCaller = new Set<Reason>(['role-forbids', 'forbidden', 'no-way-past-api-server']);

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
  const advised = findings.flatMap(({ severity, advice }) =>
    severity === 'info' ? [] : advice.flatMap(checkableCommand),
  );
  const proposed = runnableRemedies(findings).filter((remedy) => !needsNoConfirmation(remedy));
  const distinct = new Map([...advised, ...proposed.map(repairStep)].map((step) => [adviceText(step), step]));
  const refusals = new Map<string, Failure>();
  // sshd allows only ten sessions on a connection.
  const queue = isOverSsh(caller.flags) ? new SerialQueue() : undefined;
  await Promise.all(
    [...distinct].map(async ([line, step]) => {
      const ask = () => dryRun(step, caller);
      const refusal = await (queue?.run(ask) ?? ask());
      if (refusal !== undefined && (isForCaller || !ofCaller.has(refusal.reason))) refusals.set(line, refusal);
    }),
  );
  return findings.map((finding) => {
    const { remedies = [], evidence, advice } = finding;
    const own = new Set([...remedies.map(repairStep), ...advice.flatMap(checkableCommand)].map(adviceText));
    const refused = [...refusals].filter(([line]) => own.has(line));
    const reported = refused.map(([line, { reason, message }]) => ({
      args: distinct.get(line)?.args ?? [],
      reason,
      evidence: `not possible now: ${line}: ${message.replaceAll('\n', '; ')}`,
    }));
    const instead = (step: AdviceStep): Advice[] => {
      const refusal = step.when === undefined ? refusals.get(adviceText({ args: step.args ?? [] })) : undefined;
      return refusal === undefined ? [step] : adviceOf(refusal, step);
    };
    return {
      ...withAdvice(finding, [
        ...advice.flatMap(instead),
        ...refused.flatMap(([line, refusal]) => adviceOf(refusal, distinct.get(line))),
      ]),
      evidence: [...evidence, ...reported.map((each) => each.evidence)],
      ...(reported.length > 0 && { refusals: reported }),
      remedies: sortByDataLoss(remedies.filter((remedy) => !refusals.has(formatRemedyCommand(remedy)))),
    };
  });
}

/**
 * A refused command's advice, without "run doctor", which would send the user in a circle. An offered flag becomes a
 * whole command, because the user has typed none to add it to.
 */
function adviceOf({ next = '', overrule }: Failure, { args = [] }: AdviceStep = {}): Advice[] {
  return next
    .replaceAll('nothing was touched; ', '')
    .split('\n')
    .filter((line) => line !== '' && !/kubectl etcd doctor(?! --)/.test(line))
    .map((line) =>
      overrule !== undefined && line.endsWith(quotedCommand`${overrule.flags}`)
        ? { when: overrule.when, args: [...args, ...overrule.flags] }
        : line,
    );
}
