/** Keeps second implementations out of the source, where the first one has a safeguard that is easy to forget. */
import { expect, test } from '@jest/globals';
import { files, read } from './import-graph.ts';

test("every restart of the kubelet first resets systemd's start limit", () => {
  const restarts = files.flatMap((file) =>
    [...read(file).matchAll(/systemctl\W+(?:try-)?(?:re)?start\b[\w ',-]*\bkubelet/g)].map(({ index, input }) => ({
      file,
      statement: input.slice(input.lastIndexOf(';\n', index), index),
    })),
  );
  expect(restarts.length).toBeGreaterThan(3);
  expect(restarts.filter(({ statement }) => !/withStartLimitReset\(|reset-failed/.test(statement))).toEqual([]);
});
