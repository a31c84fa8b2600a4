/**
 * The common shape of a command definition. Each command's file holds its help text, its flags, and the call that does
 * the work.
 */
import { Argument } from 'commander';
import { Failure, type ExitCode } from '../../core/failure.ts';
import type { Reach } from '../connect/agent/reach.ts';
import type { CommandContext, CommandInput, ReachFlags } from '../connect/context.ts';
import { reach, withEtcd } from '../connect/reach.ts';
import { addFlag } from './add-flag.ts';
import { withRoleRefusal, type Exits } from './exits.ts';
import { connectionFlags, detailsOf, reachFlags, sshFlag, type Text, type Texts } from './flags.ts';
import { connectionHeading, type Examples } from './help.ts';
import type { KubectlCommand } from './kubectl-command.ts';

interface CommonText {
  readonly name: string;
  /** A short imperative sentence without a full stop. It is also the first line of the command's help. */
  readonly summary: string;
  /** What else a user must know, in paragraphs. */
  readonly details?: string;
  /** Command lines, keyed by what they do. */
  readonly examples: Examples;
}

interface CommandText<Flags extends object, Arguments extends readonly unknown[]> extends CommonText {
  /** In order, as `<required>`, `[optional]` or `[several...]`. */
  readonly arguments?: Texts;
  /** In addition to the connection flags. */
  readonly flags?: Texts;
  /** Works with every access file, even a read-only one. */
  readonly anyRole?: true;
  readonly exits: Exits;
  /**
   * How the command reaches the cluster, which also selects its connection flags. Default: through the API server, or
   * directly to the agents if it is down.
   * `direct`: always directly, because the command may stop the API server.
   * `prefer-direct`: through the API server only if there is no other route.
   * `api-server`: only through the API server.
   * `quickly`: for commands that do only a brief read.
   */
  readonly connect?: 'direct' | 'prefer-direct' | 'quickly' | 'api-server' | 'none';
  /** Adds --ssh, which reaches the agents through SSH instead. */
  readonly overSsh?: true;
  /** Imports the code that does the work: `--help` must not wait for it. */
  readonly run: (given: Given<Flags>, ...operands: Arguments) => Promise<ExitCode>;
}

/** What `run` receives, in addition to the command's arguments. */
export type Given<Flags extends object = object> = CommandInput<ReachFlags & Flags> & {
  /** Whether a flag's value comes from its default rather than from the user. */
  readonly isDefault: (field: keyof Flags & string) => boolean;
};

/** A command, or a group of commands, ready to be added to the program. */
export interface CommandDefinition extends Pick<CommonText, 'name' | 'summary'> {
  /** Adds arguments, flags and action. The top-level help needs only name and summary. */
  readonly complete: (command: KubectlCommand, context: CommandContext) => void;
  /** The command works, but isn't shown in the help or in completion. */
  readonly hidden?: boolean;
}

/** Groups of interchangeable names. A command with one name in a group can also be called by the rest. */
const synonyms: readonly (readonly string[])[] = [
  ['delete', 'remove', 'rm', 'del'],
  ['list', 'ls'],
];

/** Adds the command's name, summary and synonyms. Skips a synonym that is another command's name. */
export function addCommand(
  group: KubectlCommand,
  { name, summary, hidden = false }: CommandDefinition,
  siblings: readonly CommandDefinition[],
): KubectlCommand {
  const words = synonyms.find((each) => each.includes(name)) ?? [];
  const aliases = words.filter((word) => !siblings.some((sibling) => sibling.name === word));
  return group.command(name, { hidden }).summary(summary).aliases(aliases);
}

/** The same command under a name that it had in an earlier release. */
export function formerName(name: string, definition: CommandDefinition): CommandDefinition {
  return { ...definition, name, hidden: true };
}

export function defineCommand<Flags extends object, Arguments extends readonly unknown[]>(
  text: CommandText<Flags, Arguments>,
): CommandDefinition {
  const { name, summary, connect, run, exits } = text;
  return {
    name,
    summary,
    complete: (command, context) => {
      describe(command, text);
      const needsRole = connect !== 'none' && connect !== 'api-server' && text.anyRole !== true;
      command.exits = needsRole ? withRoleRefusal(exits) : exits;
      for (const [term, about] of Object.entries(text.arguments ?? {})) command.addArgument(argument(term, about));
      if (connect !== 'none')
        for (const [term, about] of Object.entries(connect === 'api-server' ? connectionFlags : reachFlags))
          addFlag(command, term, about, connectionHeading);
      for (const [term, about] of Object.entries(text.flags ?? {})) addFlag(command, term, about);
      if (text.overSsh === true)
        for (const [term, about] of Object.entries(
          sshFlag('Use SSH to reach these control-plane nodes or workers, as [USER@]HOST[:PORT]'),
        ))
          addFlag(command, term, about);
      // commander passes two more values after the arguments, which `run` ignores.
      command.action(async (...operands: Arguments) => {
        const flags = command.opts<ReachFlags & Flags>();
        const open = async () => {
          if (context.open !== undefined) return await context.open();
          const machines = text.overSsh === true ? (command.opts<{ ssh?: string[] }>().ssh ?? []) : [];
          if (machines.length === 0) return withEtcd(await connectBy(connect, flags, context), flags);
          // Default to a direct connection, because `doctor` hands it to remedies that stop the API server.
          const usual = () => connectBy(connect ?? 'direct', flags, context);
          const { reachBySsh } = await import('../connect/reach-by-ssh.ts');
          return withEtcd(await reachBySsh(machines, context, usual), flags);
        };
        const isDefault = (field: string) => command.getOptionValueSource(field) === 'default';
        await context.run(() => run({ flags, context, open, isDefault }, ...operands));
      });
    },
  };
}

export function defineGroup(text: CommonText & { readonly commands: readonly CommandDefinition[] }): CommandDefinition {
  const { name, summary, commands } = text;
  return {
    name,
    summary,
    complete: (group, context) => {
      describe(group, text);
      group.helpCommand(false);
      for (const each of commands) each.complete(addCommand(group, each, commands), context);
    },
  };
}

function describe(command: KubectlCommand, { summary, details, examples }: CommonText): void {
  command.description([`${summary}.`, details].filter(Boolean).join('\n\n'));
  command.examples = examples;
}

async function connectBy(connect: string | undefined, flags: ReachFlags, context: CommandContext): Promise<Reach> {
  if (connect !== 'direct' && connect !== 'prefer-direct') return reach(flags, context, connect === 'quickly');
  const { reachWithoutApiServer } = await import('../connect/reach-without-api-server.ts');
  try {
    return await reachWithoutApiServer(flags, context);
  } catch (thrown) {
    if (connect === 'prefer-direct' && thrown instanceof Failure && thrown.reason === 'no-way-past-api-server')
      return reach(flags, context);
    throw thrown;
  }
}

function argument(term: string, about: Text): Argument {
  const details = detailsOf(about);
  const made = new Argument(term, details.text);
  if (details.default !== undefined) made.default(details.default);
  if (details.choices !== undefined) made.choices(details.choices);
  return made;
}
