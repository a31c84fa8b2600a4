/** `-o`: how a result is printed for the program that reads it. */
import { Document, visit } from 'yaml';
import { exitCode, Failure } from '../../core/failure.ts';
import { escapeForYaml, stringifyExactly } from '../../core/kubernetes/exact-json.ts';
import { escapeUnseen, hasUnseen } from './text.ts';

const outputFormats = ['wide', 'json', 'yaml', 'name'] as const;
/** `table` is what a person gets who asks for nothing else. */
export type OutputFormat = 'table' | (typeof outputFormats)[number];

/**
 * @param taken the formats that the command has: what it would print as something else is refused, not ignored.
 * @throws {Failure} `unknown-output-format`, exit code 2.
 */
export function parseOutputFormat(given: string | undefined): OutputFormat;
export function parseOutputFormat<Taken extends string>(
  given: string | undefined,
  taken: readonly Taken[],
): 'table' | Taken;
export function parseOutputFormat(given: string | undefined, taken: readonly string[] = outputFormats): string {
  if (given === undefined) return 'table';
  const format = taken.find((known) => known === given);
  if (format !== undefined) return format;
  throw new Failure({
    reason: 'unknown-output-format',
    what: `${JSON.stringify(given)} is not an output format here`,
    next: `-o takes ${taken.join(', ')}`,
    exit: exitCode.usage,
  });
}

/**
 * The value as JSON (two spaces) or YAML, with a newline at its end. Fields stand in the order in which the value was built, which is the
 * documented one; what is undefined is left out.
 * In YAML, strings that a reader of YAML 1.1 (kubectl's and Python's, among others) would take for a number, a time or a boolean are quoted:
 * a member's id may well be `5e10`.
 */
export function formatValue(value: object, format: 'json' | 'yaml'): string {
  if (format === 'json') return `${jsonText(value, 2)}\n`;
  const document = new Document(value, { aliasDuplicateObjects: false, compat: 'yaml-1.1' });
  visit(document, {
    Scalar: (_key, scalar) => {
      if (typeof scalar.value === 'string' && needsQuotes(scalar.value)) scalar.type = 'QUOTE_DOUBLE';
    },
  });
  return escapeForYaml(escapeUnseen(document.toString({ lineWidth: 0, doubleQuotedAsJSON: true })));
}

/**
 * Only double quotes allow escapes, which control characters need. In a block, the library loses text that is all white space, and kubectl
 * takes a leading tab for indentation. An unquoted key `<<` would merge its value into the map.
 */
function needsQuotes(text: string): boolean {
  const isNumberInGo = /^[-+]?0[box][-+]?[\da-f]+$/i.test(text.replaceAll('_', ''));
  return isNumberInGo || hasUnseen(text) || escapeForYaml(text) !== text || /^\s+$|^\s*\t|^<<$/.test(text);
}

/** On one line, unless indented. */
export function jsonText(value: object, indent?: number): string {
  return escapeUnseen(stringifyExactly(value, indent));
}

/** `-o name`: `member/cp1`, one a line, as kubectl prints names. */
export function formatNames(kind: string, names: readonly string[]): string {
  return names.map((name) => `${kind}/${name}\n`).join('');
}
