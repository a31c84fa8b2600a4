/** What to do next, as data. It becomes text only when it is printed, so rewording it never changes what is run. */
import { nodeCommand, userCommand } from './shell.ts';

export interface AdviceStep {
  /** A condition that we can't check, or that doesn't hold yet: `if it is gone for good`. */
  readonly when?: string;
  /** The node to take the step on. */
  readonly on?: string;
  /** The purpose of the command. Without a command, what to do by hand. */
  readonly note?: string;
  /** One of our commands, as the words after `kubectl etcd`. A word in capitals is a placeholder. */
  readonly args?: readonly string[];
  /** Any other command, quoted for the shell. */
  readonly run?: string;
}

/** A string is short for a step that has only a note. */
export type Advice = AdviceStep | string;

export function toAdviceStep(advice: Advice): AdviceStep {
  return typeof advice === 'string' ? { note: advice } : advice;
}

/** Whether the step runs one of these commands of ours, such as `member rejoin`. */
export function stepRunsAnyCommand({ args = [] }: AdviceStep, ...commands: readonly string[]): boolean {
  return commands.some((command) => command.split(' ').every((word, at) => args[at] === word));
}

/** Adds a condition to a step. */
export function withCondition(condition: string, advice: Advice): AdviceStep {
  const step = toAdviceStep(advice);
  return { ...step, when: step.when === undefined ? condition : `${condition}, and ${step.when}` };
}

/** The explanation, then the command on a line of its own. Either may be missing. */
export function adviceLines(advice: Advice): string[] {
  const { when, on, note, args, run } = toAdviceStep(advice);
  const quoted = on === undefined ? userCommand : nodeCommand;
  const command = args === undefined ? run : quoted`kubectl etcd ${args}`;
  const parts = [when, on && `on ${on}`, note].filter((part) => part !== undefined);
  if (command !== undefined) return parts.length === 0 ? [command] : [`${parts.join(', ')}:`, command];
  return [[parts.slice(0, -1).join(', '), parts.at(-1)].filter(Boolean).join(': ')];
}

/** The step as a single line. */
export function adviceText(advice: Advice): string {
  return adviceLines(advice).join(' ');
}

/** The steps as one line, the form in which advice is stored and sent. */
export function formatAdviceSteps(steps: readonly Advice[]): string {
  return steps.map(adviceText).join('; ');
}

/** Leaves out repeated steps. */
export function distinctSteps(advice: readonly Advice[]): AdviceStep[] {
  return [...new Map(advice.map((each) => [adviceText(each), toAdviceStep(each)])).values()];
}
