/** Reads a command line and the ETCDCTL_* variables by the rules of etcdctl's parser, cobra. Pure. */
import { Failure, wrongUsage, wrongUsageFailure } from '../../../core/base/errors/failure.ts';
import { parseSwitch } from '../../connect/endpoints/selection.ts';

/** The syntax of one command. */
export interface Syntax {
  /** Such as `KEY [END]`. */
  readonly operands: string;
  /** Long names, separated by spaces. A flag that takes a value ends with `=`. */
  readonly flags?: string;
}

export interface CommandLine {
  /** The command's full name. For a group without a subcommand, the group's name, and empty if there is no command. */
  readonly name: string;
  readonly operands: readonly string[];
  /** The command after `watch KEY --`. */
  readonly handler?: readonly string[];
  /** A switch has the value `true`, or `false`. */
  readonly flags: ReadonlyMap<string, string>;
}

/** The keepalive flags and --debug don't affect results, so they are ignored. */
export const globalFlags =
  'endpoints= cacert= cert= key= user= password= insecure-transport insecure-skip-tls-verify dial-timeout= command-timeout= write-out= hex keepalive-time= keepalive-timeout= insecure-discovery debug help';
/** Ignoring their variables would silently reach another etcd, or act as another user. */
const refusedGlobalFlags = ['discovery-srv', 'discovery-srv-name', 'auth-jwt-token'];
const shortFlags: Readonly<Record<string, string>> = { w: 'write-out', h: 'help' };

/** Exit code 1, as for a command or flag that etcdctl doesn't know. */
export function notCoveredFailure(subject: string): Failure {
  return new Failure({
    reason: 'wrong-usage',
    what: `${subject} is not supported`,
    why: 'this is kubectl-etcd, which supports only part of etcdctl and etcdutl',
    next: "use etcd's own program for this; --help lists what works here",
  });
}

/**
 * @param commands by their full names, such as `snapshot save`.
 * @param otherNames the commands that only the real program has. They make a prefix ambiguous.
 * @throws {Failure} `wrong-usage`, exit code 1.
 */
export function parseCommandLine(
  args: readonly string[],
  commands: Readonly<Record<string, Syntax>>,
  otherNames: readonly string[],
): CommandLine {
  const allFlags = [globalFlags, ...Object.values(commands).map(({ flags = '' }) => flags)].join(' ').split(' ');
  const { words, flags, rest } = splitArguments(args, allFlags);
  const names = [...Object.keys(commands), ...otherNames];
  let name = '';
  while (!Object.hasOwn(commands, name) && words[0] !== undefined) {
    const [prefix, word] = [name === '' ? '' : `${name} `, words.shift() ?? ''];
    const choices = names
      .filter((each) => each.startsWith(prefix))
      .map((each) => each.slice(prefix.length).split(' ')[0]);
    const matches = [...new Set(choices)].filter((choice) => choice?.startsWith(word));
    const choice = matches.length === 1 ? matches[0] : matches.find((match) => match === word);
    name = prefix + (choice ?? word);
    if (choice === undefined || otherNames.includes(name)) throw notCoveredFailure(`the command "${name}"`);
  }
  const ownFlags = `${globalFlags} ${commands[name]?.flags ?? ''}`.replaceAll('=', '').split(' ');
  const unknownFlag = [...flags.keys()].find((flag) => !ownFlags.includes(flag));
  if (unknownFlag !== undefined) {
    throw notCoveredFailure(`the flag ${unknownFlag.length > 1 ? '--' : '-'}${unknownFlag}`);
  }
  if (name === 'watch') return { name, operands: words, flags, handler: rest };
  return { name, operands: [...words, ...rest], flags };
}

/** @returns as `rest`, the arguments after `--`. */
function splitArguments(args: readonly string[], knownFlags: readonly string[]) {
  const [rest, words, flags] = [[...args], [] as string[], new Map<string, string>()];
  for (let argument = rest.shift(); argument !== undefined && argument !== '--'; argument = rest.shift()) {
    const [, given, attached] = /^--([^=]+)(?:=(.*))?$/s.exec(argument) ?? /^-(.)(?:=?(.+))?$/s.exec(argument) ?? [];
    if (given === undefined) {
      words.push(argument);
      continue;
    }
    const flag = shortFlags[given] ?? given;
    if (!knownFlags.includes(`${flag}=`)) {
      flags.set(flag, knownFlags.includes(flag) ? switchValue(`--${flag}`, attached ?? 'true') : '');
      // The next word may be this flag's value, and a password. It mustn't be reported as an unknown command.
      if (!knownFlags.includes(flag)) break;
      continue;
    }
    const value = attached ?? rest.shift();
    if (value === undefined) throw new Failure({ reason: 'wrong-usage', what: `flag needs an argument: ${argument}` });
    const earlierEndpoints = flag === 'endpoints' ? flags.get(flag) : undefined;
    flags.set(flag, earlierEndpoints === undefined ? value : `${earlierEndpoints},${value}`);
  }
  return { words, flags, rest };
}

