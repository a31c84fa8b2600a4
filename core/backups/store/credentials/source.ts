import type { StoreCredentials, StoreOptions } from '../definition.ts';
import type { SettingValues } from '../settings/setting.ts';

/** Where a store's credentials come from, with the contents. */
export type CredentialSource =
  | { readonly kind: 'file'; readonly path: string; readonly text: string }
  | { readonly kind: 'secret'; readonly name: string; readonly data: SettingValues }
  | { readonly kind: 'environment' };

export interface CredentialInputs {
  readonly source: CredentialSource;
  /** The options that were set by flags. They override any options in the credentials source. */
  readonly flagOptions: StoreOptions;
  readonly environment: SettingValues;
}

export interface ParsedCredentials {
  readonly credentials: StoreCredentials;
  /** The source's server options, except those overridden by flags. */
  readonly options: StoreOptions;
  /** Notes on which settings were used or ignored. They never contain a secret. */
  readonly notes: readonly string[];
  /** Reasons why backups with these credentials may fail, now or later. */
  readonly doubts?: readonly string[];
}

export function describeCredentialSource(source: CredentialSource): string {
  if (source.kind === 'environment') return 'the environment';
  return source.kind === 'file' ? source.path : `the Secret ${source.name}`;
}

/** One line for each option that was taken from the source. */
export function importedOptionNotes(options: StoreOptions, source: CredentialSource): string[] {
  return Object.entries(options).map(([name, value]) => {
    const label = name.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
    return `From ${describeCredentialSource(source)}: ${name === 'caBundle' ? "the server's CA" : `${label} ${String(value)}`}`;
  });
}
