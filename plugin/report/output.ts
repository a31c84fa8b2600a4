/** The output formats of `-o`. */
import { wrongUsageFailure } from '../../core/base/errors/failure.ts';
import { stringifyLosslessJson } from '../../core/data/kubernetes/exact-json.ts';
import type { Terminal } from './terminal.ts';
import { escapeInvisible } from './text.ts';
import { yamlText } from './yaml-text.ts';

const outputFormats = ['wide', 'json', 'yaml', 'name'] as const;
/** `table` is the default. */
export type OutputFormat = 'table' | (typeof outputFormats)[number];

/**
 * @param supportedFormats any other format is rejected rather than ignored.
 * @throws {Failure} `unknown-output-format`, exit code 2.
 */
export function parseOutputFormat(value: string | undefined): OutputFormat;
export function parseOutputFormat<Format extends string>(
  value: string | undefined,
  supportedFormats: readonly Format[],
): 'table' | Format;
export function parseOutputFormat(
  value: string | undefined,
  supportedFormats: readonly string[] = outputFormats,
): string {
  if (value === undefined) return 'table';
  const format = supportedFormats.find((candidate) => candidate === value);
  if (format !== undefined) return format;
  throw wrongUsageFailure({
    reason: 'unknown-output-format',
    what: `${JSON.stringify(value)} is not an output format here`,
    next: `-o takes ${supportedFormats.join(', ')}`,
  });
}

/**
 * Formats a value as JSON (indented by two spaces) or YAML, ending in a newline. Fields keep their insertion order,
 * which is the documented one, and undefined fields are omitted.
 */
export function formatValue(value: object, format: 'json' | 'yaml'): string {
  return format === 'json' ? `${jsonText(value, 2)}\n` : yamlText(value);
}

/**
 * Prints a command's result for `-o json` or `yaml`. It is written when the command ends, so that its `doubts` list
 * everything that has affected the exit code.
 */
export function printResult(terminal: Terminal, result: object, format: 'json' | 'yaml'): void {
  terminal.printAtEnd(() => formatValue({ ...result, ...terminal.resultFields }, format));
}

/** Formats a value as JSON, on one line unless `indent` is given. */
export function jsonText(value: object, indent?: number): string {
  return escapeInvisible(stringifyLosslessJson(value, indent));
}

/** `-o name`: one `member/cp1` per line, as in kubectl. */
export function formatNames(kind: string, names: readonly string[]): string {
  return names.map((name) => `${kind}/${name}\n`).join('');
}
