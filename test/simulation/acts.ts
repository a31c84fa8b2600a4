/** What happens to a cluster: to its machines, and by people. A story is a list of these; each is a line that a person reads. */
import { exitCode } from '../../core/failure.ts';
import { Chance } from './chance.ts';
import { commandOf } from './commands.ts';
import { fate } from './fate.ts';
import { openOperation, operationsOn } from './kept-operations.ts';
import { Harm } from './ledger.ts';
import { type } from './people.ts';
import type { Running } from './people.ts';
import type { World, WorldOptions } from './world.ts';

export interface Act {
  /** After the one before it began. */
  readonly afterMs: number;
  /** `cp1 loses power`, or what is typed. */
  readonly text: string;
  /** The plugin is killed after so many calls to anything outside of it. */
  readonly killedAfter?: number;
  /** The same as soon as this stands in a journal. */
  readonly killedWhen?: string;
  /** For how long its question is open. */
  readonly thinksMs?: number;
}

/** @returns the command that runs from here on, where it is one. */
export function perform(world: World, { text, killedAfter, killedWhen, thinksMs }: Act): Running | undefined {
  const count = (world.acts += 1);
  const [node = '', ...rest] = text.split(' ');
  const happening = fate[rest.join(' ')];
  if (happening !== undefined && world.machines.has(node)) {
    world.tell(text);
    world.struckAtMs = world.clock.nowMs;
    happening(world, node);
    return undefined;
  }
  const line = filledIn(world, text);
  const command = commandOf(line);
  if (command === undefined) throw new Error(`nobody knows what this is: ${text}`);
  world.tell(`$ kubectl etcd ${line}${killedAfter === undefined ? '' : ` (killed after ${killedAfter} calls)`}`);
  const begunMs = world.clock.nowMs;
  const running = type(world, line, command);
  running.program.thinksMs = thinksMs;
  if (killedAfter !== undefined) running.program.killAfter(killedAfter);
  if (killedWhen !== undefined) void killWhen(world, running, killedWhen);
  void running.ended.then(({ exit, failure }) => {
    const end = exit === undefined ? (failure?.message.split('\n')[0] ?? 'killed') : `exit ${exit}`;
    world.tell(`  ${line}: ${end}`);
    if (exit === 0) world.judge(() => judgeSuccess(world, line));
    // Whoever goes on with an operation goes on with what has become of it.
    const isAlone =
      !line.startsWith('operation') &&
      world.acts === count &&
      world.commands.size === 0 &&
      begunMs - world.struckAtMs > quietMs;
    if (failure?.exit === exitCode.resumable && isAlone)
      world.judge(() => {
        throw new Harm('stopped-in-vain', failure.message);
      });
  });
  return running;
}

const quietMs = 60_000;

/** Who says that a cluster is back has to have written something. */
function judgeSuccess(world: World, line: string): void {
  if (!/^(?:recover|restore)/.test(line) || world.clock.nowMs - world.struckAtMs < quietMs) return;
  const takesWrites = [...world.machines.keys()].some((node) => world.write(node) !== undefined);
  if (!takesWrites) throw new Harm('no-writes', `${line} has ended well, and nothing can be written`);
}

async function killWhen(world: World, { program }: Running, words: string): Promise<void> {
  const journals = () =>
    [...world.machines.keys()].flatMap((node) => operationsOn(world, node)).map(({ journal }) => journal);
  while (program.isAlive && !journals().some((journal) => journal.includes(words))) await world.sleep(1);
  program.kill();
}

/** What is known when it is typed: which operation is open, who is really off. */
function filledIn(world: World, text: string): string {
  const off = [...world.machines.values()].filter(({ isOn }) => !isOn).map(({ name }) => name);
  const withDead = off.length === 0 ? text.replace(/ --dead OFF/, '') : text.replace('OFF', off.join());
  return withDead.replace('OPEN', openOperation(world) ?? 'r-none2');
}

const nodeCounts = [1, 2, 3, 3, 3, 3, 3, 4, 5] as const;

export interface Story extends WorldOptions {
  readonly acts: readonly Act[];
}

/** What can happen to a node, and what makes up for it. */
const ills = [
  { ill: 'loses power', cure: 'has power again' },
  { ill: 'is cut off', cure: 'is connected again' },
  { ill: 'loses its agent', cure: 'has its agent again' },
] as const;

/**
 * Some acts at random, but none that would come to nothing: damage first, as nobody types such commands on a good day; then commands, some of them cut short,
 * and what happens while they run or wait for an answer.
 */
export function storyOf(seed: number): Story {
  const chance = new Chance(seed);
  const nodes = chance.one(nodeCounts);
  const names = Array.from({ length: nodes }, (_, at) => `cp${at + 1}`);
  const ailing = new Map<string, string>();
  const happens = (): string => {
    const [node, cure] = [...ailing][chance.below(ailing.size + 1)] ?? [];
    if (node !== undefined && cure !== undefined) {
      ailing.delete(node);
      return `${node} ${cure}`;
    }
    const one = chance.one(names);
    if (chance.oneIn(3)) return `${one} loses its data`;
    if (chance.oneIn(10)) return `${one} has the first manifest of its etcd again`;
    if (chance.oneIn(8) || ailing.has(one)) return `${one} loses its etcd for a moment`;
    const { ill, cure: undone } = chance.one([ills[0], ills[0], ...ills]);
    ailing.set(one, undone);
    return `${one} ${ill}`;
  };
  const acts: Act[] = [];
  for (let left = chance.below(3); left > 0; left -= 1) acts.push({ afterMs: pause(chance), text: happens() });
  for (let left = 1 + chance.below(4); left > 0; left -= 1) {
    const killed = chance.oneIn(3) ? { killedAfter: 10 + chance.below(chance.one([40, 150])) } : {};
    // A minute later, or in the afternoon.
    const restMs = chance.oneIn(8) ? 3_600_000 : 60_000;
    acts.push({ afterMs: restMs * (0.5 + chance.next()), text: commandAt(chance, names), ...killed });
    // While it runs, or its question stands there.
    for (let more = chance.below(3); more > 0; more -= 1)
      acts.push({ afterMs: pause(chance), text: chance.oneIn(4) ? commandAt(chance, names) : happens() });
  }
  return { seed, nodes, namesItselfAlone: chance.oneIn(2), acts };
}

function pause(chance: Chance): number {
  return chance.one([200, 2_000, 10_000]) * (0.5 + chance.next());
}

function commandAt(chance: Chance, names: readonly string[]): string {
  const node = () => chance.one(names);
  return chance.one([
    'recover',
    'recover --dead OFF',
    'recover --dead OFF',
    `recover --node ${node()}`,
    'recover --method restore --dead OFF',
    'restore a.db',
    'restore a.db --dead OFF',
    'restore a.db --dead OFF',
    `restore a.db --nodes ${node()} --dead OFF`,
    `member rejoin ${node()} --wiped ${node()}`,
    `member rejoin ${node()}`,
    `member rejoin ${node()}`,
    `member rejoin ${node()}`,
    `member rejoin ${node()}`,
    `member add ${node()}`,
    `member remove ${node()}`,
    `member remove ${node()}`,
    `member replace ${node()}`,
    'operation resume OPEN',
    'operation resume OPEN',
    'operation resume OPEN',
    'operation resume OPEN --dead OFF',
    'operation rollback OPEN',
    'operation rollback OPEN',
    'operation rollback OPEN --force',
    'operation abandon OPEN',
    'kept delete',
  ]);
}
