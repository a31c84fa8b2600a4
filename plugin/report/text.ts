/** Sanitizes, measures and truncates text for the terminal. */
import { inspect, stripVTControlCharacters } from 'node:util';
import cliTruncate from 'cli-truncate';
import stringWidth from 'string-width';
import wrapAnsi from 'wrap-ansi';
import { partsOf, mapText, inLines, type Message } from '../../core/base/errors/advice.ts';
import { glyphs } from './glyphs.ts';

export type Style = 'bold' | 'dim' | 'red' | 'yellow' | 'green';
/** Colors a text, or returns it unchanged if color is disabled. */
export type Colorizer = (style: Style, text: string) => string;

export const noColors: Colorizer = (_style, text) => text;
/** Colors a text. Our color codes carry a marker, because `stripControlCharacters` strips all unmarked codes. */
export const ansiColors: Colorizer = (style, text) => {
  const [openCode, closeCode] = inspect.colors[style] ?? [0, 0];
  return `\u001b[${openCode};${colorMarker}m${text}\u001b[${closeCode};${colorMarker}m`;
};

/** Marks our own color codes. It is random, so that no name, value or error from outside can imitate it. */
const colorMarker = [0, 0].map(() => 1000 + Math.floor(Math.random() * 9000)).join(';');
const markedColorPattern = new RegExp(String.raw`\u001b\[(\d+);${colorMarker}m`);

const printableAsciiPattern = /^[\x20-\x7e]*$/;
/**
 * Characters that can move the cursor, change colors or reverse the text direction: all control characters except tab
 * and newline.
 */
const invisibleClass = String.raw`[\0-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]`;
const invisiblePattern = new RegExp(invisibleClass);
const globalInvisiblePattern = new RegExp(invisibleClass, 'g');

/**
 * Strips control characters and escape sequences, except our own colors. Names, errors and values come from other
 * machines, and must not be able to alter the rest of the output.
 */
export function stripControlCharacters(text: string): string {
  if (!invisiblePattern.test(text)) return text;
  // After the split, the odd elements are color codes.
  const sanitizePart = (part: string, index: number) =>
    index % 2 === 1 ? `\u001b[${part}m` : stripVTControlCharacters(part).replaceAll(globalInvisiblePattern, '');
  return text.split(markedColorPattern).map(sanitizePart).join('');
}

/** Like `stripControlCharacters`, but escapes instead of stripping, for JSON and double-quoted YAML strings. */
export function escapeInvisible(text: string): string {
  return text.replaceAll(
    globalInvisiblePattern,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

export function hasInvisibleCharacters(text: string): boolean {
  return invisiblePattern.test(text);
}

/** Joins lines, ending each with a newline. */
export function joinWithNewlines(lines: readonly string[]): string {
  return lines.map((line) => `${line}\n`).join('');
}

/** Like `joinWithNewlines`, but preserves the messages' structure of steps and commands. */
export function joinMessageLines(lines: readonly Message[]): Message {
  return inLines([...lines, '']);
}

/**
 * Reduces text to one line without control characters. Errors come from other machines, and must not move the cursor,
 * change colors or break a table's row.
 */
export function toSingleLine(text: string): string {
  return withoutLineBreaks(text).trim();
}

/** Like `toSingleLine`, but preserves the message's structure of steps and commands. */
export function toSingleLineMessage(message: Message): Message {
  const isPlain = partsOf(message).every(({ kind }) => kind === 'text');
  return isPlain ? toSingleLine(String(message)) : mapText(message, withoutLineBreaks);
}

function withoutLineBreaks(text: string): string {
  return printableAsciiPattern.test(text)
    ? text
    : stripVTControlCharacters(text).replaceAll(/[\p{Cc}\u2028\u2029]+/gu, ' ');
}

/** A text's width in terminal columns: wide characters count as two, and combining characters and colors as zero. */
export function widthOf(text: string): number {
  // The library is loaded by its first call, which doubles the time of a short command.
  return printableAsciiPattern.test(text) ? text.length : stringWidth(text);
}

/** Truncates text to `columns`, ending it with `…` (or `...` in an ASCII locale). Never splits a character. */
export function cutToWidth(text: string, columns: number): string {
  if (columns === Infinity || widthOf(text) <= columns) return text;
  return cliTruncate(text, columns, { truncationCharacter: glyphs.ellipsis });
}

/** Stands in for a space at which a line must not break. Unicode reserves this character for such internal use. */
const fixedSpace = '\uFDD0';

/**
 * Wraps words into lines of at most `columns`, unless a single word is longer. A word stays whole even if it contains
 * spaces. Appends `end` to every line but the last.
 */
export function wrapLines(words: readonly string[], columns: number, end = ''): string[] {
  const text = words.map((word) => word.replaceAll(' ', fixedSpace)).join(' ');
  // wrap-ansi composes accents and expands tabs, which would change a key or a path that the user may paste.
  const wrapped = text === text.normalize() && !text.includes('\t') ? wrapAnsi(text, columns - end.length) : text;
  return wrapped.replaceAll(fixedSpace, ' ').replaceAll('\n', `${end}\n`).split('\n');
}

/**
 * Breaks a long line at spaces. The rest is indented under the line's last column, or else by two more spaces.
 * @param commands these stay whole, so that they can be pasted. So does anything from `kubectl` to the end of its step.
 */
export function wrapAtSpaces(line: string, columns: number, commands: readonly string[] = []): string {
  if (widthOf(line) <= columns) return line;
  const glue = (command: string) => command.replaceAll(' ', fixedSpace);
  const glued = commands
    .reduce((text, command) => text.replaceAll(command, glue), line)
    .replaceAll(/(?:sudo )?kubectl (?:'[^']*'|[^;])*/g, glue);
  const [indentation = '', lastColumnStart = ''] = [/^ */.exec(glued)?.[0], /^.*\S {2,}/.exec(glued)?.[0]];
  const isTableRow = lastColumnStart !== '' && lastColumnStart.length <= columns - minWrapColumns;
  const head = isTableRow ? lastColumnStart : indentation;
  const margin = isTableRow ? widthOf(head) : indentation.length + 2;
  const lines = wrapLines(glued.slice(head.length).split(' '), columns - margin);
  return (head + lines.join(`\n${' '.repeat(margin)}`)).replaceAll(fixedSpace, ' ');
}

const minWrapColumns = 20;

/** How many rows the text takes on a terminal of this width. */
export function countRows(text: string, columns: number): number {
  return text
    .trimEnd()
    .split('\n')
    .reduce((rows, line) => rows + Math.max(1, Math.ceil(widthOf(line) / columns)), 0);
}
