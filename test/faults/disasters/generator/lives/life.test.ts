import { expect, test } from '@jest/globals';
import { formatLife, isPossible, lifeOf, parseLife, releaseSeeds } from './life.ts';

const lives = Array.from({ length: 500 }, (_, seed) => lifeOf(seed));

test('a life has three to six events, and its text replays it', () => {
  expect([...new Set(lives.map((life) => life.flat().length))].sort((a, b) => a - b)).toEqual([3, 4, 5, 6]);
  expect(lives.map(formatLife).map(parseLife)).toEqual(lives);
});

test('only dead machines return, one machine is always on, and none stays dead', () => {
  const isWrong = (life: (typeof lives)[number]) => {
    const [dead, retired] = [new Set<string>(), new Set<string>()];
    for (const { kind, words } of life.flat()) {
      if (kind === 'rebuild') dead.clear();
      for (const machine of kind === 'interrupt' ? [] : words) {
        if (retired.has(machine) || (kind !== 'reinstall' && dead.has(machine) !== (kind === 'return'))) return true;
        if (kind === 'die' || kind === 'retire') (kind === 'die' ? dead : retired).add(machine);
        else dead.delete(machine);
      }
      if (dead.size + retired.size === 3) return true;
    }
    return dead.size > 0;
  };
  expect(lives.filter(isWrong).map(formatLife)).toEqual([]);
});

test("the release's lives on kubeadm have every kind of event", () => {
  const played = releaseSeeds.kubeadm.map((seed) =>
    formatLife(lifeOf(seed).map((round) => round.filter((event) => isPossible(event, 'kubeadm')))),
  );
  const kinds = [
    ...['die', 'return', 'reinstall'].flatMap((kind) => [String.raw`${kind} \d(?! \d)`, String.raw`${kind} \d \d`]),
    ...String.raw`restore latest|; restore first|rebuild|move|retire|interrupt|fill|\+ die`.split('|'),
  ];
  expect(kinds.filter((kind) => !played.some((text) => new RegExp(kind).test(text)))).toEqual([]);
});

test.each([
  ['explode 1', 'explode'],
  ['die 4', '4'],
  ['die', ''],
  ['restore 1', '1'],
])('rejects %s', (text, word) => {
  expect(() => parseLife(text)).toThrow(`"${word}" is not one of`);
});
