import type { Command } from 'commander';
import { renameEtcdctlFlags } from './etcdctl-spellings.ts';

/**
 * Puts the arguments in the order that commander expects. `help snapshot save` becomes `snapshot save --help`. Flags
 * before the command, which kubectl allows, are moved after it. An unknown flag or command is put ahead of the known
 * flags, so that commander reports the right word.
 */
export function reorderArguments(program: Command, typedArgs: readonly string[]): string[] {
  const args = renameEtcdctlFlags(withoutEqualsSigns(typedArgs));
  const [first, topic, ...rest] = args;
  if (first === 'help') {
    if (topic === undefined) return ['--help'];
    return findSubcommand(topic, program) === undefined ? [topic] : [topic, ...rest, '--help'];
  }
  const [path, flags]: [string[], string[]] = [[], []];
  let command = program;
  let index = 0;
  while (command.commands.length > 0) {
    const word = args[index] ?? '';
    const subcommand = findSubcommand(word, command);
    const wordCount = subcommand === undefined ? flagWordCount(word, program) : 1;
    if (wordCount === 0) return [...path, ...args.slice(index), ...flags];
    (subcommand === undefined ? flags : path).push(...args.slice(index, index + wordCount));
    command = subcommand ?? command;
    index += wordCount;
  }
  return [...path, ...flags, ...args.slice(index)];
}

/** kubectl accepts `-o=json` and `-n=shop`, where commander would take the equals sign for part of the value. */
function withoutEqualsSigns(args: readonly string[]): string[] {
  const end = args.includes('--') ? args.indexOf('--') : args.length;
  return args.map((word, index) => (index < end ? word.replace(/^(-[on])=(?=.)/, '$1') : word));
}

function findSubcommand(word: string, group: Command): Command | undefined {
  return group.commands.find((command) => command.name() === word || command.aliases().includes(word));
}

/** How many words the flag takes, including its value. 0 if neither `command` nor any subcommand has the flag. */
function flagWordCount(word: string, command: Command): number {
  if (word === '-h' || word === '--help') return 1;
  const [name] = word.startsWith('--') ? word.split('=') : [word.slice(0, 2)];
  const option = command.options.find(({ long, short }) => name === long || name === short);
  if (option !== undefined) return option.required && name === word ? 2 : 1;
  return Math.max(0, ...command.commands.map((subcommand) => flagWordCount(word, subcommand)));
}
