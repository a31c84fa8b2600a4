import { expect, test } from '@jest/globals';
import { confirmNewNodes } from '../../../../plugin/commands/install/confirm-new-nodes.ts';
import type { NewNodes } from '../../../../plugin/deliver/enroll/enroll.ts';
import { openScreen } from '../../report/screen.ts';

const [unknown, reused] = [
  { unknown: ['cp4'], reused: [] },
  { unknown: [], reused: ['cp3'] },
];
const ssh = ['root@cp1', 'root@cp3'];

function confirmInScript(nodes: NewNodes, flags: Parameters<typeof confirmNewNodes>[0]): Promise<void> {
  const { terminal } = openScreen({ terminals: [] });
  return confirmNewNodes(flags, { terminal, signal: new AbortController().signal }, 'prod')(nodes);
}

test.each([
  ['a new node', unknown, {}, 'install --yes'],
  ["a machine with an enrolled node's name", reused, {}, 'install --yes'],
  ['such a machine in --ssh', reused, { ssh }, 'install --ssh root@cp1,root@cp3 --yes'],
])('a script enrolls %s only with --yes', async (_, nodes, flags, command) => {
  const refusal = { reason: 'not-confirmed', exit: 5, next: expect.stringContaining(command) };
  await expect(confirmInScript(nodes, flags)).rejects.toMatchObject(refusal);
  await expect(confirmInScript(nodes, { ...flags, yes: true, clusterName: 'prod' })).resolves.toBeUndefined();
});

test('naming a new machine in --ssh is consent enough', async () => {
  await expect(confirmInScript(unknown, { ssh })).resolves.toBeUndefined();
});
