import * as v from 'valibot';
import { parseBoundedYaml } from '../../files/bounded-yaml.ts';
import type { EncryptionConfiguration, EncryptionProvider } from './decryptable.ts';

// The keys' secrets are no part of this: what is not named here is dropped.
const keys = v.nullish(v.object({ keys: v.array(v.object({ name: v.string() })) }));
const provider = v.object({
  aescbc: keys,
  aesgcm: keys,
  secretbox: keys,
  kms: v.nullish(v.object({ name: v.string(), apiVersion: v.nullish(v.picklist(['v1', 'v2'])) })),
  identity: v.nullish(v.object({})),
});
const configuration = v.object({
  resources: v.array(v.object({ resources: v.array(v.string()), providers: v.array(provider) })),
});

/** The names of its keys, but no secrets. @throws {Error} what is wrong with it, without quoting any of it. */
export function parseEncryptionConfiguration(text: string): EncryptionConfiguration['resources'] {
  let value: unknown;
  try {
    value = parseBoundedYaml(text);
  } catch {
    // The parser's own words may quote the line, and with it a secret.
    throw new Error('it is not YAML');
  }
  const result = v.safeParse(configuration, value, { abortEarly: true });
  if (!result.success) {
    // What was found there instead stays unsaid, too.
    throw new Error(`${v.getDotPath(result.issues[0]) ?? 'the whole'} is invalid`);
  }
  return result.output.resources.map(({ resources, providers }, index) => ({
    resources,
    providers: providers.map((each, position) => {
      const found = providersOf(each);
      const [only] = found;
      if (only !== undefined && found.length === 1) return only;
      throw new Error(`resources.${index}.providers.${position} is not exactly one known provider`);
    }),
  }));
}

function providersOf(given: v.InferOutput<typeof provider>): readonly EncryptionProvider[] {
  const found: EncryptionProvider[] = [];
  for (const name of ['aescbc', 'aesgcm', 'secretbox'] as const) {
    const settings = given[name];
    if (settings) found.push({ provider: name, keyNames: settings.keys.map((key) => key.name) });
  }
  if (given.kms) found.push({ provider: 'kms', version: given.kms.apiVersion ?? 'v1', keyNames: [given.kms.name] });
  if (given.identity) found.push({ provider: 'identity', keyNames: [] });
  return found;
}
