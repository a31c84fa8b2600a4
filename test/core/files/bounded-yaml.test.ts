import { expect, test } from '@jest/globals';
import { parseBoundedYaml, parseRememberedYaml } from '../../../core/files/bounded-yaml.ts';

const manifest = (index: number) => `kind: Pod\nmetadata: { name: pod-${index} }\n`;

test('the YAML cache reuses the result for unchanged text, and parses changed text again', () => {
  const first = parseRememberedYaml(manifest(1));
  expect(first).toEqual(parseBoundedYaml(manifest(1)));
  expect(parseRememberedYaml(manifest(1))).toBe(first);
  expect(parseRememberedYaml(manifest(2))).toEqual(parseBoundedYaml(manifest(2)));
});

test('the YAML cache evicts the least recently used entry', () => {
  const [often, once] = [parseRememberedYaml(manifest(1)), parseRememberedYaml(manifest(2))];
  for (let index = 3; index < 20; index += 1) {
    parseRememberedYaml(manifest(index));
    parseRememberedYaml(manifest(1));
  }
  expect(parseRememberedYaml(manifest(1))).toBe(often);
  expect(parseRememberedYaml(manifest(2))).not.toBe(once);
});

test("the YAML cache doesn't store a parse failure", () => {
  for (let time = 0; time < 2; time += 1) expect(() => parseRememberedYaml('a: [')).toThrow();
});
