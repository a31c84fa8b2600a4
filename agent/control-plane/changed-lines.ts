/** Compares two versions of a configuration file as text, because one of them often can't be parsed. Pure. */
import { redactSetting } from '../../core/text/redact.ts';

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
    .map((line) => (line.startsWith('--') ? line.replace(/["',]+$/, '') : line))
    .filter((line) => line !== '');
}

function subtractLines(lines: readonly string[], linesToRemove: readonly string[]): string[] {
  const unmatched = Map.groupBy(linesToRemove, (line) => line);
  return lines.filter((line) => unmatched.get(line)?.pop() === undefined);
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
