import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { capturingTerminal } from '../../../plugin/diagnosis/fix/repairer.ts';
import { OverdueLogins, whileLoginsFinish } from '../../../plugin/deliver/machines/overdue-logins.ts';

beforeEach(() => void jest.useFakeTimers());
afterEach(() => void jest.useRealTimers());

const timedOut = new Failure({ reason: 'ssh-unreachable', what: 'timed out' });
const refused = new Failure({ reason: 'ssh-refused', what: 'refused' });

type Login = readonly [durationMs: number, outcome: string | Failure];

function startLogins(...logins: Login[]) {
  const interruption = new AbortController();
  const context = { terminal: capturingTerminal(() => undefined), signal: interruption.signal };
  const waits = logins.map(([durationMs, outcome], index) =>
    OverdueLogins.forCommand(context).track(
      `cp${index + 1}`,
      new Promise<string | Failure>((resolve) => void setTimeout(resolve, durationMs, outcome)),
    ),
  );
  const connectedAtMs: number[] = [];
  const connect = async () => {
    const outcomes = await Promise.all(waits.map((wait) => wait()));
    connectedAtMs.push(performance.now());
    return outcomes.at(-1);
  };
  return { context, connect, connectedAtMs, interruption };
}

async function finish<Result>(work: Promise<Result>) {
  const [outcome] = await Promise.all([
    catchFailure(work).then((result) => ({ result, atMs: performance.now() })),
    jest.advanceTimersByTimeAsync(20_000),
  ]);
  return outcome;
}

test.each<[string, Login, Login, number[], string]>([
  ['works during the timeout of a machine that is off', [200, 'up'], [15_000, timedOut], [1_400], 'ssh-unreachable'],
  ['repeats the work if a slow machine answers', [200, 'up'], [14_000, 'up'], [1_400, 14_000], 'up'],
  [
    'repeats the work if a slow machine refuses the login',
    [200, 'up'],
    [5_000, refused],
    [1_400, 5_000],
    'ssh-refused',
  ],
  ['waits longer on a slow link', [3_000, 'up'], [6_000, 'up'], [6_000], 'up'],
  ['waits while no login has succeeded', [10, timedOut], [9_000, 'up'], [9_000], 'up'],
])('%s', async (_, first, second, expectedTimesMs, expected) => {
  const { context, connect, connectedAtMs } = startLogins(first, second);
  const { result, atMs } = await finish(whileLoginsFinish(context, () => whileLoginsFinish(context, connect)));
  expect(result instanceof Failure ? result.reason : result).toBe(expected);
  expect(connectedAtMs).toEqual(expectedTimesMs);
  expect(atMs).toBe(second[0]);
});

test.each([
  ['shows the provisional result during a long wait', 15_000, [1_900]],
  ['shows no provisional result if the wait is almost over', 1_600, []],
])('%s', async (_, timeoutMs, expectedTimesMs) => {
  const { context, connect } = startLogins([200, 'up'], [timeoutMs, timedOut]);
  const shownAtMs: number[] = [];
  const { atMs } = await finish(whileLoginsFinish(context, connect, () => shownAtMs.push(performance.now())));
  expect(shownAtMs).toEqual(expectedTimesMs);
  expect(atMs).toBe(timeoutMs);
});

test('prints no provisional result into the prompt of a late login', async () => {
  const { context, connect } = startLogins([200, 'up'], [14_000, 'up']);
  using prompts = new DisposableStack();
  setTimeout(() => prompts.use(context.terminal.holdLive()), 1_500);
  const show = jest.fn();
  await finish(whileLoginsFinish(context, connect, show));
  expect(show).not.toHaveBeenCalled();
});

test('waits for a login while the user is at a prompt', async () => {
  const { context, connect, connectedAtMs } = startLogins([200, 'up'], [14_000, 'up']);
  using _prompt = context.terminal.holdLive();
  await finish(whileLoginsFinish(context, connect));
  expect(connectedAtMs).toEqual([14_000]);
});

test('other work waits for every login', async () => {
  const { connect } = startLogins([200, 'up'], [14_000, 'up']);
  expect(await finish(connect())).toEqual({ result: 'up', atMs: 14_000 });
});

test("work that fails without a machine reports the login's real error", async () => {
  const { context, connect } = startLogins([200, 'up'], [15_000, timedOut]);
  const work = async () => {
    const outcome = await connect();
    if (outcome instanceof Failure) throw outcome;
  };
  expect((await finish(whileLoginsFinish(context, work))).result).toBe(timedOut);
});

test('returns no result after an interruption', async () => {
  const { context, connect, interruption } = startLogins([200, 'up'], [5_000, timedOut]);
  const interrupted = new Failure({ reason: 'interrupted', what: 'interrupted' });
  setTimeout(() => interruption.abort(interrupted), 4_000);
  expect((await finish(whileLoginsFinish(context, connect))).result).toBe(interrupted);
});
