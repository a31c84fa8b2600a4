import { hidden } from '../../core/harmless-values.ts';

type Setting = readonly [name: string, value: string];

/** Reads tables, and keys with a value or a list. Judging the syntax is left to the runtime. */
export function readToml(text: string): Setting[] {
  const entries = text
    .replace(/"""[^]*?"""|'''[^]*?'''/g, hidden)
    .replace(/("[^"\n]*"|'[^'\n]*')|#.*/g, '$1')
    .matchAll(/^[ \t]*(?:\[+([^\]\n]+)\]|([\w."'/-]+)[ \t]*=[ \t]*(?:\[([^\]]*)\]|(.*)))/gm);
  const unquoted = (word: string) => word.replace(/["']/g, '').trim();
  let table = '';
  return [...entries].flatMap(([, header, key = '', list, value = '']): Setting[] => {
    if (header === undefined)
      return [[table + unquoted(key), (list?.split(',') ?? [value]).map(unquoted).filter(Boolean).join()]];
    table = `${unquoted(header)}.`;
    return [];
  });
}
