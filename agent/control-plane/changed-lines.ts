/** Compares two versions of a configuration file as text, because one of them often can't be parsed. Pure. */
import { splitSetting } from '../../core/base/protocol/blame.ts';
import { redactSetting } from '../../core/base/text/redact.ts';

export interface ChangedLines {
  readonly removed: readonly string[];
  readonly added: readonly string[];
}

const maxShownLines = 12;

/** Ignores order, indentation and comments. Each flag counts as a line of its own. */
export function changedLines(before: string, after: string): ChangedLines {
  const [oldLines, newLines] = [normalizedLines(before), normalizedLines(after)];
  return { removed: subtractLines(oldLines, newLines), added: subtractLines(newLines, oldLines) };
}

function normalizedLines(text: string): string[] {
  return text
    .split('\n')
    .map((line) => line.trim().replace(/^-\s+|\s*\\$/g, ''))
    .filter((line) => !line.startsWith('#'))
    .flatMap((line) => line.split(/[\s"',]+(?=--\w)/))
    .map((line) => (line.startsWith('--') ? withoutListQuotes(line) : line))
    .filter((line) => line !== '');
}

/** Drops what ends a list item or a quoted command line, but keeps a quote that belongs to the flag's own value. */
function withoutListQuotes(flag: string): string {
  return /^--[\w-]+=(["'])(?:(?!\1).)+\1(?=["',]*$)/.exec(flag)?.[0] ?? flag.replace(/["',]+$/, '');
}

function subtractLines(lines: readonly string[], linesToRemove: readonly string[]): string[] {
  const unmatched = Map.groupBy(linesToRemove, (line) => line);
  return lines.filter((line) => unmatched.get(line)?.pop() === undefined);
}

/**
 * Undoes only these changed lines, and keeps every other edit. Undefined unless each of them is a setting that can be
 * set back or deleted by itself.
 */
export function undoLines(before: string, current: string, lines: readonly string[]): string | undefined {
  const { removed, added } = changedLines(before, current);
  // A line without a name may be the value of the line above it.
  if (lines.length === 0 || ![...removed, ...added].every((line) => /^--|[=:]/.test(line))) return undefined;
  const originalsOf = (line: string) => removed.filter((old) => splitSetting(old).name === splitSetting(line).name);
  const lostLines = removed.filter((old) => !added.some((line) => originalsOf(line).includes(old)));
  if (lostLines.some((line) => lines.includes(line))) return undefined;
  let text = current;
  for (const line of added.filter((candidate) => lines.includes(candidate))) {
    const [original, ...others] = originalsOf(line);
    // A new setting may be a misspelling of one that is gone, such as --authorization-mode. Never leave out both.
    if (others.length > 0 || (original === undefined && lostLines.length > 0)) return undefined;
    // Many parts of a file have a key such as `path`. It is the same setting only if it follows the same line.
    const isSameKey =
      original === undefined || line.startsWith('--') || lineAbove(before, original) === lineAbove(current, line);
    if (!isSameKey || added.filter((other) => splitSetting(other).name === splitSetting(line).name).length > 1) {
      return undefined;
    }
    const escaped = line.replace(/\W/g, '\\$&');
    const deletion = /^--\S+$/.test(line)
      ? `^[ \\t]*- ["']?${escaped}["']?\\n|(?<=[ "'])${escaped} +| +${escaped}(?=["']?$)`
      : `^${escaped}(?<!:)\\n`;
    const pattern = new RegExp(original === undefined ? deletion : `(?<=^|[\\s"'])${escaped}(?=$|[\\s"',])`, 'gm');
    if (text.match(pattern)?.length !== 1) return undefined;
    text = text.replace(pattern, () => original ?? '');
  }
  return text;
}

function lineAbove(text: string, line: string): string | undefined {
  const lines = normalizedLines(text);
  return lines[lines.indexOf(line) - 1];
}

/** The first few changes, without any value that may be a secret. */
export function redactedDiffLines({ removed, added }: ChangedLines): string[] {
  const maxPerSide = Math.max(maxShownLines / 2, maxShownLines - Math.min(removed.length, added.length));
  const formatSide = (sign: string, lines: readonly string[]) => [
    ...lines.slice(0, maxPerSide).map((line) => `${sign} ${redactSetting(line).slice(0, 160)}`),
    ...(lines.length > maxPerSide ? [`${sign} (${lines.length - maxPerSide} more lines)`] : []),
  ];
  return [...formatSide('-', removed), ...formatSide('+', added)];
}
