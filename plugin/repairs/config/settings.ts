/** The valid values of each setting, and etcd's defaults. Pure. */
import { etcdVersionHasBehavior } from '../../../core/etcd-versions.ts';
import { advise, wrongUsageFailure, type Failure } from '../../../core/failure.ts';
import { settingNames, type SettingName } from '../../../core/protocol/settings.ts';
import { parseDuration, parseSize } from '../../../core/time-flag.ts';
import { formatCount } from '../../report/counted.ts';
import { formatSize } from '../../report/units.ts';

/** Values as etcd reads them. Null removes a setting, so that etcd's default applies. */
export type SettingChanges = Readonly<Partial<Record<SettingName, string | null>>>;

interface Setting {
  /** @returns the value as etcd reads it. @throws {Failure} exit code 2. */
  readonly parse: (text: string, name: SettingName) => string;
  readonly defaultIn: (version: string) => string;
  readonly show?: (value: string) => string;
}

/** etcd refuses to start with a longer election timeout (server/embed/config.go, maxElectionMs). */
const longestElectionMs = 50_000;
const inMs = (value: string) => `${value} ms`;

const settings: Readonly<Record<SettingName, Setting>> = {
  'quota-backend-bytes': {
    parse: quotaBytes,
    defaultIn: () => String(2 * 1024 ** 3),
    show: (value) => (Number(value) < 0 ? 'no quota' : formatSize(Number(value))),
  },
  'heartbeat-interval': { parse: milliseconds(longestElectionMs / 5), defaultIn: () => '100', show: inMs },
  'election-timeout': { parse: milliseconds(longestElectionMs), defaultIn: () => '1000', show: inMs },
  'snapshot-count': {
    parse: (text, name) => {
      if (/^[1-9]\d{2,7}$/.test(text)) return text;
      throw badValue(name, text, 'a number of log entries, from 100 to 99999999');
    },
    defaultIn: (version) => (etcdVersionHasBehavior(version, 'snapshotsMoreOften') ? '10000' : '100000'),
  },
  'log-level': { parse: oneOf('debug', 'info', 'warn', 'error', 'panic', 'fatal'), defaultIn: () => 'info' },
  // With `new`, a member that has lost its data may start an empty cluster.
  'initial-cluster-state': { parse: oneOf('existing'), defaultIn: () => 'new' },
};

/**
 * Looks up a setting by name. Also accepts the flag (`--name`), the variable (`ETCD_NAME`), and `quota` for
 * `quota-backend-bytes`.
 * @throws {Failure} `unknown-setting`.
 */
export function resolveSettingName(typed: string): SettingName {
  const plain = typed
    .toLowerCase()
    .replace(/^etcd_|^--?/, '')
    .replaceAll('_', '-');
  const name = plain === 'quota' ? 'quota-backend-bytes' : settingNames.find((each) => each === plain);
  if (name !== undefined) return name;
  throw wrongUsageFailure({
    reason: 'unknown-setting',
    what: `${JSON.stringify(typed)} is not a setting that kubectl etcd config knows`,
    next: `use one of: ${settingNames.join(', ')}`,
  });
}

/** Parses `NAME=VALUE` words, or one name and its value. @throws {Failure} exit code 2. */
export function parseChanges(words: readonly string[]): SettingChanges {
  const isPair = words.length === 2 && !words.some((word) => word.includes('='));
  const changes: Partial<Record<SettingName, string | null>> = {};
  for (const word of isPair ? [words.join('=')] : words) {
    const [typed = '', ...rest] = word.split('=');
    const [name, text] = [resolveSettingName(typed), rest.join('=')];
    const value = text === 'default' ? null : settings[name].parse(text, name);
    if (name in changes && changes[name] !== value)
      throw wrongUsageFailure({ reason: 'bad-setting', what: `${name} is given twice`, next: 'give it one value' });
    changes[name] = value;
  }
  return changes;
}

/** The arguments of `kubectl etcd` that make these changes. */
export function configSetArguments(changes: SettingChanges): string[] {
  return ['config', 'set', ...Object.entries(changes).map(([name, value]) => `${name}=${value ?? 'default'}`)];
}

/** The value that etcd uses. @param written undefined or null if the configuration doesn't have the setting. */
export function valueInEffect(name: SettingName, written: string | null | undefined, version: string): string {
  const isDefault = written === undefined || written === null || written === '0';
  return isDefault ? settings[name].defaultIn(version) : written;
}

/** Formats a setting's effective value, as in `8.0 GiB`, `100 ms` or `info (default)`. */
export function formatSettingValue(name: SettingName, written: string | null | undefined, version: string): string {
  const value = valueInEffect(name, written, version);
  return `${settings[name].show?.(value) ?? value}${value === written ? '' : ' (default)'}`;
}

/** etcd's own flag takes bytes, so a plain number is valid. A small one must be a size whose unit was left out. */
function quotaBytes(text: string, name: SettingName): string {
  const bytes = parseSize(text);
  if (bytes === undefined) throw badValue(name, text, 'a whole number with a unit, such as 8GiB or 2560MiB');
  if (bytes >= 1024 ** 2 || !/^\d+$/.test(text)) return String(bytes);
  throw wrongUsageFailure({
    reason: 'bad-setting',
    what: `the quota ${text} has no unit, so it would mean ${formatCount(bytes, 'byte')}`,
    next: advise`add the unit, for example: $ kubectl etcd config set quota=${text}${bytes < 100 ? 'GiB' : 'MiB'}`,
  });
}

function milliseconds(mostMs: number): Setting['parse'] {
  return (text, name) => {
    const ms = Math.round((parseDuration(/^\d+$/.test(text) ? `${text}ms` : text) ?? 0) * 1000);
    // A smaller number was most likely meant as seconds.
    if (ms >= 10 && ms <= mostMs) return String(ms);
    throw badValue(name, text, `a time from 10ms to ${mostMs / 1000}s; a plain number means milliseconds`);
  };
}

function oneOf(...words: readonly string[]): Setting['parse'] {
  return (text, name) => {
    if (words.includes(text)) return text;
    throw badValue(name, text, words.join(', '));
  };
}

function badValue(name: SettingName, text: string, takes: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-setting',
    what: text === '' ? `${name} needs a value: ${name}=VALUE` : `${JSON.stringify(text)} is not a value for ${name}`,
    next: advise`it takes ${takes}; "default" removes the setting`,
  });
}
