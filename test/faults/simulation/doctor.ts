/** Repairs the cluster at the end of a story using only `doctor --fix`, and checks its advice. */
import type * as certificates from '../../../agent/api-server/control-plane-certificates.ts';
import type * as addresses from '../../../agent/inspect/addresses.ts';
import type * as data from '../../../agent/inspect/inspect-data.ts';
import { exitCode, Failure, refusalFailure, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { Repairer } from '../../../plugin/diagnosis/fix/repairer.ts';
import { commandOf } from './commands.ts';
import { bringBack } from './fate.ts';
import { Harm } from './ledger.ts';
import { type } from './people.ts';
import { current } from './programs.ts';
import { clusterName } from './stage.ts';
import { standIn } from './stand-in.ts';
import { findWayOut, isWell } from './way-out.ts';
import type { World } from './world.ts';

// The simulated machines keep their addresses, and have no certificates.
standIn<typeof addresses>('../../../agent/inspect/addresses.ts', {
  checkAddresses: () => Promise.resolve({ own: [], missing: [], unusableListeners: [] }),
  findStaleAdvertisedAddresses: () => Promise.resolve(undefined),
});
standIn<typeof certificates>('../../../agent/api-server/control-plane-certificates.ts', {
  controlPlaneCertificates: () => Promise.resolve([]),
});
const reading = await import('../../../agent/config-files/read-certificates.ts');
standIn<typeof reading>('../../../agent/config-files/read-certificates.ts', {
  ...reading,
  certificateLocations: () => Promise.resolve([]),
});
// They have no real files either, so the plugin works from their raft positions, as it does for a role that may not read them.
standIn<typeof data>('../../../agent/inspect/inspect-data.ts', {
  inspectMemberData: () => Promise.reject(refusalFailure({ reason: 'role-forbids', what: 'not simulated' })),
});
const { inspectionRoutes } = await import('../../../agent/inspect/routes.ts');
const repairing = await import('../../../plugin/diagnosis/fix/repairer.ts');
const watchers = new WeakMap<object, (real: Repairer) => Repairer>();
standIn<typeof repairing>('../../../plugin/diagnosis/fix/repairer.ts', {
  ...repairing,
  // With --ssh, the repairs use doctor's own connection, which is the simulated one.
  createRepairer: (input: Parameters<typeof repairing.createRepairer>[0]) =>
    watchers.get(input.flags)?.(repairing.createRepairer({ ...input, flags: { ...input.flags, ssh: ['simulated'] } })),
});
const { repairArguments } = await import('../../../plugin/repairs/repair.ts');
const { runDoctor } = await import('../../../plugin/commands/doctor/run-doctor.ts');

/** The first two words of every remedy that has succeeded. Used to check that the stories exercise the remedies. */
export const remediesSeen = new Set<string>();

const settledAfterMs = 40_000;
/**
 * The limit on runs of doctor. The first run repairs, the second may apply preventive remedies, and the third must find
 * nothing to do.
 */
const maxRuns = 3;

/**
 * Runs `doctor --fix` until the cluster is healthy, while the ledger checks that no write is lost without consent.
 * @throws {Harm}
 */
export async function askDoctor(world: World): Promise<void> {
  await world.sleep(settledAfterMs);
  await fix(world, false);
  world.tell('all machines are back');
  for (const node of world.machines.keys()) bringBack(world, node);
  for (let runs = 1; ; runs += 1) {
    await world.sleep(settledAfterMs);
    const { cured, exit, said } = await fix(world, true);
    if (cured.length > 0 && runs === maxRuns) throw new Harm('advice-in-circle', cured.join('; '));
    if (cured.length > 0) continue;
    if (isWell(world)) return;
    world.tell(said);
    if (exit === exitCode.done) throw new Harm('no-writes', 'doctor finds no problem, and nothing can be written');
    await findWayOut(world);
    return;
  }
}

/** @returns the remedies that succeeded, and how doctor ended. */
async function fix(world: World, allowDataLoss: boolean) {
  for (const { routes, etcd, operations } of world.agents.values()) {
    routes.push(
      ...inspectionRoutes({
        etcd,
        operations,
        logTracker: {
          keptStopped: () => undefined,
          inspect: () => Promise.resolve(),
          setBack: undefined,
          lostMount: () => Promise.resolve(undefined),
        },
      }),
    );
  }
  const cured: string[] = [];
  const refused: string[] = [];
  const notSimulated = (words: readonly string[]) =>
    words[0] === 'restore' || commandOf(words.join(' ')) === undefined
      ? refusalFailure({ reason: 'wrong-usage', what: words.join(' ') })
      : undefined;
  const remedy = async (words: readonly string[], run: () => Promise<ExitCode>): Promise<ExitCode> => {
    const line = words.join(' ');
    if (words[0] === 'snapshot') return exitCode.done;
    const refusal = notSimulated(words);
    if (refusal !== undefined) throw refusal;
    const program = current();
    if (allowDataLoss && line.startsWith('operation resume') && program !== undefined) {
      world.ledger.agree(words[2] ?? '', 'restore', program);
    }
    try {
      const exit = await run();
      world.tell(`  ${line}: exit ${exit}`);
      cured.push(line);
      remediesSeen.add(words.slice(0, 2).join(' '));
      return exit;
    } catch (error) {
      if (error instanceof Failure) world.tell(`  ${line}: ${error.message}`);
      if (error instanceof Failure && error.exit === exitCode.refused) refused.push(`${line}: ${error.message}`);
      throw error;
    }
  };
  const title = `doctor --fix${allowDataLoss ? ' --allow-data-loss' : ''}`;
  world.tell(`$ kubectl etcd ${title}`);
  const outcome = await type(world, title, async ({ context, open }) => {
    const flags = { fix: true, dead: [], yes: true, clusterName, allowDataLoss };
    watchers.set(flags, (real) => ({
      ask: async (repair, cluster) => {
        const failure = notSimulated(repairArguments(repair));
        return failure === undefined ? await real.ask(repair, cluster) : { failure };
      },
      run: (repair, ...more) => remedy(repairArguments(repair), () => real.run(repair, ...more)),
    }));
    return await runDoctor({ flags, context, open });
  }).ended;
  if (refused[0] !== undefined) throw new Harm('advice-refused', refused[0]);
  return { ...outcome, cured };
}
