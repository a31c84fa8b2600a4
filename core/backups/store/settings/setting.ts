/**
 * Named values from a credentials file, a Secret or the environment. Names may be shown to the user, but values must
 * never be.
 */
import type { Message } from '../../../base/errors/advice.ts';
import { advise, wrongUsageFailure, type Failure } from '../../../base/errors/failure.ts';

export interface NamedValue {
  /** The name as written in the source. */
  readonly name: string;
  /** Trimmed, and possibly empty. */
  readonly value: string;
}

export interface Setting<Field> extends NamedValue {
  /** What the table of names says that the value is. Undefined for an unknown name. */
  readonly field: Field | undefined;
  /** The name's prefix, as the table spells it. */
  readonly prefix: string;
}

/** Settings that belong together: an AWS profile, an rclone remote, or a whole file that has no sections. */
export interface SettingsSection<Field> {
  readonly name?: string | undefined;
  readonly settings: readonly Setting<Field>[];
}

export type SettingValues = Readonly<Record<string, string | undefined>>;

export interface NameTable<Field> {
  readonly fields: readonly Field[];
  readonly settingsOf: (values: SettingValues) => Setting<Field>[];
}

export function defineNames<Field extends string>(table: {
  readonly prefixes: readonly string[];
  readonly fields: Readonly<Record<Field, readonly string[]>>;
  /** Recognizes a value whose name isn't in the table. */
  readonly fieldOfValue?: (value: string, name: string) => NoInfer<Field> | undefined;
}): NameTable<Field> {
  const normalize = (name: string) => name.toLowerCase().replace(/[^a-z0-9]/g, '');
  const fields = Object.keys(table.fields) as Field[];
  // If a name can be split in two ways, the earlier prefix wins.
  const meanings = new Map(
    table.prefixes
      .toReversed()
      .flatMap((prefix) =>
        fields.flatMap((field) =>
          table.fields[field].map((name) => [normalize(prefix + name), { field, prefix }] as const),
        ),
      ),
  );
  return {
    fields,
    settingsOf: (values) =>
      Object.entries(values).map(([name, rawValue = '']) => {
        const value = rawValue.trim();
        const meaning = meanings.get(normalize(name)) ?? { field: table.fieldOfValue?.(value, name), prefix: '' };
        return { name, value, ...meaning };
      }),
  };
}

/**
 * Lets the names begin with a prefix of the user's own, as in BACKUP_ACCESS_KEY_ID, if the table finds no login without it.
 * @param idField the field whose name reveals the prefix.
 * @param otherLogins fields that are a login by themselves.
 */
export function withOwnPrefix<Field>(
  names: NameTable<Field>,
  idField: NoInfer<Field>,
  otherLogins: readonly NoInfer<Field>[] = [],
): NameTable<Field> {
  const withoutPrefix = (setting: Setting<Field>, prefix: string): Setting<Field> => {
    const [rest] = names.settingsOf({ [setting.name.slice(prefix.length)]: setting.value });
    return rest?.field === undefined ? setting : { ...rest, name: setting.name };
  };
  const ownPrefixOf = (setting: Setting<Field>) =>
    Array.from(setting.name.slice(0, maxPrefixLength).matchAll(wordStartPattern), ({ index }) => index)
      .map((length) => setting.name.slice(0, length))
      .find((prefix) => withoutPrefix(setting, prefix).field === idField);
  return {
    fields: names.fields,
    settingsOf: (values) => {
      const settings = names.settingsOf(values);
      const filled = settings.filter(({ value }) => value !== '');
      if (filled.some(({ field }) => field !== undefined && [idField, ...otherLogins].includes(field))) return settings;
      const prefixes = filled.flatMap((setting) => (setting.field === undefined ? (ownPrefixOf(setting) ?? []) : []));
      return settings.map((setting) => {
        const prefix = prefixes.find((candidate) => setting.name.startsWith(candidate));
        return prefix === undefined ? setting : withoutPrefix(setting, prefix);
      });
    },
  };
}

const maxPrefixLength = 100;
const wordStartPattern = /(?<=[_.-])|(?<=[a-z0-9])(?=[A-Z])/g;

