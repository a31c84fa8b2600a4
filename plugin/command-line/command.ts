/**
 * The common shape of a command definition. Each command's file holds its help text, its flags, and the call that does
 * the work.
 */
import { Argument, type Command, type Option } from 'commander';
import { exitCode, type ExitCode, Failure, wrongUsage } from '../../core/base/errors/failure.ts';
import type { CommandContext, CommandInput } from '../connect/context.ts';
import { assertNoOtherRoute, hasEndpointFlag } from '../connect/endpoints/selection.ts';
import type { PodUse } from '../deliver/pods/before-install.ts';
import type { RepairFlags, runRepair as runLoadedRepair } from '../operation/run-repair.ts';
import type { RunningCommand } from '../report/running-command.ts';
import { addFlag } from './add-flag.ts';
import { withForbiddenExitCode, type ExitCodeDescriptions } from './exits.ts';
import {
  connectionFlags,
  endpointFlags,
  flagDetailsOf,
  rollbackFlags,
  sshNodesFlag,
  clusterAccessFlags,
  type FlagSpec,
  type FlagDefinitions,
  type FlagValues,
  type ArgumentValues,
  type CommandFlags,
} from './flags.ts';
import { connectionHeading, fullCommandName, type Examples } from './help.ts';
import type { KubectlCommand } from './kubectl-command.ts';
import { withCluster, type ConnectMode } from './open-cluster.ts';

interface CommandHelp {
  readonly name: string;
  /** A short imperative sentence without a full stop. It is also the first line of the command's help. */
  readonly summary: string;
  /** Further paragraphs of help text, shown after the summary. */
  readonly details?: string;
  /** Command lines, keyed by what they do. */
  readonly examples: Examples;
}

interface CommandSpec<Flags, Arguments> extends CommandHelp {
  /** The positional arguments in order, written as `<required>`, `[optional]` or `[several...]`. */
  readonly arguments?: Arguments & FlagDefinitions;
  /** The command's own flags. The connection flags are added automatically. */
  readonly flags?: Flags & FlagDefinitions;
  /** Set if the command works with any access file, even a read-only one. */
  readonly anyRole?: true;
  /**
   * Set if the command works with --endpoints, where there is no node. Lists the flags that need the node even so.
   */
  readonly withoutNode?: true | { readonly except: readonly string[] };
  /** A command that can exit with `resumable` runs an operation, and so gets `rollbackFlags`. */
  readonly exits: ExitCodeDescriptions;
  /** Set if the command runs an operation only with this flag. */
  readonly operatesWith?: keyof FlagValues<Flags> & string;
  /** Set for the command that is the rollback. */
  readonly isRollback?: true;
  /** How the command reaches the cluster, which also selects its connection flags. */
  readonly connect?: ConnectMode | 'api-server' | 'none';
  /**
   * On which nodes the command needs temporary pods if no agent is installed. Use together with `temporaryPodsFlag`.
   */
  readonly pods?: (flags: NoInfer<FlagValues<Flags>>) => PodUse;
  /** For a command that defines its own --ssh flag: returns the machines to connect through, if any. */
  readonly logins?: (flags: NoInfer<FlagValues<Flags>>) => readonly string[];
  /** Runs the command. It should import its implementation lazily, so that `--help` stays fast. */
  readonly run: (
    input: NoInfer<CommandHandlerInput<Flags>>,
    operands: NoInfer<ArgumentValues<Arguments>>,
  ) => Promise<ExitCode>;
}

/** The flags that `run` receives. Includes the standard --ssh, unless the command defines its own. */
type HandlerFlags<Flags> = CommandFlags<Flags> & Omit<FlagValues<typeof sshNodesFlag>, keyof FlagValues<Flags>>;

/** What `run` receives, in addition to the command's arguments. */
type CommandHandlerInput<Flags> = CommandInput<HandlerFlags<Flags>> & {
  /** Whether a flag's value comes from its default rather than from the user. */
  readonly isDefault: (field: keyof FlagValues<Flags> & string) => boolean;
};

/** A command, or a group of commands, ready to be added to the program. */
export interface CommandDefinition extends Pick<CommandHelp, 'name' | 'summary'> {
  /**
   * Adds the arguments, flags and action. This is a separate step because the top-level help needs only the name and
   * summary.
   */
  readonly complete: (command: KubectlCommand, context: CommandContext) => void;
  /** The command works, but isn't shown in the help or in completion. */
  readonly hidden?: boolean;
}

/** Groups of interchangeable command names. For example, any `list` command can also be run as `ls`. */
const synonymGroups: readonly (readonly string[])[] = [
  ['delete', 'remove', 'rm', 'del'],
  ['list', 'ls'],
];

