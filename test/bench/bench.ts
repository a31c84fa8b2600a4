/** What every part of the benchmark is given, and how it runs its rounds. */
import { delimiter, dirname, join } from 'node:path';
import { formatCount } from '../../plugin/report/format-count.ts';
import { runTimed, type TimedRun } from './run-timed.ts';

export interface Bench {
  /** An empty directory, which is deleted afterwards. */
  readonly directory: string;
  /** The built `kubectl-etcd` that is measured. */
  readonly program: string;
  readonly kubectl: string;
  readonly databaseBytes: number;
  /** Use small sizes and short waits, to try the benchmark itself. */
  readonly isSmall: boolean;
  /** How often each comparison is repeated. */
  readonly rounds: number;
  readonly say: (line: string) => void;
  /** Checked between rounds and while filling, so that an operation is never cut short. */
  readonly signal: AbortSignal;
}

export const roundsText = ({ rounds }: Bench): string => formatCount(rounds, 'round');

/** Runs `kubectl etcd`. @throws {Error} with the command's output if the exit code is not in `exits` (default 0). */
export type Plugin = (argv: readonly string[], exits?: readonly number[]) => Promise<TimedRun>;

/** The built plugin behind kubectl, with the benchmark's directory as its home. */
export function pluginOf({ program, kubectl, directory }: Bench, more: NodeJS.ProcessEnv): Plugin {
  const PATH = [dirname(program), more['PATH'] ?? process.env['PATH']].join(delimiter);
  const env = { ...process.env, ...more, HOME: directory, XDG_CACHE_HOME: join(directory, 'cache'), PATH };
  return (argv, exits = [0]) => runTimed([kubectl, 'etcd', ...argv], { env, cwd: directory, exits });
}

type Works = Readonly<Record<string, (round: number) => Promise<unknown>>>;
type Results<Given extends Works> = { [Name in keyof Given]: Awaited<ReturnType<Given[Name]>>[] };

/** Alternates the works, so that a change in the machine's speed affects all of them equally. */
export async function inTurns<Given extends Works>(bench: Bench, works: Given): Promise<Results<Given>> {
  const results = new Map(Object.keys(works).map((name): [string, unknown[]] => [name, []]));
  for (let round = 1; round <= bench.rounds; round += 1) {
    for (const [name, work] of Object.entries(works)) {
      bench.signal.throwIfAborted();
      bench.say(`${name}, round ${round}`);
      results.get(name)?.push(await work(round));
    }
  }
  return Object.fromEntries(results) as Results<Given>;
}