function switchValue(name: string, text: string): string {
  try {
    return String(parseSwitch(name, text));
  } catch (cause) {
    throw new Failure({ reason: 'wrong-usage', what: `${name} takes true or false, not "${text}"`, cause });
  }
}

/**
 * Adds the variables of the global flags.
 * @throws {Failure} exit code 1, if a flag and its variable are both set, even to the same value.
 */
export function withVariables(
  flags: CommandLine['flags'],
  environment: NodeJS.ProcessEnv,
): { readonly flags: CommandLine['flags']; readonly unknownVariables: readonly string[] } {
  const [allFlags, unknownVariables] = [new Map(flags), [] as string[]];
  for (const [variable, value = ''] of Object.entries(environment)) {
    if (!/^ETCDCTL_(?!(API|WATCH_KEY|WATCH_RANGE_END)$)/.test(variable)) continue;
    const flag = variable.slice('ETCDCTL_'.length).toLowerCase().replaceAll('_', '-');
    const term = globalFlags.split(' ').find((each) => each.replace('=', '') === flag);
    if (term !== undefined && flags.has(flag)) {
      throw new Failure({
        reason: 'wrong-usage',
        what: `conflicting environment variable ${variable} is shadowed by the flag --${flag}`,
        next: 'unset the variable, or leave out the flag',
      });
    }
    if (value === '') continue;
    if (refusedGlobalFlags.includes(flag)) throw notCoveredFailure(variable);
    if (term === undefined) unknownVariables.push(variable);
    else allFlags.set(flag, term.endsWith('=') ? value : switchValue(variable, value));
  }
  return { flags: allFlags, unknownVariables };
}

/**
 * Takes the range of `watch` from ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END.
 * @throws {Failure} exit code 2, if the command line has a key too, or if only the end is set.
 */
export function withWatchRange(line: CommandLine, environment: NodeJS.ProcessEnv): CommandLine {
  const { ETCDCTL_WATCH_KEY: key = '', ETCDCTL_WATCH_RANGE_END: end = '' } = environment;
  if (line.name !== 'watch' || (key === '' && end === '')) return line;
  if (key === '') {
    throw wrongUsage('ETCDCTL_WATCH_RANGE_END is set, but ETCDCTL_WATCH_KEY is empty', 'set both, or neither');
  }
  if (line.operands.length > 0) {
    throw wrongUsage(
      'the key is given both as an argument and in ETCDCTL_WATCH_KEY',
      'unset the variable, or leave out the argument',
    );
  }
  return { ...line, operands: end === '' ? [key] : [key, end] };
}

/** @throws {Failure} exit code 2. */
export function assertOperands({ name, operands }: CommandLine, { operands: syntax }: Syntax): void {
  const terms = syntax.split(' ').filter(Boolean);
  const isEnough = operands.length >= terms.filter((term) => !term.startsWith('[')).length;
  // etcdctl ignores surplus words after most commands that take none.
  if (!isEnough || (terms.length > 0 && operands.length > terms.length)) throw wrongUsage(`${name} takes ${syntax}`);
  // Node.js has replaced the invalid bytes, so the key or value is no longer what the user typed.
  if (operands.some((operand) => operand.includes('\ufffd'))) {
    throw wrongUsage('an argument is not valid UTF-8', 'to put a binary value, pipe it to standard input');
  }
}

/** The failure for an invalid flag value. etcdctl exits with 4 in that case. */
export function badChoiceFailure(what: string, choices: readonly string[]): Failure {
  return wrongUsageFailure({ reason: 'unknown-output-format', what, next: `use one of ${choices.join(', ')}` });
}

/** @returns the number in decimal. @throws {Failure} `wrong-usage`, exit code 1. */
export function parseInteger(name: string, text = '0'): string {
  if (/^[-+]?\d{1,18}$/.test(text)) return String(BigInt(text));
  throw new Failure({ reason: 'wrong-usage', what: `${name} takes a whole number, not "${text}"` });
}
