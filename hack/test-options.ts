import { parseArgs } from 'node:util';
import { messageOf } from '../core/errors/failure.ts';

export const usage = `usage: hack/test.sh [ROOM | --integration | --lab | --release | --all [--part N/M | FILE...] | --timed] [--again] [--coverage]
  (nothing)      types, format, the unit tests, and one story on real etcds; needs no root
  ROOM           only the tests of one room, such as status or plugin/commands/status
  --integration  adds lint, the simulations, the tests that start processes, and the compatibility check; needs root on Debian 12
  --lab          adds those and the most important stories on a real Kubernetes cluster, and a sample of the slow files
  --release      one story for each claim of the README, and every integration file that --lab doesn't run in full;
                 continues where an earlier run of the same code stopped
  --all          runs every case, with long fuzzing and simulation, and five stories on Kubernetes 1.20; takes hours,
                 and continues where it stopped, even on a later commit
  --all FILE...  plays only these test files, and adds the results to that record
  --part N/M     runs one of M parts of --all: the first has everything that needs no lab, and the others share the lab's files
  --timed        a benchmark for an idle machine: runs the files that have time limits one by one, and enforces the limits
  --again        runs a file of the lab that fails once more, and counts the cases that needed it
  --coverage     reports which share of each room's lines the tests ran
`;

export interface Part {
  readonly number: number;
  readonly total: number;
}

export interface Options {
  readonly tier: 'first' | 'integration' | 'lab' | 'release' | 'all' | 'timed';
  readonly room: string | undefined;
  readonly files: readonly string[];
  readonly part: Part | undefined;
  readonly again: boolean;
  readonly coverage: boolean;
}

const flag = { type: 'boolean', default: false } as const;

export function readOptions(args: string[]): Options | 'help' | { readonly problem: string } {
  try {
    const { values, positionals } = parseArgs({
      args,
      allowPositionals: true,
      options: {
        part: { type: 'string' },
        integration: flag,
        lab: flag,
        release: flag,
        all: flag,
        timed: flag,
        again: flag,
        coverage: flag,
        help: flag,
      },
    });
    if (values.help) return 'help';
    const tier = (['timed', 'all', 'release', 'lab', 'integration'] as const).find((name) => values[name]) ?? 'first';
    const files = tier === 'all' && values.part === undefined ? positionals.splice(0) : [];
    if (positionals.length > (tier === 'first' ? 1 : 0)) return { problem: 'give either one room or a tier' };
    const part = values.part === undefined ? undefined : readPart(values.part);
    if (part !== undefined && tier !== 'all') return { problem: '--part needs --all' };
    return { tier, room: positionals[0], files, part, again: values.again, coverage: values.coverage };
  } catch (error) {
    return { problem: messageOf(error) };
  }
}

function readPart(text: string): Part {
  const [number = 0, total = 0] = /^(\d+)\/(\d+)$/.exec(text)?.slice(1).map(Number) ?? [];
  if (number < 1 || number > total || total < 2) {
    throw new Error(`--part ${text} is not one of at least two parts, such as 2/8`);
  }
  return { number, total };
}

/** A part's share of the lab's files. The first part has none. */
export function shareOf(files: readonly string[], part: Part | undefined): readonly string[] {
  return part === undefined ? files : files.filter((_, index) => index % (part.total - 1) === part.number - 2);
}
