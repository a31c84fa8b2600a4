/** The advice for members that answer, but serve no consistent reads. */
import { expect, test } from '@jest/globals';
import { found, inspected, member } from './inspections.ts';

const names = ['cp1', 'cp2', 'cp3'];

test.each<[string, number[], string[]]>([
  ['rejoins a stuck member if a quorum works without it', [2], ['cp3']],
  ['rejoins nobody if most members are stuck', [1, 2], []],
])('%s', (_, stuck, rejoined) => {
  const nodes = names.map((_name, at) => ({
    member: member(at, names, stuck.includes(at) ? { readMs: undefined } : {}),
  }));
  const { commands } = found(inspected(nodes), 'reads-unconfirmed');
  expect(commands.flatMap((line) => /member rejoin (\S+)/.exec(line)?.[1] ?? [])).toEqual(rejoined);
});
