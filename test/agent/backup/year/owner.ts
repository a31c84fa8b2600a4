/** The cluster's owner, who reads `schedule status` once the faults have ended, and follows its advice. Rules 6 and 7. */
import { adviceText, distinctSteps, stepRunsAnyCommand } from '../../../../core/base/errors/advice.ts';
import type { BackupProblem } from '../../../../core/backups/verdict.ts';
import { scheduleApi } from '../../../../core/api/routes/backups.ts';
import { catchFailure, Failure } from '../../../../core/base/errors/failure.ts';
import { sendAnswers } from '../../../../plugin/backups/schedule/run-run.ts';
import { shareBackupHistory } from '../../../../plugin/cluster/backup-states.ts';
import { reportKeyUse } from '../../../../plugin/stores/report-key-use.ts';
import { never } from './simulated-agent.ts';
import { dayMs, minuteMs } from './simulated-time.ts';
import type { World } from './world.ts';

/** One problem can hide another. */
const maxRounds = 3;

/**
 * Follows the advice until the verdict is clear, then waits for the next scheduled backup and its retention.
 * @param how.waitsOutDelays also checks that the backups that were kept for a while expire in the end.
 */
export async function recover(world: World, { waitsOutDelays = false } = {}): Promise<void> {
  const { judge, production, time, ledger, periodMs } = world;
  const isBroken = () => judge.violations.length > 0;
  // A clean-up shows only in the next backup. After that, nothing new may turn up.
  for (let round = 1; !isBroken(); round += 1) {
    await followAdvice(world);
    if (isBroken()) return;
    const before = ledger.backups.length;
    await world.pass(periodMs - (time.nowMs % periodMs) + 16 * minuteMs);
    if (!ledger.backups.slice(before).some(({ content }) => content.from === undefined)) {
      judge.report(6, 'the next scheduled backup was not taken');
    } else if (judge.verdict?.verdict === 'restorable' && judge.verdict.problems.length === 0) break;
    else if (round === 2) judge.report(7, `after the advice, the verdict does not stay green: ${problemsIn(world)}`);
  }
  if (isBroken()) return;
  judge.count('recoveries');
  if (!judge.checkRetention() || !waitsOutDelays || isBroken()) return;
  world.tell('all machines are switched off until the week of grace is over');
  production.stop();
  await judge.look();
  time.nowMs += 9 * dayMs;
  await production.start();
  await world.afterEvent();
  await world.pass(16 * minuteMs);
  await recover(world);
}

async function followAdvice(world: World): Promise<void> {
  const { judge } = world;
  for (let round = 0; judge.violations.length === 0; round += 1) {
    await testKey(world);
    const { problems = [] } = judge.verdict ?? {};
    if (problems.length === 0) return;
    const steps = distinctSteps(problems.flatMap(({ next }) => next));
    if (round === maxRounds) {
      judge.report(7, `${problemsIn(world)} remains after this advice: ${steps.map(adviceText).join('; ')}`);
      return;
    }
    await correctSettings(world);
    for (const problem of problems) await follow(problem, world);
    await world.afterEvent();
    await world.pass(6 * minuteMs);
  }
}

/** The owner has every key, and tests the current one whenever they look at the backups. */
export async function testKey({ production, ledger }: World): Promise<void> {
  const backup = ledger.historyOf(production).at(-1);
  if (backup !== undefined) await catchFailure(reportKeyUse(backup.manifest, production.connection, never));
}

/** Reverted machines have the store's earlier URL or credentials, and perhaps an earlier key. */
async function correctSettings({ production, url, faults: { accessKeyId } }: World): Promise<void> {
  const credentials = { kind: 's3', accessKeyId, secretAccessKey: 'secret' } as const;
  await production.change({ store: { ...production.settings.store, url, credentials } });
}

/** Picks the step that matches what really happened. Never deletes or restores anything, and never turns retention off. */
async function follow({ kind, next, backup: name }: BackupProblem, world: World): Promise<void> {
  const { production, judge, ledger, tell } = world;
  const { connection } = production;
  const backup = ledger.backups.findLast((backup) => backup.name === name);
  // Some owners keep the backups that a revert or a rebuild has left behind, and some let them expire.
  const isOurs =
    backup?.writer.label === production.label &&
    (ledger.historyOf(production).includes(backup) || ledger.backups.indexOf(backup) % 2 === 0);
  const runs = distinctSteps(next).filter((step) => stepRunsAnyCommand(step, 'schedule run'));
  const answering = (word: string) => runs.find(({ args }) => args?.[4]?.startsWith(word));
  const adopting = isOurs ? answering('ours-') : undefined;
  const step = adopting ?? answering('intended-') ?? runs.find(({ args }) => args?.length === 3);
  if (step === undefined) return;
  tell(`the owner follows the advice: ${adviceText(step)}`);
  judge.count(`advice followed: ${kind}`);
  const [, , schedule = '', , ...ids] = step.args ?? [];
  await shareBackupHistory(connection, never);
  if (ids.length > 0) {
    const refused = await catchFailure(sendAnswers(connection, { schedule, ids }, never));
    if (refused instanceof Failure) {
      tell(`  it is refused: ${refused.what}`);
      return;
    }
    if (kind === 'backup-holds-less') ledger.beforeIntended = [...ledger.backups];
    else if (backup !== undefined) ledger.onAnswer(production, backup, { isAdopted: adopting !== undefined });
  }
  await production.request(scheduleApi.run.request({ body: { schedule, keepsAll: ids.length > 0 } }));
}

function problemsIn({ judge }: World): string {
  return judge.verdict?.problems.map(({ kind }) => kind).join(', ') ?? '';
}
