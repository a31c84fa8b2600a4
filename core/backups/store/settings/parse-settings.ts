/** Parses credentials files and Secrets. A parser's own error would quote the text, so it is never passed on. */
import { parse as parseCsv } from 'csv-parse/sync';
import { $Errors, parse as parseIni, type IParseConfig } from 'js-ini';
import * as v from 'valibot';
import { parseAllDocuments } from 'yaml';
import { Failure } from '../../../base/errors/failure.ts';
import {
  badCredentialsFailure,
  type NamedValue,
  type NameTable,
  type SettingsSection,
  type SettingValues,
} from './setting.ts';

type Format = <Field>(text: string, names: NameTable<Field>) => SettingsSection<Field>[];

/** YAML comes before INI, because a Secret's manifest may contain an INI file. */
const formats: readonly Format[] = [jsonSections, yamlSections, iniSections, ...[',', ';', '\t'].map(csvFormat)];

/**
 * Reads JSON, YAML, INI, NAME=VALUE lines or CSV: the first format in which the text has a known name.
 * @returns no sections if there is no such format.
 * @throws {Failure} `bad-credentials` for a damaged table, header or JSON file.
 */
export function parseSettings<Field>(text: string, names: NameTable<Field>): SettingsSection<Field>[] {
  let isJson = true;
  for (const format of formats) {
    try {
      const sections = format(text, names);
      if (hasKnownName(sections)) return sections;
    } catch (error) {
      if (error instanceof Failure) throw error;
      if (format === jsonSections) isJson = false;
    }
  }
  if (!isJson && /^[ \t]*\{/m.test(text)) {
    throw badCredentialsFailure(
      'it looks like JSON, but is not valid JSON, such as {"NAME": "VALUE"}',
      'check that the file is complete, and has no comments, extra commas or text around it',
    );
  }
  return [];
}

/** Reads the values of a Kubernetes Secret, and the files among them, as Velero and Gardener store them. */
export function parseSecret<Field>(data: SettingValues, names: NameTable<Field>): SettingsSection<Field>[] {
  const ownSettings = names.settingsOf(data);
  const fileSections = ownSettings.flatMap(({ name: key, value }) => {
    try {
      return parseSettings(value, names).map(({ name = key, settings }) => ({
        name,
        settings: [...settings, ...ownSettings],
      }));
    } catch {
      // The value may only look like a file, or belong to another program.
      return [];
    }
  });
  return [{ settings: ownSettings }, ...fileSections];
}

function hasKnownName(sections: readonly SettingsSection<unknown>[]): boolean {
  return sections.some(({ settings }) => settings.some(({ field }) => field !== undefined));
}

function jsonSections<Field>(text: string, names: NameTable<Field>): SettingsSection<Field>[] {
  return documentSections(JSON.parse(text), names);
}

function yamlSections<Field>(text: string, names: NameTable<Field>): SettingsSection<Field>[] {
  // The failsafe schema leaves every value a string, so that a key such as 0123 isn't turned into a number.
  const documents = parseAllDocuments(text, {
    schema: 'failsafe',
    uniqueKeys: false,
    prettyErrors: false,
    logLevel: 'silent',
  });
  // YAML would take a {{ template }} for a map, and we wouldn't notice the placeholder.
  if (documents.some(({ errors }) => errors.length > 0) || /:\s+\{\{/.test(text)) return [];
  const relevantDocuments = documents.map((document) => documentSections(document.toJS(), names)).filter(hasKnownName);
  if (relevantDocuments.length === 1) return relevantDocuments.flat();
  return relevantDocuments.flatMap((sections, index) =>
    sections.map(({ name = `document ${index + 1}`, settings }) => ({ name, settings })),
  );
}

const secretValues = v.fallback(v.record(v.string(), v.string()), {});
const secretManifest = v.object({ kind: v.literal('Secret'), data: secretValues, stringData: secretValues });

function documentSections<Field>(document: unknown, names: NameTable<Field>): SettingsSection<Field>[] {
  const manifest = v.safeParse(secretManifest, document);
  if (!manifest.success) return [{ settings: names.settingsOf(Object.fromEntries(flatten(document, []))) }];
  const { data, stringData } = manifest.output;
  const decoded = Object.entries(data).map(([key, value]) => [key, Buffer.from(value, 'base64').toString()] as const);
  return parseSecret({ ...Object.fromEntries(decoded), ...stringData }, names);
}

const maxDepth = 10;

function flatten(value: unknown, path: readonly string[]): (readonly [name: string, value: string])[] {
  if (typeof value === 'string' || typeof value === 'number' || typeof value === 'boolean') {
    return path.length === 0 ? [] : [[path.join('.'), String(value)]];
  }
  if (typeof value !== 'object' || value === null || path.length === maxDepth) return [];
  return Object.entries(value).flatMap(([name, child]) => flatten(child, [...path, name]));
}

function iniSections<Field>(text: string, names: NameTable<Field>): SettingsSection<Field>[] {
  const { assignments, brokenHeaderLine } = readIni(text);
  const hasHeaders = assignments.some(({ header }) => header !== '');
  const profiles = Map.groupBy(
    assignments,
    ({ header }) => /^profile\s+"?([^"]+)/i.exec(header)?.[1] ?? (header || 'default'),
  );
  const indentedEndpoints = new Set(
    Array.from(text.matchAll(/^[ \t]+endpoint_url[ \t]*=[ \t]*(\S*)/gm), ([, url]) => url),
  );
  const valuesOf = (profile: string) => profileValues(profiles.get(profile) ?? [], indentedEndpoints);
  const sections = [...profiles.keys()].map((profile) => {
    const values = valuesOf(profile);
    const serviceValues = values['services'] === undefined ? {} : valuesOf(`services ${values['services']}`);
    return { name: hasHeaders ? profile : undefined, settings: names.settingsOf({ ...values, ...serviceValues }) };
  });
  if (brokenHeaderLine !== undefined && hasKnownName(sections)) {
    // The settings after that line would count as part of the profile before it.
    throw badCredentialsFailure(`line ${brokenHeaderLine} is not a header like [NAME]`, 'correct that line');
  }
  return sections;
}

/**
 * Amazon's tools indent the endpoint of a single service below a line such as `sts =`. It becomes `sts.endpoint_url`, so
 * that it isn't mistaken for the profile's own.
 */
function profileValues(assignments: readonly Assignment[], indentedEndpoints: ReadonlySet<unknown>): SettingValues {
  let service: string | undefined;
  return Object.fromEntries(
    assignments.map(({ header, name, value }) => {
      if (value === '' && (/^(s3|s3api|sts)$/.test(name) || header.startsWith('services '))) service = name;
      const isNested = service !== undefined && name === 'endpoint_url' && indentedEndpoints.has(value);
      return [isNested ? `${service}.${name}` : name, value];
    }),
  );
}

/** Parses NAME=VALUE lines. */
export function parseVariables(text: string): SettingValues {
  return Object.fromEntries(readIni(text).assignments.map(({ name, value }) => [name, value]));
}

interface Assignment extends NamedValue {
  /** Empty before the first header. */
  readonly header: string;
}

/** Matches the words with which POSIX shells, cmd.exe and PowerShell set a variable. */
const assignmentPrefixPattern = /^(?:export\s+|declare\s+-x\s+|set\s+"?|\$env:)/i;

/**
 * Parses INI, of which NAME=VALUE lines are the case without headers. The `ini` package and Node's parseEnv won't do:
 * they cut a value at any #, which passwords may contain.
 */
function readIni(text: string): { readonly assignments: Assignment[]; readonly brokenHeaderLine: number | undefined } {
  // No header is this long, and the parser would take seconds to find that out.
  if (/^[ \t]*\[.{1000}/m.test(text)) return { assignments: [], brokenHeaderLine: undefined };
  const assignments: Assignment[] = [];
  const options: IParseConfig = {
    comment: ['#', ';', '//'],
    nothrow: true,
    autoTyping: (rawValue, header, rawName) => {
      const name = rawName.replace(assignmentPrefixPattern, '');
      // cmd.exe puts its quotation marks around the whole assignment.
      const value = unquote(/^set\s+"/i.test(rawName) ? `"${rawValue}` : rawValue);
      // Drop invalid names: they may be part of a secret, and names are displayed.
      if (/^[\w.-]+$/.test(name)) assignments.push({ header: String(header), name, value });
    },
    // The parser's own result has no order, and a section such as [constructor] would write to a global object.
    keyMergeStrategy: () => undefined,
  };
  // Amazon's tools allow a comment after a header, but the parser would miss that header.
  const source = text.replace(/^([ \t]*\[[^\]\n]*\])[ \t]*[#;].*$/gm, '$1');
  const errors = parseIni(source, options)[$Errors] ?? [];
  // Python's parser, which the AWS CLI and s3cmd use, also takes a colon for the equals sign.
  parseIni(source, { ...options, delimiter: ':' });
  return { assignments, brokenHeaderLine: errors.find(({ line }) => /^\[\w/.test(line))?.lineNumber };
}

/** A value without its quotation marks, or the comment that follows it. */
export function unquote(value: string): string {
  return /^(["'])(.*?)\1\s*(?:[#;].*)?$/s.exec(value)?.[2] ?? value.replace(/(\s[#;]|^[#;](?!\S)).*/, '').trim();
}

/** The file of Amazon's console. A spreadsheet may have changed its delimiter, or added a title. */
function csvFormat(delimiter: string): Format {
  return (text, names) => {
    const settingsOf = (header: readonly string[], row: readonly string[] = []) =>
      names.settingsOf(Object.fromEntries(header.map((name, index) => [name, row[index]])));
    const table = parseCsv(text, {
      delimiter,
      comment: '#',
      comment_no_infix: true,
      relax_column_count: true,
      relax_quotes: true,
      skip_records_with_empty_values: true,
      trim: true,
    });
    const header = table.find((row) => settingsOf(row).filter(({ field }) => field !== undefined).length > 1);
    if (header === undefined) return [];
    const rows = table.slice(table.indexOf(header) + 1);
    if (rows.some((row) => row.length !== header.length)) {
      throw badCredentialsFailure('the rows of the table do not fit its header', 'use the file as it was downloaded');
    }
    return rows.map((row, index) => ({
      name: rows.length > 1 ? `row ${index + 1}` : undefined,
      settings: settingsOf(header, row),
    }));
  };
}
