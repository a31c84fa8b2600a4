/** Types the repairs that would do harm, on real clusters that were mishandled before. */
import { expect } from '@jest/globals';
import { readFileSync, statSync } from 'node:fs';
import { injuries } from '../faults/disasters/generator/injuries.ts';
import { parse } from '../faults/disasters/generator/scenario.ts';
import { openWorld, type World } from '../faults/disasters/generator/world.ts';
import { testRows } from '../support/local/tier.ts';

async function injured(text: string, stack: AsyncDisposableStack): Promise<World> {
  const scenario = parse(text);
  const world = await openWorld(scenario, stack);
  await world.supervisor.paused(async () => {
    for (const { injury, nodes } of scenario.rounds.flat()) await injuries[injury](world, nodes);
  });
  await world.expect(({ clusters }) => clusters.some((nodes) => nodes.length > 1));
  await world.scene.cluster.installAgents();
  return world;
}

testRows<[string, string[], RegExp]>({
  usual: [
    ['start-anew n2 n3 + stop n1', ['member rejoin n1', 'member remove n1'], /would lose the writes that only n1 has/],
  ],
  others: [
    ['force-and-undo n1', ['member start n1'], /lists n2, n3 as removed/],
    ['reset-disk n2 n3 + stop n1', ['member start n1'], /they would overwrite them/],
    ['move-peer-port n1', ['readdress', 'member rejoin n1'], /where etcd does not listen/],
  ],
})(
  'after %s, refuses %j',
  async (injury, commands, reason) => {
    await using stack = new AsyncDisposableStack();
    const { scene } = await injured(`3 late-agents founded-together: ${injury}`, stack);
    const traces = () =>
      scene.nodes.map((node) => [
        readFileSync(scene.path(node, 'etcd.json'), 'utf8'),
        statSync(scene.database(node), { throwIfNoEntry: false })?.ino,
      ]);
    const before = traces();
    for (const command of commands) {
      const { code, stderr } = await scene.plugin(...command.split(' '), '--yes', '--cluster-name', 'local');
      expect({ code, stderr }).toEqual({ code: 5, stderr: expect.stringMatching(reason) });
      expect(traces()).toEqual(before);
    }
  },
  240_000,
);
