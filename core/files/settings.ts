/**
 * Reads and edits the values in a configuration file by the names of their settings. The same setting may be a flag in
 * a manifest, a variable in a unit or a field in YAML, so one scanner reads all these formats. Pure.
 */

/** One word of a file, and the setting that it belongs to. */
export interface Setting {
  /** As written, without a flag's dashes. Empty for a comment, and for a word that belongs to no setting. */
  readonly name: string;
  /** The name in lower case, without separators: `providerid` for both `--provider-id` and `providerID`. */
  readonly key: string;
  /** A `name` and `value` pair in YAML counts as a variable. A directive starts a line, as in haproxy.cfg. */
  readonly form: 'flag' | 'variable' | 'field' | 'directive' | 'none';
  readonly value: string;
}

interface PlacedSetting extends Setting {
  readonly nameAt: number;
  readonly valueAt: number;
}

const token = new RegExp(
  [
    /(?<comment>(?<!\S)#.*)/,
    /--?(?<flag>[A-Za-z][\w-]*)(?:=|(?![^\s"']))/,
    // In etcd's initial cluster, NAME= is a part of the value.
    /(?=[A-Z])(?<!(?:cluster|CLUSTER)["'=: ]{1,4})(?<variable>\w+)=/,
    /(?<field>[A-Za-z](?:[\w/-]|\.(?!\d))*)(?:":|:(?!\S))/,
    /(?=[a-z])(?<directive>(?<=^[ \t]*)(?<!\\\r?\n[ \t]*)[\w-]+|(?<=\d )dev)(?=[ \t]+[^\s\\])/,
    /(?<end>[\n}])/,
    /[-[\],]+(?![^\s"'{}])|\[(?=-)/,
    /(?<word>[^\s"'{}\\;]*[^\s"'{}\\;,])/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'gm',
);

const unnamed = { name: '', key: '', form: 'none', nameAt: 0 } as const;

/** Every value in the text, in order. A list has one entry for each item. */
export function findSettings(text: string): PlacedSetting[] {
  const found: PlacedSetting[] = [];
  let current: Omit<PlacedSetting, 'value' | 'valueAt'> = unnamed;
  // A name without a value on its own line opens a list.
  let isList = false;
  for (const { groups = {}, index } of text.matchAll(token)) {
    const { comment, end, word } = groups;
    const last = found.at(-1);
    const form = (['flag', 'variable', 'field', 'directive'] as const).find((each) => groups[each] !== undefined);
    if (form !== undefined) {
      const isPair = groups['field'] === 'value' && last?.name === 'name';
      const name = isPair ? last.value : (groups[form] ?? '');
      current = { name, key: name.toLowerCase().replace(/[-_]/g, ''), form: isPair ? 'variable' : form, nameAt: index };
      isList = false;
    } else if (end !== undefined) {
      isList ||= last === undefined || last.valueAt < current.nameAt || last.form === 'none';
      if (end === '}' || !isList) current = unnamed;
    } else if (comment !== undefined) {
      found.push({ ...unnamed, value: comment, valueAt: index });
      if (!isList && last !== undefined && last.valueAt > current.nameAt) current = unnamed;
    } else if (word !== undefined) {
      found.push({ ...current, value: word, valueAt: index });
      if (current.form === 'flag' || current.form === 'variable') current = unnamed;
    }
  }
  return found;
}

/** The flags that have a value. As in the programs, the last duplicate wins. */
export function findFlags(text: string): Map<string, string> {
  return new Map(findSettings(text).flatMap(({ form, name, value }) => (form === 'flag' ? [[name, value]] : [])));
}

/** Changes values, and keeps every other byte. @param edit returns the new value, or null to remove the setting. */
export function editSettings(text: string, edit: (setting: Setting) => string | null): string {
  const edits: { start: number; end: number; value: string }[] = [];
  for (const setting of findSettings(text)) {
    const { valueAt } = setting;
    if (valueAt < (edits.at(-1)?.end ?? 0)) continue;
    const value = edit(setting);
    if (value === setting.value) continue;
    const { start, end } =
      value === null ? rangeToRemove(text, setting) : { start: valueAt, end: valueAt + setting.value.length };
    while ((edits.at(-1)?.start ?? -1) >= start) edits.pop();
    // YAML would read an IPv6 address in brackets as a list.
    const needsQuotes =
      value?.startsWith('[') === true && !setting.value.startsWith('[') && text.startsWith(': ', start - 2);
    edits.push({ start, end, value: needsQuotes ? JSON.stringify(value) : (value ?? '') });
  }
  const parts = edits.map(({ start, value }, at) => text.slice(edits[at - 1]?.end ?? 0, start) + value);
  return parts.join('') + text.slice(edits.at(-1)?.end ?? 0);
}

/** The setting's line if it has that to itself, or else a flag among others, or else only the value. */
function rangeToRemove(text: string, { form, nameAt, valueAt, value }: PlacedSetting): { start: number; end: number } {
  const end = valueAt + value.length;
  // An item of a list goes alone, but a flag goes with its value, even from the line before.
  const isItem = form !== 'flag' && text.slice(nameAt, valueAt).includes('\n');
  const from = isItem ? valueAt : nameAt;
  const line = { start: text.lastIndexOf('\n', from) + 1, end: text.indexOf('\n', end) + 1 || text.length };
  const before = text.slice(line.start, from);
  const after = text.slice(end, line.end);
  if (form === 'directive') return /[{}]/.test(text.slice(line.start, line.end)) ? { start: valueAt, end } : line;
  const lead = form === 'flag' || isItem ? /^\s*- +["']?$/ : /^\s*$/;
  if (form !== 'variable' && lead.test(before) && /^["']?\s*$/.test(after)) return line;
  const isBareFlag = form === 'flag' && !/["']/.test(text.slice(nameAt, valueAt));
  return { start: isBareFlag ? nameAt : valueAt, end };
}
