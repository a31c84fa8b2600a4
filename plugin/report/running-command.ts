/** Adapts the commands in our advice to the command line that the user ran. Pure. */
import { Instructions, type Message, type MessagePart } from '../../core/base/errors/advice.ts';
import { userCommand } from '../../core/base/text/shell.ts';

export interface RunningCommand {
  /** The words after `kubectl etcd`. */
  readonly args: readonly string[];
  /** The connection flags in `args`, each followed by its value. */
  readonly connection: readonly (readonly [flag: string, ...value: string[]])[];
  /** Set if the command talks to etcd itself, so that its flags are of no use to a command that needs the node. */
  readonly usesEndpoints?: boolean;
}

/** The commands that declare `withoutNode`. A test checks this pattern. */
export const withoutNodePattern =
  /^kubectl etcd (?:status|member (?:list|add|remove|update|promote|move-leader)|alarm \w+|compact|compaction|defrag|endpoint \w+|get|ls|put|del|watch|usage|bundle \w+|snapshot (?:save|restore|verify|list|copy|import|delete|prune|status|objects|get|keys|ls|usage|diff))(?= |$)/;

/** Commands that get no connection flags, because they connect to no cluster or already specify one. */
const noConnectionPattern =
  /^kubectl (?:config|krew|etcd (?:completion|rebuild(?! --in-place)))\b| --(?:help|kubeconfig|context)\b/;
/**
 * For each of our connection flags, the commands that must not get it, because they lack the flag or give it another
 * meaning. For example, `access save` replaces the access file.
 */
const excludedCommandsByFlag: Readonly<Record<string, RegExp>> = {
  '--access': /^kubectl (?!etcd )|^kubectl etcd (?:install|uninstall|access save)\b| --ssh\b/,
  '--all-members': /^(?!kubectl etcd (?:defrag|endpoint)\b)/,
  '--ssh': /^kubectl (?!etcd )|^kubectl etcd (?:install|uninstall)\b| --access\b/,
};
/**
 * Commands that treat a single machine in --ssh as a machine to set up. They use --ssh to connect only if it lists
 * several machines.
 */
const machineSetupPattern = /^kubectl etcd member (?:add|replace)\b/;
/**
 * Commands that grant permissions. They don't get the user's identity flags, because an administrator must run them,
 * not the user who was refused.
 */
const permissionGrantPattern =
  /^kubectl (?:-n \S+ )?create (?:cluster)?role(?:binding)? |^kubectl etcd access save read-only\.json /;
const identityFlagPattern = /^--(?:as|user|token|client)\b/;
/** One program's words in a command line, up to the next shell operator or `--` outside quotes. */
const programCallPattern = /(?:'[^']*'|"[^"]*"|\\.|[^\s'"\\|&;<>]|(?<=[^\s|&;]) (?!-- |\d>|[#(|&;<>]|$))+/g;

/**
 * Adds the user's connection flags to each command, which could otherwise reach another cluster or none. Never offers the
 * running command as if it were a remedy.
 */
export function fitAdvice(message: Message, runningCommand: RunningCommand | undefined): Message {
  if (typeof message === 'string' || runningCommand === undefined) return message;
  const normalizedRunningCommand = normalizeCommand(userCommand`kubectl etcd ${runningCommand.args}`);
  let parts: MessagePart[] = [];
  for (const part of message.parts) {
    const text =
      part.kind === 'command'
        ? part.text.replace(programCallPattern, (call) => withConnectionFlags(call, runningCommand))
        : part.text;
    // Keep `operation` commands even if they match the running command. Repeating one continues the operation from
    // where it stopped this time, and scripts read the operation's ID from this advice.
    const isRunningCommand =
      part.kind === 'command' &&
      !text.startsWith('kubectl etcd operation ') &&
      normalizeCommand(text) === normalizedRunningCommand;
    if (isRunningCommand) parts = withRetryAdvice(parts);
    else parts.push({ ...part, text });
  }
  return new Instructions(parts);
}

function withConnectionFlags(call: string, { connection, usesEndpoints = false }: RunningCommand): string {
  if (!call.startsWith('kubectl ') || noConnectionPattern.test(call)) return call;
  if (usesEndpoints && !withoutNodePattern.test(call)) {
    // Without a flag, the command would use the kubeconfig, which may be for another cluster.
    return /^kubectl etcd (?!.*--ssh\b)/.test(call) ? `${call} --ssh USER@NODE` : call;
  }
  const words = call.split(/[ =]/);
  const extraFlags = connection
    .filter(([flag]) => !words.includes(flag) && excludedCommandsByFlag[flag]?.test(call) !== true)
    .filter(([flag, value = '']) => flag !== '--ssh' || value.includes(',') || !machineSetupPattern.test(call))
    .filter(([flag]) => !(identityFlagPattern.test(flag) && permissionGrantPattern.test(call)))
    .flatMap((flagWithValue) => withoutSecret(flagWithValue, usesEndpoints));
  return extraFlags.length === 0 ? call : `${call} ${userCommand`${extraFlags}`}`;
}

function withoutSecret(flagWithValue: RunningCommand['connection'][number], usesEndpoints: boolean): readonly string[] {
  const [flag, value = ''] = flagWithValue;
  if (flag === '--token' || flag === '--password') return [flag, flag.slice(2).toUpperCase()];
  return flag === '--user' && usesEndpoints ? [flag, value.replace(/:.*/s, ':PASSWORD')] : flagWithValue;
}

/** Returns the same text for commands that differ only in argument order, output format or confirmation flags. */
function normalizeCommand(command: string): string {
  const strippedCommand = command.replace(/ (?:--yes|-v|--verbose|(?:-o|--output|--cluster-name)[ =]\S+)(?= |$)/g, '');
  return strippedCommand.split(/[ =]/).sort().join(' ');
}

/** Replaces the command at the end of a step with a request to run the current command again. */
function withRetryAdvice(precedingParts: readonly MessagePart[]): MessagePart[] {
  const hasLeadIn = /:\s*$/.test(String(new Instructions(precedingParts)));
  if (!hasLeadIn) {
    return [...precedingParts, { kind: 'text', text: 'once the cause is fixed, run this command again' }];
  }
  const colonPartIndex = precedingParts.findLastIndex(({ text }) => text.includes(':'));
  return [
    ...precedingParts.slice(0, colonPartIndex),
    { kind: 'text', text: precedingParts[colonPartIndex]?.text.replace(/:\s*$/, ': run this command again') ?? '' },
  ];
}
