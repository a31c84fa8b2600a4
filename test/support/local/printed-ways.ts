/** Reads the commands that an unfinished operation prints last, so that a test can run them as they are. */
import { expect } from '@jest/globals';

type Way = 'resume' | 'rollback' | 'abandon' | 'resume without' | 'rollback without' | 'abandon without';

/** The printed commands by way, as the words after `kubectl etcd`. `without` is for nodes that are gone for good. */
export function printedWays(output: string): Map<Way, string[]> {
  const lastLines = output.slice(Math.max(0, output.lastIndexOf('error:')));
  return new Map(
    [...lastLines.matchAll(/^(.*)kubectl etcd (operation (resume|rollback|abandon) .*)$/gm)].map(
      ([, lead = '', words = '', way = '']) => [
        `${way}${lead.includes('gone for good') ? ' without' : ''}` as Way,
        words.split(' '),
      ],
    ),
  );
}

/** The words of one printed command. Fails the test if there is no such command. */
export function printedWay(output: string, way: Way): string[] {
  const ways = printedWays(output);
  expect({ output, ways: [...ways.keys()] }).toEqual({ output, ways: expect.arrayContaining([way]) as unknown });
  return ways.get(way) ?? [];
}
