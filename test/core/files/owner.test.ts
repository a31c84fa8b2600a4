import { afterEach, expect, jest, test } from '@jest/globals';
import { isRootsForOurGroup } from '../../../core/files/owner.ts';

afterEach(() => void jest.restoreAllMocks());

test.each<[what: string, file: { uid: number; mode: number }, me: number, isSo: boolean]>([
  ["a Secret in a pod, through the pod's group", { uid: 0, mode: 0o100440 }, 65532, true],
  ['rejects a world-readable file', { uid: 0, mode: 0o100444 }, 65532, false],
  ['rejects a group-writable file', { uid: 0, mode: 0o100460 }, 65532, false],
  ["a colleague's", { uid: 1000, mode: 0o100440 }, 65532, false],
  ["root's own", { uid: 0, mode: 0o100440 }, 0, false],
])('checks the owner and mode of a secret file: %s', (_, file, me, isSo) => {
  jest.spyOn(process, 'getuid').mockReturnValue(me);
  expect(isRootsForOurGroup(file)).toBe(isSo);
});
