/** A cluster's life as data: how a seed chooses one, and its one-line text, which can be replayed. Pure. */
import { Chance } from '../../../simulation/chance.ts';
import { oneOf } from '../scenario.ts';

/** DESIGN.md says what each of them does. */
const kinds = ['die', 'return', 'reinstall', 'rebuild', 'move', 'fill', 'retire', 'restore', 'interrupt'] as const;
const machines = ['1', '2', '3'];
const backups = ['first', 'latest'];
/** How many phases an interrupted repair gets to finish. */
const moments = ['1', '2', '3', '4', '5'];

export interface LifeEvent {
  readonly kind: (typeof kinds)[number];
  /** The machines' numbers, the backup to restore, or the moment of the interruption. */
  readonly words: readonly string[];
}

/** The user repairs the cluster after each round, and not between the events of one. */
export type Life = readonly (readonly LifeEvent[])[];

/** Three to six events. Each leaves a way back, and the last one leaves no machine dead. */
export function lifeOf(seed: number): Life {
  const chance = new Chance(seed);
  const some = (among: readonly string[], most = among.length) => {
    const left = [...among];
    return Array.from({ length: 1 + chance.below(most) }, () =>
      left.splice(chance.below(left.length), 1).join(),
    ).sort();
  };
  const rounds: LifeEvent[][] = [];
  let [on, dead] = [machines, [] as readonly string[]];
  /** The machines that have had the data since the round began. */
  let intact = on;
  for (let left = 3 + chance.below(4); left > 0; left -= 1) {
    const last = rounds.at(-1)?.at(-1);
    const needsRepair = last !== undefined && /reinstall|rebuild|move|restore/.test(last.kind);
    const mayInterrupt = (needsRepair || (last?.kind === 'die' && on.length === 1)) && (left > 1 || dead.length === 0);
    if (mayInterrupt && chance.oneIn(4)) {
      rounds.at(-1)?.push({ kind: 'interrupt', words: [chance.one(moments)] });
      continue;
    }
    const isNewRound = last === undefined || intact.length === 0 || !chance.oneIn(3);
    if (isNewRound) rounds.push([]);
    if (isNewRound) intact = on;
    const back = left === 1 || dead.length === 0 ? dead : some(dead);
    const isFirst = (kind: string) => !rounds.flat().some((event) => event.kind === kind);
    const mayStrike = left > 1 || dead.length === 0;
    const lots: [LifeEvent['kind'], weight: number | false, words: readonly string[]][] = [
      ['return', back.length > 0 && 5, back],
      ['reinstall', back.length > 0 && 5, back],
      ['rebuild', isFirst('rebuild') && 1, []],
      ['die', left > 1 && intact.length > 1 && 6, some(intact, intact.length - 1)],
      ['reinstall', mayStrike && intact.length > 1 && 2, some(intact, intact.length - 1)],
      ['move', mayStrike && isFirst('move') && 2, some(intact, 1)],
      ['fill', mayStrike && isFirst('fill') && 2, some(intact, 1)],
      ['retire', isNewRound && on.length === 3 && 1, some(on, 1)],
      ['restore', mayStrike && isNewRound && 3, [chance.one(backups)]],
    ];
    const open = lots.flatMap(([kind, weight, words]) => Array.from({ length: weight || 0 }, () => ({ kind, words })));
    const { kind, words } = chance.one<LifeEvent>(open.length > 0 ? open : [{ kind: 'rebuild', words: [] }]);
    rounds.at(-1)?.push({ kind, words });
    const struck = kind === 'rebuild' ? [...on, ...dead] : words;
    const without = (all: readonly string[]) => all.filter((machine) => !struck.includes(machine));
    if (/die|reinstall|rebuild|retire/.test(kind)) [on, intact] = [without(on), without(intact)];
    if (/return|reinstall|rebuild/.test(kind)) [on, dead] = [[...on, ...struck].sort(), without(dead)];
    if (kind === 'die') dead = [...dead, ...struck].sort();
  }
  return rounds;
}

/** For example `die 1 3; restore first + interrupt 4; return 1 + reinstall 3`. */
export function formatLife(life: Life): string {
  return life.map((round) => round.map(({ kind, words }) => [kind, ...words].join(' ')).join(' + ')).join('; ');
}

/** The reverse of `formatLife`. @throws {Error} naming the word that is wrong. */
export function parseLife(text: string): Life {
  const eventOf = (part: string): LifeEvent => {
    const [first = '', ...words] = part.trim().split(/\s+/);
    const kind = oneOf(kinds, first);
    const known = { restore: backups, interrupt: moments }[kind as string] ?? machines;
    return { kind, words: (kind === 'rebuild' || words.length > 0 ? words : ['']).map((word) => oneOf(known, word)) };
  };
  return text.split(';').map((round) => round.split('+').map(eventOf));
}

export type Setup = 'processes' | 'kubeadm' | 'systemd';

/** `readdress` doesn't support external etcd, and the first kubeadm node can't retire, because it has the cluster's address. */
export function isPossible({ kind, words }: LifeEvent, setup: Setup): boolean {
  return setup === 'systemd' ? kind !== 'move' : setup !== 'kubeadm' || kind !== 'retire' || !words.includes('1');
}

/** The seeds that the release run plays on the lab. Together they have every kind of event. */
export const releaseSeeds = { kubeadm: [27, 41, 52, 66, 86, 98, 103, 135, 184], systemd: [70, 152, 260] } as const;
