/**
 * Writes YAML for `-o yaml`: block style, no anchors, no folded lines. We don't use a library here, because lists have
 * tens of thousands of objects, and the libraries need four to thirty times as long as `JSON.stringify`.
 *
 * The result must mean the same to kubectl's parser and to parsers of YAML 1.1 and 1.2, so a string is quoted if any of
 * them would misread it.
 */
import { escapeForYaml } from '../../core/data/kubernetes/exact-json.ts';
import { escapeInvisible, hasInvisibleCharacters } from './text.ts';

/** Text that YAML would take for its own syntax, or trim. */
const syntaxPattern = /^(?:[\s,[\]{}#&*!|>'"%@`]|[?-](?: |$)|---|\.\.\.)|: | #|[\t\n]|[\s:]$/;
/** Booleans, null, the merge key, the default key of YAML 1.1, and times. */
const keywordPattern = /^(?:(?:y|n|yes|no|on|off|true|false|null|~|<<|=)$|\d{4}-\d\d?-\d\d?(?:$|[t ]))/i;
/** Numbers in any base, including 60 (`1:20`). Parsers ignore underscores in them. */
const numberPattern =
  /^[-+]?_*(?:0_*[box](?:_*[-+])?[\da-f_]+|(?:\d[\d_]*(?::[0-5]?\d)*)?(?:\.[\d_]*)?(?:e[-+_]*\d[\d_]*)?|\.inf|\.nan)$/i;
/** Parsers lose or reject a block's white space if it is all of the text or of the last line, or a leading tab. */
const unfitForBlockPattern = /^\s*(?:\t|$)|\n[\t ]+$/;
/** Parsers look only 1,024 bytes ahead for a key's colon, and a character takes up to three. */
const maxInlineKeyLength = 340;

/** Writes the same data as `stringifyLosslessJson`, and ends with a newline. */
export function yamlText(value: object): string {
  return `${formatNode(value, '\n', '')}\n`;
}

/**
 * @param newline starts each further line of the value: a line break and the indentation.
 * @param afterKey a space if the value follows a key. A collection then begins on the next line.
 */
function formatNode(given: unknown, newline: string, afterKey: ' ' | ''): string {
  const value = hasToJson(given) ? given.toJSON() : given;
  if (typeof value === 'string') return afterKey + formatString(value, newline);
  if (typeof value === 'bigint') return afterKey + String(value);
  if (typeof value !== 'object' || value === null) return afterKey + JSON.stringify(value ?? null);
  const inner = `${newline}  `;
  let text = '';
  let separator = afterKey === '' ? '' : newline;
  if (Array.isArray(value)) {
    for (const item of value) {
      text += `${separator}- ${formatNode(item, inner, '')}`;
      separator = newline;
    }
    return text || `${afterKey}[]`;
  }
  for (const name of Object.keys(value)) {
    const field: unknown = Reflect.get(value, name);
    if (field === undefined) continue;
    const key = formatInlineString(name);
    text += `${separator}${key.length > maxInlineKeyLength ? `? ${key}${newline}` : key}:${formatNode(field, inner, ' ')}`;
    separator = newline;
  }
  return text || `${afterKey}{}`;
}

function hasToJson(value: unknown): value is { toJSON: () => unknown } {
  return typeof value === 'object' && value !== null && 'toJSON' in value && typeof value.toJSON === 'function';
}

/** Text with several lines becomes a literal block, if a block can hold it. */
function formatString(text: string, newline: string): string {
  if (!text.includes('\n') || needsEscapes(text) || unfitForBlockPattern.test(text)) {
    return formatInlineString(text);
  }
  // A parser would count the first line's own spaces as indentation.
  const indentation = /^\n* /.test(text) ? '2' : '';
  const lines = text.replace(/\n$/, '').split('\n');
  return `|${indentation}${chompingOf(text)}${lines.map((line) => (line === '' ? '\n' : newline + line)).join('')}`;
}

/** The indicator that tells a parser to keep no final line break, one, or all. */
function chompingOf(text: string): string {
  if (!text.endsWith('\n')) return '-';
  return /\n[\t ]*\n$/.test(text) ? '+' : '';
}

/** Whether the text has characters that could alter the terminal, or that kubectl's parser rejects. */
function needsEscapes(text: string): boolean {
  return hasInvisibleCharacters(text) || /[\ufeff\ufffe\uffff\p{Cs}]/u.test(text);
}

function formatInlineString(text: string): string {
  if (needsEscapes(text)) return escapeForYaml(escapeInvisible(JSON.stringify(text)));
  if (!syntaxPattern.test(text) && !keywordPattern.test(text) && !numberPattern.test(text)) return text;
  // Embedded JSON is easier to read without backslashes.
  return text.includes('"') && !/['\t\n]/.test(text) ? `'${text}'` : JSON.stringify(text);
}