/** The setting that has a value for this field. @throws {Failure} `bad-credentials` if several disagree. */
export function findSetting<Field>(
  settings: readonly Setting<Field>[],
  field: NoInfer<Field>,
): Setting<Field> | undefined {
  const [firstMatch, ...otherMatches] = settings.filter((setting) => setting.field === field && setting.value !== '');
  const conflictingSetting = otherMatches.find(({ value }) => value !== firstMatch?.value);
  if (firstMatch === undefined || conflictingSetting === undefined) return firstMatch;
  throw badCredentialsFailure(
    `${firstMatch.name} and ${conflictingSetting.name} disagree`,
    'remove the one that does not belong to this store',
  );
}

/**
 * Chooses among sections with credentials: a Secret's own values, else `default`, else the only one.
 * @throws {Failure} `bad-credentials` if that leaves a choice.
 */
export function chooseSection<Field>(
  sections: readonly SettingsSection<Field>[],
  advice: string,
): SettingsSection<Field> | undefined {
  const [section, ...rivals] =
    [
      sections.filter(({ name }) => name === undefined),
      sections.filter(({ name }) => name?.toLowerCase() === 'default'),
      sections,
    ].find((candidates) => candidates.length > 0) ?? [];
  if (rivals.length === 0) return section;
  throw badCredentialsFailure(
    `there are several sets of credentials: ${sections.map(({ name }) => name).join(', ')}`,
    advice,
  );
}

const placeholderPatterns: readonly (readonly [RegExp, string])[] = [
  [
    /\$\{[A-Za-z_].*\}|\$\([A-Za-z].*\)|^\$(env:\w+|[A-Z_][A-Z0-9_]*|[a-z]+(_[a-z]+)+)$|^`.+`$|^%[A-Z_]\w{2,}%$/,
    'refers to a variable or command, which is not expanded here',
  ],
  [
    /\{\{.*\}\}|^<.+>$|^(\*{4,}\w{0,4}|x{8,}|change[-_]?me|replace[-_]?me|your[-_ ].*(key|secret|id|password|here))$/i,
    'is a placeholder',
  ],
  [/^(ENC\[|op:\/\/|ref\+\w+:\/\/|\$ANSIBLE_VAULT)/, 'is encrypted, or refers to a secret manager'],
  [/^["“”„‘’']|[“”‘’]$/, 'has an unmatched or typographic quotation mark'],
  [/[\p{Cc}\p{Cf}\u00a0]/u, 'contains a line break or an invisible character'],
];

/** Why a value looks like a placeholder, as a clause to follow the setting's name. */
export function findPlaceholder(value: string): string | undefined {
  return placeholderPatterns.find(([pattern]) => pattern.test(value))?.[1];
}

const envFileHint = 'which kubectl keeps when it makes a Secret from an env file';

/** Why a value seems to include a comment, as a clause to follow the setting's name. */
export function findComment(value: string): string | undefined {
  return /\s#/.test(value) ? `seems to end in a # comment, ${envFileHint}` : undefined;
}

/**
 * Rejects values that seem to end in a # comment. Use this only for settings whose valid values never contain a space.
 * @throws {Failure} `bad-credentials`.
 */
export function assertNoComments(settings: readonly (NamedValue | undefined)[]): void {
  for (const { name, value } of settings.filter((setting) => setting !== undefined)) {
    const why = findComment(value);
    if (why !== undefined) throw badCredentialsFailure(`the value of ${name} ${why}`, 'remove the comment');
  }
}

/** @throws {Failure} `bad-credentials` for a value that a template or script was meant to fill in or unquote. */
export function assertNoPlaceholders(settings: readonly (NamedValue | undefined)[]): void {
  for (const { name, value } of settings.filter((setting) => setting !== undefined)) {
    if (/^(["']).*\1(\s+#.*)?$/.test(value)) {
      throw badCredentialsFailure(
        `the value of ${name} is in quotation marks, ${envFileHint}`,
        'remove the quotation marks',
      );
    }
    const why = findPlaceholder(value);
    if (why !== undefined) throw badCredentialsFailure(`the value of ${name} ${why}`, 'write the actual value there');
  }
}

/**
 * Builds a `bad-credentials` failure. Its `what` doesn't say where the settings came from, because only the caller
 * knows the source and adds it later.
 */
export function badCredentialsFailure(why: string, next: Message = advise`$ kubectl etcd store add --help`): Failure {
  return wrongUsageFailure({ reason: 'bad-credentials', what: 'cannot use the credentials', why, next });
}