/** Adds the command's name, summary and synonyms. Skips a synonym that is another command's name. */
export function addCommand(
  group: KubectlCommand,
  { name, summary, hidden = false }: CommandDefinition,
  siblings: readonly CommandDefinition[],
): KubectlCommand {
  const names = synonymGroups.find((candidate) => candidate.includes(name)) ?? [];
  const aliases = names.filter((alias) => !siblings.some((sibling) => sibling.name === alias));
  return group.command(name, { hidden }).summary(summary).aliases(aliases);
}

/** The same command under a name that it had in an earlier release, or has in etcdctl. */
export function hiddenAlias(name: string, definition: CommandDefinition): CommandDefinition {
  return { ...definition, name, hidden: true };
}

/** Defines a command. The types of the flags and arguments that `run` receives are inferred from the definition. */
export function defineCommand<const Flags, const Arguments>(
  definition: CommandSpec<Flags, Arguments>,
): CommandDefinition {
  const { name, summary, connect, run, exits, withoutNode } = definition;
  return {
    name,
    summary,
    complete: (command, context) => {
      setHelpText(command, definition);
      const connectsToAgents = connect !== 'none' && connect !== 'api-server';
      const needsRole = connectsToAgents && definition.anyRole !== true;
      command.exits = needsRole ? withForbiddenExitCode(exits) : exits;
      for (const [term, spec] of Object.entries<FlagSpec>(definition.arguments ?? {})) {
        command.addArgument(createArgument(term, spec));
      }
      if (connect !== 'none') {
        for (const [term, spec] of Object.entries(connect === 'api-server' ? connectionFlags : clusterAccessFlags)) {
          addFlag(command, term, spec, connectionHeading);
        }
      }
      // Every command takes etcdctl's flags, so that it can say why they aren't enough.
      const isEndpointUseful = connectsToAgents && withoutNode !== undefined;
      for (const [term, spec] of Object.entries(connect === 'none' ? {} : endpointFlags)) {
        addFlag(
          command,
          term,
          { ...flagDetailsOf(spec), ...(!isEndpointUseful && { hidden: true }) },
          connectionHeading,
        );
      }
      for (const [term, spec] of Object.entries<FlagSpec>(definition.flags ?? {})) addFlag(command, term, spec);
      if (exits.resumable !== undefined && definition.isRollback !== true) {
        for (const [term, spec] of Object.entries(rollbackFlags)) addFlag(command, term, spec);
      }
      // Add the standard --ssh flag, unless the command defines its own. A few commands use --ssh to name a machine to
      // add or remove.
      const connectsBySsh = connectsToAgents && !command.options.some(({ long }) => long === '--ssh');
      if (connectsBySsh) {
        for (const [term, spec] of Object.entries(sshNodesFlag)) addFlag(command, term, spec, connectionHeading);
      }
      command.action(async () => {
        const flags = command.opts<HandlerFlags<Flags>>();
        const operands = argumentValues(command, definition.arguments ?? {}) as ArgumentValues<Arguments>;
        const machines = connectsBySsh
          ? (command.opts<{ ssh?: string[] }>().ssh ?? [])
          : (definition.logins?.(flags) ?? []);
        const isDefault = (field: string) => command.getOptionValueSource(field) === 'default';
        const pods = definition.pods?.(flags);
        const givenFlags = givenOptionsOf(command).map(({ long = '' }) => long);
        const needsNode = connect === 'none' ? undefined : whatNeedsNode(command, withoutNode, givenFlags);
        if (needsNode === undefined && hasEndpointFlag(flags)) assertNoOtherRoute(givenFlags);
        const openOptions = {
          connect: connectsToAgents ? connect : undefined,
          machines,
          pods,
          needsNode,
          hasWriteOut: command.options.some(({ long }) => long === '--write-out'),
          flags,
          context,
        };
        context.terminal.runningCommand = describeRunningCommand(command, machines.length > 0);
        const runWith = (commandContext: CommandContext) =>
          withCluster(openOptions, (open) => run({ flags, context: commandContext, open, isDefault }, operands));
        const { operatesWith } = definition;
        const runsOperation =
          exits.resumable !== undefined &&
          (operatesWith === undefined || command.getOptionValue(operatesWith) === true);
        await context.run(() =>
          runsOperation ? withOperationFlags(command.opts(), context, runWith) : runWith(context),
        );
      });
    },
  };
}

