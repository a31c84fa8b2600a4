import { readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Command } from 'commander';
import * as v from 'valibot';
import { accessDirectory } from '../../connect/agent/access-directory.ts';
import type { Terminal } from '../../report/terminal.ts';
import { complete } from './complete.ts';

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
