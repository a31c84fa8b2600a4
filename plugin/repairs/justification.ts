/**
 * The evidence needed for a drastic step, which discards data or changes the membership. "etcd is down" and "nothing
 * else helped" don't count, because new data doesn't fix a fault in the settings, the node or the network. Pure.
 */
import {
  adviceText,
  type Advice,
  type AdviceStep,
  joinAdvice,
  stepsOf,
  stepRunsAnyCommand,
  toAdviceStep,
} from '../../core/base/errors/advice.ts';

/**
 * A problem with a member's data. `data-differs` means that the files are intact, but are not the cluster's current
 * data.
 */
export type DataFault = 'data-damaged' | 'data-missing' | 'data-differs';

/**
 * A reason to consider a member lost. `machine-silent` means that nothing on the machine answers; only the user can
 * tell whether the machine is gone for good.
 */
export type MemberLoss = DataFault | 'machine-silent';

/** The kinds of evidence that can justify each drastic command. */
export interface JustificationByCommand {
  readonly rejoin: DataFault;
  readonly recover: MemberLoss;
  readonly restore: MemberLoss;
  readonly salvage: MemberLoss;
  /** `not-serving` justifies only `--in-place`, which replaces the settings too, and proves itself by a rehearsal. */
  readonly rebuild: 'data-missing' | 'machine-silent' | 'not-serving';
  /** `stray-member` means that the member has never started, or belongs to none of the nodes. */
  readonly remove: MemberLoss | 'stray-member';
  readonly replace: 'data-missing' | 'machine-silent';
  readonly del: 'object-unreadable' | 'quota-full';
}

/** `address-gone` justifies `readdress`. It comes from repair-sizes.ts, because it concerns every node that would move. */
type JustificationKind = JustificationByCommand[keyof JustificationByCommand] | 'address-gone';

export interface Justification<Kind extends JustificationKind = JustificationKind> {
  readonly kind: Kind;
  /** The observations, as lines of a finding's evidence. */
  readonly seen: readonly string[];
}

export interface JustifiedStep extends AdviceStep {
  readonly because?: Justification | undefined;
}

export function justifiedBy<Kind extends JustificationKind>(
  kind: Kind,
  ...observations: readonly string[]
): Justification<Kind> {
  return { kind, seen: observations };
}

/**
 * Advises a drastic command in a form that `doctor --fix` never runs. For those that it can run, use `repairStep`.
 */
export function drasticStep<Command extends 'del' | 'rebuild' | 'replace' | 'restore'>(
  command: Command,
  args: readonly string[],
  justification: Justification<JustificationByCommand[Command]>,
): JustifiedStep {
  return { args: [...(command === 'replace' ? ['member'] : []), command, ...args], because: justification };
}

const drasticCommandPattern =
  /kubectl[ -]etcd (?:del|restore|recover|rebuild|member (?:remove|rejoin|replace)|salvage(?=[^;\n]* --restore))\b(?![^;\n]* --(?:help|dry-run)\b)/;

const drasticCommands = ['del', 'restore', 'recover', 'rebuild', 'member remove', 'member rejoin', 'member replace'];

export function isDrastic(advice: Advice): boolean {
  const step = toAdviceStep(advice);
  const { args } = step;
  // If the step has no structured arguments, match its text. Advice in an agent's refusal arrives only as text.
  if (args === undefined) return drasticCommandPattern.test(adviceText(step));
  if (args.includes('--help') || args.includes('--dry-run')) return false;
  return (
    stepRunsAnyCommand(step, ...drasticCommands) || (stepRunsAnyCommand(step, 'salvage') && args.includes('--restore'))
  );
}

/**
 * Drops a step that advises a drastic command without a justification. If the step is a message with several clauses,
 * drops only the drastic clauses.
 */
export function withoutUnjustified<Step extends JustifiedStep>(step: Step): Step[] {
  if (step.because !== undefined || !isDrastic(step)) return [step];
  if (step.args !== undefined || step.run !== undefined) return [];
  const harmlessClauses = stepsOf(step.note ?? '').filter((clause) => !isDrastic(clause));
  return harmlessClauses.length === 0 ? [] : [{ ...step, note: joinAdvice(harmlessClauses) }];
}