/** Runs a command that may run an operation. With `-o json` or `yaml`, it prints a result even if it fails. */
async function withOperationFlags(
  flags: Partial<FlagValues<typeof rollbackFlags>> & Pick<RepairFlags, 'yes' | 'output' | 'dryRun'>,
  context: CommandContext,
  run: (context: CommandContext) => Promise<ExitCode>,
): Promise<ExitCode> {
  const { output, yes, dryRun, rollbackOnFailure, rollback } = flags;
  if (rollbackOnFailure === true && rollback === false) {
    throw wrongUsage('--rollback-on-failure and --no-rollback contradict each other', 'omit one of them');
  }
  const byDefault = yes === true ? 'unattended' : 'ask';
  const withoutFlag = rollback === false ? 'stay' : byDefault;
  try {
    return await run({ ...context, onFailure: rollbackOnFailure === true ? 'roll-back' : withoutFlag });
  } catch (error) {
    // Ctrl-C may surface as any error of the call that it aborted.
    const failure: unknown = error instanceof Failure ? error : context.signal.reason;
    const needsResult = dryRun !== true && !context.terminal.hasPrinted && (output === 'json' || output === 'yaml');
    if (needsResult && failure instanceof Failure && failure.exit !== exitCode.usage) {
      (await import('../operation/report.ts')).printFailureDocument(failure, output, context.terminal);
    }
    throw error;
  }
}

/** The options on the command line, with their aliases. */
function givenOptionsOf(command: KubectlCommand): Option[] {
  return command.options.filter((option) => command.getOptionValueSource(option.attributeName()) === 'cli');
}

/** Names the command, or its flag, if etcd's API isn't enough for it. */
function whatNeedsNode(
  command: KubectlCommand,
  withoutNode: CommandSpec<unknown, unknown>['withoutNode'],
  givenFlags: readonly string[],
): string | undefined {
  if (withoutNode === undefined) return fullCommandName(command);
  return withoutNode === true ? undefined : withoutNode.except.find((flag) => givenFlags.includes(flag));
}

function describeRunningCommand(command: KubectlCommand, usesSsh: boolean): RunningCommand {
  const explicitOptions = givenOptionsOf(command);
  // Drop aliases by keeping the first option for each field. A flag's main name is registered before its aliases.
  const flags = explicitOptions.filter(
    (option) => explicitOptions.find((other) => other.attributeName() === option.attributeName()) === option,
  );
  const flagToArguments = (flag: Option): [string, ...string[]][] => {
    const [name, value] = [flag.long ?? '', command.getOptionValue(flag.attributeName()) as unknown];
    if (typeof value === 'boolean') return [[name.startsWith('--insecure-') && !value ? `${name}=false` : name]];
    return (name === '--as-group' ? [value].flat() : [value]).map((item) => [name, String(item)]);
  };
  const path: string[] = [];
  for (let current: Command = command; current.parent !== null; current = current.parent) path.unshift(current.name());
  return {
    args: [...path, ...command.args, ...flags.flatMap(flagToArguments).flat()],
    connection: flags
      .filter(
        ({ helpGroupHeading, long }) =>
          helpGroupHeading === connectionHeading || long === '--all-members' || (usesSsh && long === '--ssh'),
      )
      .flatMap(flagToArguments),
  };
}

/** Runs a repair. The implementation is imported on first use, so that `--help` stays fast. */
export const runRepair: typeof runLoadedRepair = async (propose, request, input) =>
  (await import('../operation/run-repair.ts')).runRepair(propose, request, input);

export function defineGroup(
  definition: CommandHelp & { readonly commands: readonly CommandDefinition[] },
): CommandDefinition {
  const { name, summary, commands } = definition;
  return {
    name,
    summary,
    complete: (group, context) => {
      setHelpText(group, definition);
      group.helpCommand(false);
      for (const subcommand of commands) subcommand.complete(addCommand(group, subcommand, commands), context);
    },
  };
}

function setHelpText(command: KubectlCommand, { summary, details, examples }: CommandHelp): void {
  command.description([`${summary}.`, details].filter(Boolean).join('\n\n'));
  command.examples = examples;
}

function argumentValues(command: KubectlCommand, definitions: FlagDefinitions): Record<string, unknown> {
  const specs = Object.values(definitions).map(flagDetailsOf);
  return Object.fromEntries(
    command.registeredArguments.map((argument, index) => [
      specs[index]?.field ?? argument.name(),
      command.processedArgs[index],
    ]),
  );
}

function createArgument(term: string, spec: FlagSpec): Argument {
  const details = flagDetailsOf(spec);
  const argument = new Argument(term, details.text);
  if (details.default !== undefined) argument.default(details.default);
  if (details.choices !== undefined) argument.choices(details.choices);
  return argument;
}
