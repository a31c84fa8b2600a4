import { CommanderError, type Command } from 'commander';
import { programVersion } from '../../core/base/versions/version.ts';
import { reorderArguments } from '../command-line/argument-order.ts';
import { addCommand, hiddenAlias, type CommandDefinition } from '../command-line/command.ts';
import { globalHeading, versionFlag } from '../command-line/help.ts';
import { KubectlCommand } from '../command-line/kubectl-command.ts';
import type { CommandContext } from '../connect/context.ts';
import { adaptGlyphsToLocale } from '../report/glyphs.ts';
import { access } from './access/access.command.ts';
import { alarm } from './alarm/alarm.command.ts';
import { bundle } from './bundle/bundle.command.ts';
import { certs } from './certs/certs.command.ts';
import { check } from './check/check.command.ts';
import { compact } from './compact/compact.command.ts';
import { completion } from './completion/completion.command.ts';
import { config } from './config/config.command.ts';
import { defrag } from './defrag/defrag.command.ts';
import { doctor } from './doctor/doctor.command.ts';
import { drill } from './drill/drill.command.ts';
import { endpoint } from './endpoint/endpoint.command.ts';
import { history, undelete } from './history/history.command.ts';
import { install, uninstall } from './install/install.command.ts';
import { retainedDataCommands } from './kept/kept.command.ts';
import { del, get, ls, put, usage, watch } from './keys/keys.command.ts';
import { logs } from './logs/logs.command.ts';
import { member } from './member/member.command.ts';
import { operation } from './operation/operation.command.ts';
import { readdress } from './readdress/readdress.command.ts';
import { rebuild } from './rebuild/rebuild.command.ts';
import { recover } from './recover/recover.command.ts';
import { restore } from './restore/restore.command.ts';
import { salvage } from './salvage/salvage.command.ts';
import { schedule } from './schedule/schedule.command.ts';
import { snapshot } from './snapshot/snapshot.command.ts';
import { status } from './status/status.command.ts';
import { store } from './store/store.command.ts';
import { top } from './top/top.command.ts';
import { version } from './version/version.command.ts';

/** All commands, grouped by task, in the order of the help. */
const commandsByTask: Readonly<Record<string, readonly CommandDefinition[]>> = {
  'Get started:': [install, status, doctor],
  'Back up:': [snapshot, store, schedule, drill, bundle],
  'Recover:': [undelete, restore, recover, salvage, readdress, rebuild, member, operation, retainedDataCommands],
  'Read and change keys:': [get, ls, history, usage, watch, put, del],
  'Maintain etcd:': [
    top,
    check,
    defrag,
    compact,
    alarm,
    config,
    certs,
    logs,
    endpoint,
    hiddenAlias('compaction', compact),
  ],
  'Manage the plugin and its agents:': [access, completion, version, uninstall],
};

/**
 * Builds the program, ready to parse arguments.
 * @param args the arguments, if known. Commands that they don't mention get only a name and a summary, because building
 * every command's flags takes longer than printing the help.
 */
export function kubectlEtcd(context: CommandContext, args?: readonly string[]): Command {
  const { terminal } = context;
  const program = new KubectlCommand('kubectl etcd')
    .description('Back up, restore and repair the etcd of a Kubernetes cluster, even when the API server is down.')
    .optionsGroup(globalHeading)
    .version(programVersion, versionFlag, 'Print the version of the plugin')
    .option('-v, --verbose', 'Print verbose output')
    .helpOption('-h, --help', 'Print this help')
    .helpCommand(false)
    .showSuggestionAfterError()
    .configureOutput({
      writeOut: (text) => terminal.print(adaptGlyphsToLocale(text)),
      writeErr: (text) => terminal.note(text),
      getOutHelpWidth: () => Math.min(terminal.widthColumns ?? 80, 80),
    })
    .exitOverride();
  let namesCommand = false;
  let unnamedStatus: KubectlCommand | undefined;
  for (const [task, definitions] of Object.entries(commandsByTask)) {
    for (const definition of definitions) {
      const command = addCommand(program, definition, Object.values(commandsByTask).flat()).helpGroup(task);
      const isNamed = [command.name(), ...command.aliases()].some((name) => args?.includes(name) !== false);
      if (isNamed) definition.complete(command, context);
      else if (definition === status) unnamedStatus = command;
      namesCommand ||= isNamed;
    }
  }
  // To find an unknown command behind connection flags, some command has to define those flags.
  const mayHideCommand = !namesCommand && args?.[0]?.startsWith('-') === true && args.length > 1;
  if (mayHideCommand && unnamedStatus !== undefined) status.complete(unnamedStatus, context);
  return program;
}

/** Runs what the arguments ask for. The exit code goes through `context.run`. */
export async function runProgram(program: Command, args: readonly string[], context: CommandContext): Promise<void> {
  if (args.length === 0) {
    const { runOverview } = await import('./overview/run-overview.ts');
    await context.run(() => runOverview(context, () => program.helpInformation()));
    return;
  }
  // Shells call this on every Tab with an incomplete command line, so skip normal parsing.
  if (args[0] === '__complete') {
    await (await import('./completion/run-complete.ts')).runComplete(program, args.slice(1), context.terminal);
    return;
  }
  try {
    await program.parseAsync(reorderArguments(program, args), { from: 'user' });
  } catch (error) {
    // commander throws this instead of exiting after --help and --version. Usage errors are Failures.
    if (!(error instanceof CommanderError)) throw error;
  }
}
