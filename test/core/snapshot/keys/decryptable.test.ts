import { describe, expect, test } from '@jest/globals';
import { unreadableBy } from '../../../../core/snapshot/keys/decryptable.ts';
import type { EncryptionConfiguration, EncryptionProvider } from '../../../../core/snapshot/keys/decryptable.ts';
import type { StoredEncryption } from '../../../../core/snapshot/keys/stored-encryption.ts';

/** Builds a provider from shorthand such as `aescbc:a,b`, `kms/v2:vault` or `identity`. */
function provider(text: string): EncryptionProvider {
  const [, name = '', version, keys] = /^(\w+)(?:\/(v\d))?(?::(.*))?$/.exec(text) ?? [];
  return {
    provider: name as EncryptionProvider['provider'],
    ...(version === undefined ? {} : { version: version as 'v1' | 'v2' }),
    keyNames: keys?.split(',') ?? [],
  };
}

/** Parses rules such as `secrets *.apps = aescbc:a identity`. */
function configuration(...rules: readonly string[]): EncryptionConfiguration {
  return {
    file: '/e.yaml',
    resources: rules.map((rule) => {
      const [resources = '', providers = ''] = rule.split(' = ');
      return { resources: resources.split(' '), providers: providers.split(' ').map(provider) };
    }),
  };
}

/** Describes how a resource is stored, from shorthand such as `secrets aescbc/v1:a` or `pods identity`. */
function stored(text: string): StoredEncryption {
  const [resource = '', how = ''] = text.split(' ');
  const { provider: name, version, keyNames } = provider(how);
  return { resource, provider: name, version, keyName: keyNames[0], keys: 3 };
}

describe('which values an API server can decrypt', () => {
  test.each<[string, readonly string[], string, boolean]>([
    ['matches a key by its name', ['secrets = aescbc:a'], 'secrets aescbc/v1:a', true],
    ['matches any key of a provider', ['secrets = aescbc:b,a'], 'secrets aescbc/v1:a', true],
    ['matches any provider of a rule', ['secrets = identity secretbox:a aescbc:a'], 'secrets aescbc/v1:a', true],
    ['a key with another name', ['secrets = aescbc:b'], 'secrets aescbc/v1:a', false],
    ['the same key name under another provider', ['secrets = aesgcm:a secretbox:a'], 'secrets aescbc/v1:a', false],
    ['a later version of the provider', ['secrets = aescbc:a'], 'secrets aescbc/v2:a', false],
    ['ignores the rule of another resource', ['configmaps = aescbc:a'], 'secrets aescbc/v1:a', false],
    ['plain values if no rule matches', ['secrets = aescbc:a'], 'configmaps identity', true],
    ['plain values by identity', ['secrets = aescbc:a identity'], 'secrets identity', true],
    ['no plain values without identity', ['secrets = aescbc:a'], 'secrets identity', false],
    ['kms by the name of its plugin', ['secrets = kms/v2:vault'], 'secrets kms/v2:vault', true],
    ['kms v1 does not read v2', ['secrets = kms/v1:vault'], 'secrets kms/v2:vault', false],
    ['a key with a colon in its name', ['secrets = aescbc:a:b'], 'secrets aescbc/v1:a', true],
    ['matches by provider if the key name is unknown', ['secrets = aescbc:ä'], 'secrets aescbc/v1', true],
    ['built-in groups', ['deployments.apps = aescbc:a'], 'deployments aescbc/v1:a', true],
    ['a rule without its group', ['deployments = aescbc:a'], 'deployments aescbc/v1:a', false],
    ['custom resources', ['widgets.example.com = aescbc:a'], 'widgets.example.com aescbc/v1:a', true],
    ['a group', ['*.apps = aescbc:a'], 'deployments aescbc/v1:a', true],
    ['a custom group', ['*.example.com = aescbc:a'], 'widgets.example.com aescbc/v1:a', true],
    ['the core group', ['*. = aescbc:a'], 'secrets aescbc/v1:a', true],
    ['a resource outside the core group', ['*. = aescbc:a'], 'deployments aescbc/v1:a', false],
    ['the global wildcard', ['*.* = aescbc:a'], 'widgets.example.com aescbc/v1:a', true],
    ['prefers a resource to its group', ['secrets = aescbc:a', '*. = aescbc:b'], 'secrets aescbc/v1:b', false],
    [
      'prefers a group to the global wildcard',
      ['*.apps = aescbc:a', '*.* = aescbc:b'],
      'deployments aescbc/v1:b',
      false,
    ],
    ['combines two rules for one resource', ['secrets = aescbc:a', 'secrets = aescbc:b'], 'secrets aescbc/v1:b', true],
    ['matches a resource of an unknown group by name', ['things.new.k8s.io = aescbc:a'], 'things aescbc/v1:a', true],
    [
      'an unknown resource, by any group wildcard',
      ['*.new.k8s.io = aescbc:a', '*.* = aescbc:b'],
      'things aescbc/v1:a',
      true,
    ],
    [
      'an unknown resource, by the global wildcard',
      ['*.new.k8s.io = aescbc:a', '*.* = aescbc:b'],
      'things aescbc/v1:b',
      true,
    ],
    ['an unknown resource that no rule matches', ['secrets = aescbc:a'], 'things aescbc/v1:a', false],
    ['the allocations of the core group', ['*. = aescbc:a'], 'ranges aescbc/v1:a', true],
  ])('%s: checks whether the rules %j can read "%s"', (_, rules, text, readable) => {
    const found = stored(text);
    expect(unreadableBy([found], configuration(...rules))).toEqual(readable ? [] : [found]);
  });

  test('reads only unencrypted values without a configuration', () => {
    const all = ['secrets identity', 'secrets aescbc/v1:a', 'widgets.example.com kms/v2:vault'].map(stored);
    expect(unreadableBy(all, undefined)).toEqual(all.slice(1));
  });

  test('lists the unreadable entries with their key counts', () => {
    const all = ['configmaps identity', 'secrets aescbc/v1:a', 'secrets aescbc/v1:old', 'secrets identity'].map(stored);
    expect(unreadableBy(all, configuration('secrets = aescbc:a'))).toEqual([
      { resource: 'secrets', provider: 'aescbc', version: 'v1', keyName: 'old', keys: 3 },
      { resource: 'secrets', provider: 'identity', version: undefined, keyName: undefined, keys: 3 },
    ]);
  });
});
