import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { parseAllDocuments } from 'yaml';
import { setEtcdFlags } from '../../../agent/config-files/edit-manifest.ts';
import { readCommandLine } from '../../../agent/config-files/flags.ts';
import { findEtcdContainer, parseManifest } from '../../../agent/config-files/static-manifest.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { runs } from '../../support/local/tier.ts';
import { kubeadm131 } from './manifests.ts';
import { oddManifest, values, type OddManifest } from './odd-manifests.ts';

const change = fc
  .constantFrom(...Object.keys(values), 'force-new-cluster', 'snapshot-count')
  .chain((name) => fc.tuple(fc.constant(name), fc.constantFrom(undefined, 'true', '10000', ...(values[name] ?? []))));
const changes = fc.array(change, { maxLength: 5 }).map((entries) => new Map(entries));
const variableOf = (name: string) => `ETCD_${name.toUpperCase().replaceAll('-', '_')}`;

/** The options that a manifest was generated with. */
function optionsOf({ flags, variables }: OddManifest): Map<string, string> {
  const named = Object.entries(variables).map(([name, value]): [string, string] => [
    name.slice('ETCD_'.length).toLowerCase().replaceAll('_', '-'),
    value,
  ]);
  return new Map([...named, ...flags.map(({ name, value }): [string, string] => [name, value])]);
}

function read(text: string): ReadonlyMap<string, string> {
  const pod = parseManifest(Buffer.from(text), '/m/etcd.yaml');
  const container = pod === undefined ? undefined : findEtcdContainer(pod, 'cp1');
  if (container?.invocation.kind !== 'etcd') throw new Error(text);
  return readCommandLine({ words: container.invocation.words, environment: container.environment }).options;
}

/** All documents, without etcd's arguments and variable values. */
function context(text: string): unknown {
  return parseAllDocuments(text, { logLevel: 'silent' }).map((document, index) => {
    const value = document.toJS() as { spec: { containers: { name: string; env?: { value?: string }[] }[] } };
    const etcd = index === 0 ? value.spec.containers.find(({ name }) => name === 'etcd') : undefined;
    for (const variable of etcd?.env ?? []) delete variable.value;
    if (etcd !== undefined) Object.assign(etcd, { command: [], args: [] });
    return value;
  });
}

/** The lines that contain neither a changed flag nor its value. */
function untouched(text: string, names: readonly string[]): string[] {
  const lines = text.split('\n').filter((line) => !/^(?:# a line|\s*args:)/.test(line));
  const mentions = (line: string | undefined) =>
    names.some((name) => line?.includes(`-${name}`) === true || line?.includes(variableOf(name)) === true);
  return lines.filter((line, index) => !mentions(line) && !mentions(lines[index - 1]));
}

function isWithin(part: readonly string[], whole: readonly string[]): boolean {
  let at = 0;
  for (const line of whole) if (line.replace(/\r$/, '') === part[at]?.replace(/\r$/, '')) at += 1;
  return at === part.length;
}

describe('editing a manifest of any layout', () => {
  test('makes exactly the wanted changes, and is idempotent', () => {
    fc.assert(
      fc.property(oddManifest, changes, (manifest, drawn) => {
        // Removing a flag can't unset a variable.
        const wanted = new Map(
          [...drawn].filter(([name, value]) => value !== undefined || !(variableOf(name) in manifest.variables)),
        );
        const after = setEtcdFlags(manifest.text, wanted);
        const options = optionsOf(manifest);
        for (const [name, value] of wanted) {
          if (value === undefined) options.delete(name);
          else options.set(name, value);
        }
        expect(read(after)).toEqual(options);
        expect(context(after)).toEqual(context(manifest.text));
        expect(setEtcdFlags(after, wanted)).toBe(after);
        if (manifest.style === 'block' && !manifest.text.includes('>-')) {
          expect(isWithin(untouched(manifest.text, [...wanted.keys()]), after.split('\n'))).toBe(true);
        }
      }),
      { numRuns: runs(1000) },
    );
  });

  test('restores the original text when added flags are removed', () => {
    fc.assert(
      fc.property(oddManifest, changes, (manifest, drawn) => {
        const known = optionsOf(manifest);
        const added = new Map([...drawn].filter(([name, value]) => value !== undefined && !known.has(name)));
        const out = new Map([...added.keys()].map((name) => [name, undefined]));
        expect(setEtcdFlags(setEtcdFlags(manifest.text, added), out)).toBe(manifest.text);
      }),
      { numRuns: runs(500) },
    );
  });

  test('keeps comments, the byte order mark and line endings', () => {
    fc.assert(
      fc.property(oddManifest, changes, ({ text }, drawn) => {
        const wanted = new Map([...drawn].filter(([, value]) => value !== undefined));
        const after = setEtcdFlags(text, wanted);
        const comments = (given: string) => [...given.matchAll(/# .*$/gm)].map(([found]) => found.trimEnd()).join('\n');
        // A replaced value may itself contain a #.
        const odd = 'it\'s "odd": #1';
        expect(comments(after.replaceAll(odd, ''))).toBe(comments(text.replaceAll(odd, '')));
        expect(after.startsWith('\ufeff')).toBe(text.startsWith('\ufeff'));
        expect(after.endsWith('\n')).toBe(text.endsWith('\n'));
        if (text.includes('\r\n')) expect(after).not.toMatch(/[^\r]\n/);
        else expect(after).not.toContain('\r');
      }),
      { numRuns: runs(300) },
    );
  });
});

test('editing a randomly damaged manifest either succeeds or throws a Failure', () => {
  const at = fc.nat(kubeadm131.length);
  fc.assert(
    fc.property(at, at, fc.string({ maxLength: 10 }), changes, (one, other, insert, wanted) => {
      const text = kubeadm131.slice(0, one) + insert + kubeadm131.slice(other);
      for (const edit of [() => setEtcdFlags(text, wanted)]) {
        try {
          edit();
        } catch (error) {
          expect(error).toBeInstanceOf(Failure);
          expect(['manifest-unreadable', 'manifest-not-editable']).toContain((error as Failure).reason);
        }
      }
    }),
    { numRuns: runs(500) },
  );
});
