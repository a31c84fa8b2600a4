import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Command, Argument, Option } from 'commander';
import * as v from 'valibot';
import { accessDirectory } from '../../connect/agent/access-directory.ts';
import type { Terminal } from '../../report/terminal.ts';

const named = v.object({ nodes: v.array(v.object({ name: v.string() })) });

/**
 * Speaks kubectl's plugin completion protocol: one `value<TAB>description` per line, then `:0` if the shell may offer
 * files, or `:4` if not.
 */
export async function runComplete(program: Command, words: readonly string[], terminal: Terminal): Promise<void> {
  // PowerShell drops an empty word.
  const asked = words.map((word) => (word === '""' ? '' : word));
  const { candidates, orFiles } = complete(program, asked, { nodes: await knownNodes() });
  for (const { value, description } of candidates)
    terminal.print(description === '' ? `${value}\n` : `${value}\t${description}\n`);
  terminal.print(orFiles ? ':0\n' : ':4\n');
}

/** Node names from all local access files. Completion never queries the API server. */
async function knownNodes(): Promise<string[]> {
  const names = new Set<string>();
  const directory = accessDirectory();
  for (const file of await readdir(directory).catch(() => [])) {
    if (!file.endsWith('.json')) continue;
    try {
      const access = v.safeParse(named, JSON.parse(await readFile(join(directory, file), 'utf8')));
      if (access.success) for (const { name } of access.output.nodes) names.add(name);
    } catch {
      // Ignore broken files here: the commands that use them report the error.
    }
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
  readonly orFiles: boolean;
}

/** Names to offer that aren't part of the command definitions. */
interface CompletionNames {
  readonly nodes: readonly string[];
}

/**
 * Completes the last word. Makes no requests, because it runs on every Tab.
 * @param words those after `kubectl etcd`.
 */
export function complete(program: Command, words: readonly string[], names: CompletionNames): Completion {
  const begun = words.at(-1) ?? '';
  let command = program;
  let operands = 0;
  let waiting: Option | undefined;
  for (const word of words.slice(0, -1)) {
    if (waiting !== undefined) waiting = undefined;
    else if (word.startsWith('-')) waiting = word.includes('=') ? undefined : taking(optionNamed(command, word));
    else {
      const below = command.commands.find((each) => each.name() === word || each.aliases().includes(word));
      if (below === undefined) operands += 1;
      else [command, operands] = [below, 0];
    }
  }
  const [, flag, value] = /^(--[^=]+)=(.*)$/.exec(begun) ?? [];
  if (flag !== undefined) {
    const found = valuesOf(optionNamed(command, flag), names);
    return { ...found, candidates: matching(found.candidates, value ?? '', `${flag}=`) };
  }
  if (waiting !== undefined) {
    const found = valuesOf(waiting, names);
    return { ...found, candidates: matching(found.candidates, begun) };
  }
  if (begun.startsWith('-')) return { candidates: matching(flagsOf(command), begun), orFiles: false };
  if (command.commands.length > 0) {
    const below = command.createHelp().visibleCommands(command);
    const candidates = below.map((each) => ({ value: each.name(), description: each.summary() || each.description() }));
    return { candidates: matching(candidates, begun), orFiles: false };
  }
  const found = operandsOf(command.registeredArguments, operands, names);
  return { ...found, candidates: matching(found.candidates, begun) };
}

function matching(all: readonly CompletionCandidate[], begun: string, before = ''): CompletionCandidate[] {
  return all
    .filter(({ value }) => value.startsWith(begun))
    .map(({ value, description }) => ({ value: `${before}${value}`, description: firstSentence(description) }));
}

function firstSentence(text: string): string {
  return text.split(/[\n.;:]/)[0]?.trim() ?? '';
}

function taking(option: Option | undefined): Option | undefined {
  return option?.required === true ? option : undefined;
}

function optionsOf(command: Command): readonly Option[] {
  return [...command.options, ...(command.parent === null ? [] : optionsOf(command.parent))];
}

function optionNamed(command: Command, word: string): Option | undefined {
  return optionsOf(command).find(({ long, short }) => word === long || word === short);
}

function flagsOf(command: Command): CompletionCandidate[] {
  const shown = optionsOf(command).filter(({ hidden, long }) => !hidden && long !== undefined);
  return [
    ...shown.map(({ long, description }) => ({ value: long ?? '', description })),
    { value: '--help', description: 'Print this help' },
  ];
}

/** Completes a flag's value. Output formats are taken from the flag's help text. */
function valuesOf(option: Option | undefined, names: CompletionNames): Completion {
  if (option === undefined) return nothing;
  if (option.argChoices !== undefined) return chosen(option.argChoices);
  const { long = '', description, flags } = option;
  if (long === '--output') return chosen(description.match(/\b(?:wide|json|yaml|name)\b/g) ?? []);
  const taken = /[<[]([^>\]]+)/.exec(flags)?.[1] ?? '';
  if (/^node/.test(taken)) return chosen(names.nodes);
  return { candidates: [], orFiles: /file|director|folder|path/.test(taken) };
}

function operandsOf(known: readonly Argument[], index: number, names: CompletionNames): Completion {
  const argument = known[index] ?? (known.at(-1)?.variadic === true ? known.at(-1) : undefined);
  if (argument === undefined) return nothing;
  if (argument.argChoices !== undefined) return chosen(argument.argChoices);
  if (/^nodes?$/.test(argument.name())) return chosen(names.nodes);
  return { candidates: [], orFiles: /snapshot|file|director|folder|store|url/.test(argument.name()) };
}

const nothing: Completion = { candidates: [], orFiles: false };

function chosen(values: readonly string[]): Completion {
  return { candidates: values.map((value) => ({ value, description: '' })), orFiles: false };
}
