import { expect, test } from '@jest/globals';
import { inRestoreBatches } from '../../../plugin/objects/put-back-selection.ts';

test.each([
  [{ namespaces: 1, secrets: 10, configmaps: 3 }, [1, 8, 2, 3]],
  [{ secrets: 3 }, [1, 2]],
  [{ namespaces: 1, persistentvolumeclaims: 2, services: 2, jobs: 2 }, [1, 1, 1, 1, 1, 1, 1]],
])('puts back %j in order, in batches of %j', (counts, sizes) => {
  const objects = Object.entries(counts).flatMap(([resource, length]) =>
    Array.from({ length }, (_, at) => ({
      resource,
      object: { apiVersion: '', kind: '', metadata: { name: `o${at}` } },
    })),
  );
  const batches = inRestoreBatches(objects);
  expect(batches.map(({ length }) => length)).toEqual(sizes);
  expect(batches.flat()).toEqual(objects);
});
