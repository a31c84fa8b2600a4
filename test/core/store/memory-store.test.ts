import { describe } from '@jest/globals';
import { MemoryStore } from '../../suites/memory-store.ts';
import { storeSuite } from '../../suites/store.ts';

describe('the in-memory store', () => {
  storeSuite({
    make: () => {
      const store = new MemoryStore();
      return Promise.resolve({ store, elsewhere: store });
    },
  });
});
