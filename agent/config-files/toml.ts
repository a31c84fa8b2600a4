import { parse, type TomlTable, type TomlValue } from 'smol-toml';
import { hiddenPlaceholder } from '../../core/base/text/harmless-values.ts';

/**
 * Reads a TOML file as a map from `table.key` to its value, joining lists with commas.
 * @returns undefined if the syntax is wrong. The parser's error is dropped, because it quotes lines with passwords.
 */
export function readToml(text: string): Map<string, string> | undefined {
  let document: TomlTable;
  try {
    document = parse(text, { integersAsBigInt: 'asNeeded' });
  } catch {
    return undefined;
  }
  const settings = new Map<string, string>();
  const add = (name: string, value: TomlValue): void => {
    if (Array.isArray(value)) {
      if (value.length === 0) add(name, '');
      for (const item of value) add(name, item);
    } else if (typeof value === 'object' && !(value instanceof Date)) {
      for (const [key, child] of Object.entries(value)) add(`${name}.${key}`, child);
    } else {
      // A value of several lines is usually a key or a certificate.
      const item = String(value).includes('\n') ? hiddenPlaceholder : String(value);
      settings.set(name, settings.has(name) ? `${settings.get(name)},${item}` : item);
    }
  };
  for (const [name, value] of Object.entries(document)) add(name, value);
  return settings;
}
