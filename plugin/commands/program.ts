import type { Command } from 'commander';
import { programVersion } from '../../core/version.ts';
import type { CommandContext } from '../context.ts';
import { inLocale } from '../report/glyphs.ts';
import { access } from './access.ts';
import { alarm } from './alarm.ts';
import { bundle } from './bundle.ts';
import { certs } from './certs.ts';
import { check } from './check.ts';
import { addCommand, type CommandDefinition } from './command.ts';
import { compact } from './compact.ts';
import { completion } from './completion.ts';
import { defrag } from './defrag.ts';
import { del } from './del.ts';
import { doctor } from './doctor.ts';
import { drill } from './drill.ts';
import { get } from './get.ts';
import { globalHeading, versionFlag } from './help.ts';
import { install } from './install.ts';
import { kept } from './kept.ts';
import { KubectlCommand } from './kubectl-command.ts';
import { logs } from './logs.ts';
import { ls } from './ls.ts';
import { member } from './member.ts';
import { operation } from './operation.ts';
import { put } from './put.ts';
import { rebuild } from './rebuild.ts';
import { recover } from './recover.ts';
import { restore } from './restore.ts';
import { schedule } from './schedule.ts';
import { snapshot } from './snapshot.ts';
import { status } from './status.ts';
import { store } from './store.ts';
import { top } from './top.ts';
import { uninstall } from './uninstall.ts';
import { usage } from './usage.ts';
import { version } from './version.ts';
import { watch } from './watch.ts';

/** All commands, grouped by task, in the order of the help. */
const tasks: Readonly<Record<string, readonly CommandDefinition[]>> = {
  'Get started:': [install, status, doctor],
  'Back up:': [snapshot, store, schedule, drill, bundle],
  'Recover:': [restore, recover, rebuild, member, operation, kept],
  'Read and change keys:': [get, ls, usage, watch, put, del],
  'Maintain etcd:': [top, check, defrag, compact, alarm, certs, logs],
  'Manage the plugin and its agents:': [access, completion, version, uninstall],
};

/**
 * The whole program, ready to parse arguments.
 * @param named the arguments, if they are known. Commands that are not among them get only a name and a summary, which saves time: with all flags,
 *   building the commands takes longer than printing the help.
 */
export function kubectlEtcd(context: CommandContext, named?: readonly string[]): Command {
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
      writeOut: (text) => terminal.print(inLocale(text)),
      writeErr: (text) => terminal.note(text),
      getOutHelpWidth: () => Math.min(terminal.widthColumns ?? 80, 80),
    })
    .exitOverride();
  for (const [task, definitions] of Object.entries(tasks))
    for (const definition of definitions) {
      const command = addCommand(program, definition, Object.values(tasks).flat()).helpGroup(task);
      const isNamed = [command.name(), ...command.aliases()].some((name) => named?.includes(name) !== false);
      if (isNamed) definition.complete(command, context);
    }
  return program;
}
