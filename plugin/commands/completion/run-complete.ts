import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Command, Argument, Option } from 'commander';
import * as v from 'valibot';
import { accessDirectory } from '../../connect/agent/access-directory.ts';
import type { Terminal } from '../../report/terminal.ts';
import { tryDecodeJson } from '../../../core/base/protocol/decode.ts';

const nodeNamesSchema = v.object({ nodes: v.array(v.object({ name: v.string() })) });

/**
 * Speaks kubectl's plugin completion protocol: one `value<TAB>description` per line, then `:0` if the shell may offer
 * files, or `:4` if not.
 */
export async function runComplete(program: Command, words: readonly string[], terminal: Terminal): Promise<void> {
  // PowerShell drops empty arguments, so its completion script passes `""` instead.
  const typedWords = words.map((word) => (word === '""' ? '' : word));
  const { candidates, offersFiles } = complete(program, typedWords, { nodes: await knownNodes() });
  for (const { value, description } of candidates) {
    terminal.print(description === '' ? `${value}\n` : `${value}\t${description}\n`);
  }
  terminal.print(offersFiles ? ':0\n' : ':4\n');
}

/** Node names from all local access files. Completion never queries the API server. */
async function knownNodes(): Promise<string[]> {
  const names = new Set<string>();
  const directory = accessDirectory();
  for (const file of await readdir(directory).catch(() => [])) {
    if (!file.endsWith('.json')) continue;
    const text = await readFile(join(directory, file), 'utf8').catch(() => '');
    // Ignore broken files here: the commands that use them report the error.
    for (const { name } of tryDecodeJson(nodeNamesSchema, text)?.nodes ?? []) names.add(name);
  }
  return [...names].sort();
}

interface CompletionCandidate {
  readonly value: string;
  readonly description: string;
}

interface Completion {
  readonly candidates: readonly CompletionCandidate[];
  /** Whether the shell should also offer file names. */
  readonly offersFiles: boolean;
}

/** Names to offer that aren't part of the command definitions. */
interface CompletionNames {
  readonly nodes: readonly string[];
}

/**
 * Completes the last word. Makes no requests, because it runs on every Tab.
 * @param words the words after `kubectl etcd`.
 */
export function complete(program: Command, words: readonly string[], names: CompletionNames): Completion {
  const prefix = words.at(-1) ?? '';
  let command = program;
  let operandCount = 0;
  let pendingOption: Option | undefined;
  for (const word of words.slice(0, -1)) {
    if (pendingOption !== undefined) pendingOption = undefined;
    else if (word.startsWith('-')) {
      pendingOption = word.includes('=') ? undefined : optionIfTakesValue(findOption(command, word));
    } else {
      const subcommand = command.commands.find(
        (command) => command.name() === word || command.aliases().includes(word),
      );
      if (subcommand === undefined) operandCount += 1;
      else [command, operandCount] = [subcommand, 0];
    }
  }
  const [, flag, value] = /^(--[^=]+)=(.*)$/.exec(prefix) ?? [];
  if (flag !== undefined) {
    const completion = completeFlagValue(findOption(command, flag), names);
    return { ...completion, candidates: filterByPrefix(completion.candidates, value ?? '', `${flag}=`) };
  }
  if (pendingOption !== undefined) {
    const completion = completeFlagValue(pendingOption, names);
    return { ...completion, candidates: filterByPrefix(completion.candidates, prefix) };
  }
  if (prefix.startsWith('-')) {
    return { candidates: filterByPrefix(flagCandidates(command), prefix), offersFiles: false };
  }
  if (command.commands.length > 0) {
    const subcommands = command.createHelp().visibleCommands(command);
    const candidates = subcommands.map((subcommand) => ({
      value: subcommand.name(),
      description: subcommand.summary() || subcommand.description(),
    }));
    return { candidates: filterByPrefix(candidates, prefix), offersFiles: false };
  }
  const completion = completeOperand(command.registeredArguments, operandCount, names);
  return { ...completion, candidates: filterByPrefix(completion.candidates, prefix) };
}

function filterByPrefix(
  candidates: readonly CompletionCandidate[],
  prefix: string,
  flagPrefix = '',
): CompletionCandidate[] {
  return candidates
    .filter(({ value }) => value.startsWith(prefix))
    .map(({ value, description }) => ({ value: `${flagPrefix}${value}`, description: firstSentence(description) }));
}

function firstSentence(text: string): string {
  return text.split(/[\n.;:]/)[0]?.trim() ?? '';
}

function optionIfTakesValue(option: Option | undefined): Option | undefined {
  return option?.required === true ? option : undefined;
}

function optionsOf(command: Command): readonly Option[] {
  return [...command.options, ...(command.parent === null ? [] : optionsOf(command.parent))];
}

function findOption(command: Command, word: string): Option | undefined {
  return optionsOf(command).find(({ long, short }) => word === long || word === short);
}

function flagCandidates(command: Command): CompletionCandidate[] {
  const visibleOptions = optionsOf(command).filter(({ hidden, long }) => !hidden && long !== undefined);
  return [
    ...visibleOptions.map(({ long, description }) => ({ value: long ?? '', description })),
    { value: '--help', description: 'Print this help' },
  ];
}

/** Completes a flag's value. Output formats are taken from the flag's help text. */
function completeFlagValue(option: Option | undefined, names: CompletionNames): Completion {
  if (option === undefined) return noCompletion;
  if (option.argChoices !== undefined) return completionOf(option.argChoices);
  const { long = '', description, flags } = option;
  if (long === '--output') return completionOf(description.match(/\b(?:wide|json|yaml|name)\b/g) ?? []);
  const placeholder = /[<[]([^>\]]+)/.exec(flags)?.[1] ?? '';
  if (/^node/.test(placeholder)) return completionOf(names.nodes);
  return { candidates: [], offersFiles: /file|director|folder|path/.test(placeholder) };
}

function completeOperand(commandArguments: readonly Argument[], index: number, names: CompletionNames): Completion {
  const argument =
    commandArguments[index] ?? (commandArguments.at(-1)?.variadic === true ? commandArguments.at(-1) : undefined);
  if (argument === undefined) return noCompletion;
  if (argument.argChoices !== undefined) return completionOf(argument.argChoices);
  if (/^nodes?$/.test(argument.name())) return completionOf(names.nodes);
  return { candidates: [], offersFiles: /snapshot|file|director|folder|store|url/.test(argument.name()) };
}

const noCompletion: Completion = { candidates: [], offersFiles: false };

function completionOf(values: readonly string[]): Completion {
  return { candidates: values.map((value) => ({ value, description: '' })), offersFiles: false };
}
