/** Checks a command line against the program's commands and flags. */
import type { Command } from 'commander';
import { program } from './reference.ts';

/** Resolves the words after `kubectl etcd` to a command, and returns the first unknown word. */
function follow(words: readonly string[]): { command: Command; unknown: string | undefined } {
  let command = program;
  for (const word of words.filter((candidate) => !/^--[a-z-]+=/.test(candidate))) {
    if (command.commands.length === 0 || !/^[a-z][a-z-]*$/.test(word)) return { command, unknown: undefined };
    const next = command.commands.find((sub) => sub.name() === word);
    if (next === undefined) return { command, unknown: word };
    command = next;
  }
  return { command, unknown: undefined };
}

function flagsOf(command: Command): string[] {
  const own = command.options.flatMap(({ short, long }) => [short, long]);
  return [...own, '-h', '--help', ...(command.parent === null ? [] : flagsOf(command.parent))].filter(
    Boolean,
  ) as string[];
}

/** The subcommands and flags after `kubectl etcd` that don't exist, each with its command line. */
export function rejectedWords(words: readonly string[]): string[] {
  const { command, unknown } = follow(words.filter(Boolean));
  const flags = words.filter((word) => /^--?[a-z]/.test(word)).map((word) => word.replace(/=.*/, ''));
  return [unknown ?? [], flags.filter((flag) => !flagsOf(command).includes(flag))]
    .flat()
    .map((word) => `${word} in: ${words.join(' ')}`);
}
