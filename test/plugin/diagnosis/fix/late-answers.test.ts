/** A late answer or a curable refusal does not rule out a repair. Nor does a late answer show that the cluster has changed. */
import { describe, expect, test } from '@jest/globals';
import { describeRevision } from '../../../../core/cluster/view/compare-data.ts';
import { exitCode, Failure, refusalFailure } from '../../../../core/base/errors/failure.ts';
import type { Reason } from '../../../../core/base/errors/reasons.ts';
import { type Cluster, clusterOf } from '../../../../plugin/cluster/cluster.ts';
import { checkRemedies } from '../../../../plugin/diagnosis/fix/check-remedies.ts';
import { applyRemedies } from '../../../../plugin/diagnosis/fix/fix.ts';
import type { Repairer } from '../../../../plugin/diagnosis/fix/repairer.ts';
import { withAdvice } from '../../../../plugin/diagnosis/finding.ts';
import { formatRemedyCommand, type Remedy } from '../../../../plugin/diagnosis/remedy.ts';
import { repairStep } from '../../../../plugin/repairs/repair.ts';
import { because } from '../weighed.ts';
import { copy, inspectionOf, node } from '../../repairs/nodes-with-data.ts';
import { accepts, fixing } from './fixing.ts';

const findingWith = (...remedies: Remedy[]) =>
  withAdvice(
    {
      severity: 'critical',
      rule: 'member-down',
      what: 'it is broken',
      where: [],
      evidence: [],
      commands: [],
      remedies,
    },
    remedies.map(repairStep),
  );

describe('a salvage and a restore that loses more', () => {
  const inspection = inspectionOf([0, 1, 2].map((at) => node(at, 'damaged', copy(at, { 2: 25 }))));
  const findings = [
    findingWith({ kind: 'salvage', exact: true, because }),
    findingWith({ kind: 'restore', snapshot: 'latest', because, loses: 'six objects', keepsRevision: 9 }),
  ];
  const late = new Failure({ reason: 'agent-silent', node: 'cp1', what: 'the agent does not answer within 15 s' });
  const notReached = new Failure({ reason: 'node-not-reached', node: 'cp1', what: 'its agent does not answer' });
  const refusal = new Failure({ reason: 'salvage-inexact', what: 'the salvage is not exact' });
  const failingSalvage = (failure: Failure, times: number): Repairer['ask'] => {
    let count = 0;
    return (repair, cluster) =>
      repair.kind === 'salvage' && ++count <= times ? Promise.resolve({ failure }) : accepts(repair, cluster);
  };
  const fix = async (repairer: Partial<Repairer>) => {
    const given = fixing(repairer, { allowDataLoss: true });
    const { attemptedRemedies } = await applyRemedies({
      ...given,
      inspectAndDiagnose: () => Promise.resolve({ inspection, findings }),
    });
    return { kinds: attemptedRemedies.map(({ kind }) => kind), said: given.said() };
  };

  test.each([
    ['one late answer', late, 1, ['salvage', 'restore']],
    ['only late answers', late, Infinity, []],
    ['a refusal that is due to a late answer', notReached, Infinity, []],
    ['a refusal that is due to the data', refusal, Infinity, ['restore']],
  ])('after %s about the salvage', async (_, failure, times, kinds) => {
    const checked = await checkRemedies(findings, inspection, fixing({ ask: failingSalvage(failure, times) }));
    expect(checked.flatMap(({ remedies = [] }) => remedies.map(({ kind }) => kind))).toEqual(kinds);
    expect(checked[1]?.cautions?.join().includes('could not check kubectl etcd salvage') ?? false).toBe(
      kinds.length === 0,
    );
    expect((await fix({ ask: failingSalvage(failure, times) })).kinds).toEqual(kinds);
  });

  test("--fix doesn't look again after it has stopped, even if it has just repaired a component", async () => {
    const kubeletRepair = findingWith({ kind: 'config-repair', node: 'cp1', component: 'kubelet' });
    const looks = [[kubeletRepair], findings];
    const { attemptedRemedies } = await applyRemedies({
      ...fixing({ ask: failingSalvage(late, Infinity) }, { allowDataLoss: true }),
      // Without the late agent, a later diagnosis proposes only the restore.
      inspectAndDiagnose: () => Promise.resolve({ inspection, findings: looks.shift() ?? findings.slice(1) }),
    });
    expect(attemptedRemedies.map(({ kind }) => kind)).toEqual(['config-repair']);
  });

  test("--fix doesn't go on to the restore if an agent is late during the salvage", async () => {
    const run: Repairer['run'] = ({ kind }) =>
      kind === 'salvage' ? Promise.reject(late) : Promise.resolve(exitCode.done);
    expect(await fix({ run })).toEqual({
      kinds: ['salvage'],
      said: expect.stringContaining('Stopped: could not check'),
    });
  });
});

describe('the second of two repairs', () => {
  const inspection = inspectionOf([0, 1, 2].map((at) => node(at, 'serves', copy(at, { 2: 50 }))));
  const findings = ['cp2', 'cp3'].map((name) => findingWith({ kind: 'start', node: name }));
  const failureFor = (reason: Reason) => new Failure({ reason, node: 'cp2', what: 'it has failed' });

  test.each<[string, Reason, number, boolean[]]>([
    ['runs again if an agent was restarting', 'node-not-reached', 1, [true, false, true]],
    ['runs again if that has ended a connection over SSH', 'ssh-command-failed', 1, [true, false, true]],
    ['runs only twice if the agent is missed again', 'node-not-reached', Infinity, [true, false, false]],
    ['runs only once if it fails for another reason', 'not-started', 1, [true, false]],
  ])('%s', async (_, reason, times, successes) => {
    let count = 0;
    const run: Repairer['run'] = (repair) =>
      repair.kind === 'start' && repair.node === 'cp3' && ++count <= times
        ? Promise.reject(failureFor(reason))
        : Promise.resolve(exitCode.done);
    const { attemptedRemedies } = await applyRemedies({
      ...fixing({ run }),
      inspectAndDiagnose: () => Promise.resolve({ inspection, findings }),
    });
    expect(attemptedRemedies.map(({ failure }) => failure === undefined)).toEqual(successes);
  });
});

describe('a refusal of the best copy', () => {
  const inspection = inspectionOf([0, 1, 2].map((at) => node(at, 'damaged', copy(at, { 2: 25 }))));
  const recover = { kind: 'recover', because, loses: 'the last writes', keepsRevision: 20 } as const;
  const salvage = { kind: 'salvage', node: 'cp2', exact: true, because, keepsRevision: 21 } as const;
  const backupAt = (keepsRevision: number): Remedy => ({
    kind: 'restore',
    snapshot: 'latest',
    because,
    loses: 'later writes',
    keepsRevision,
  });
  const failureFor = (reason: Reason) =>
    refusalFailure({ reason, node: 'cp1', what: 'it is refused', next: 'cure it' });
  const refusing = (refused: Remedy, reason: Reason): Partial<Repairer> => ({
    ask: (repair, cluster) =>
      formatRemedyCommand(repair) === formatRemedyCommand(refused)
        ? Promise.resolve({ failure: failureFor(reason) })
        : accepts(repair, cluster),
  });
  const fix = async (repairer: Partial<Repairer>, ...remedies: Remedy[]) => {
    const findings = [findingWith(...remedies)];
    const { attemptedRemedies } = await applyRemedies({
      ...fixing(repairer, { allowDataLoss: true }),
      inspectAndDiagnose: () => Promise.resolve({ inspection, findings }),
    });
    return attemptedRemedies.map(({ kind }) => kind);
  };

  test.each<[Reason, string, Remedy, Remedy, string[]]>([
    ['quota-too-small', 'holds back an older backup', recover, backupAt(9), []],
    ['quota-too-small', 'holds back a recovery from an older member', salvage, recover, []],
    ['no-room', 'holds back an older backup', salvage, backupAt(9), []],
    ['seal-identity-needed', 'holds back a recovery from an older member', backupAt(30), recover, []],
    ['quota-too-small', "doesn't hold back a newer backup", recover, backupAt(30), ['restore']],
    [
      'quota-too-small',
      "doesn't hold back a recovery that compacts",
      recover,
      { ...recover, method: 'restore' as const },
      ['recover'],
    ],
    ['salvage-inexact', "doesn't hold back a recovery", salvage, recover, ['recover']],
    ['snapshot-damaged', "doesn't hold back a recovery", backupAt(30), recover, ['recover']],
    [
      'no-room',
      "doesn't hold back other repairs",
      salvage,
      { kind: 'remove', member: 'cp3', because, loses: 'its data' },
      ['remove'],
    ],
  ])('for %s %s', async (reason, _, refused, other, kinds) => {
    const repairer = refusing(refused, reason);
    const [checked] = await checkRemedies([findingWith(refused, other)], inspection, fixing(repairer));
    expect(checked?.remedies?.map(({ kind }) => kind)).toEqual(kinds);
    expect(await fix(repairer, refused, other)).toEqual(kinds);
  });

  test('names the cure first, and leaves the other copy as the last resort', async () => {
    const given = fixing(refusing(salvage, 'quota-too-small'));
    const [checked] = await checkRemedies([findingWith(recover, salvage)], inspection, given);
    expect(checked?.cautions).toEqual([expect.stringMatching(/^kubectl etcd salvage .* may lose less.*; cure it$/)]);
    expect(checked?.commands).toEqual([
      'cure it',
      'only if that cannot be fixed, and you accept losing the last writes: kubectl etcd recover',
    ]);
  });

  test.each([
    ['is refused at the last moment', failureFor('no-room'), ['salvage']],
    ['has run and failed', new Failure({ reason: 'not-started', what: 'etcd exits' }), ['salvage', 'recover']],
  ])('that %s', async (_, failure, kinds) => {
    const run: Repairer['run'] = ({ kind }) =>
      kind === 'salvage' ? Promise.reject(failure) : Promise.resolve(exitCode.done);
    expect((await fix({ run }, salvage, recover)).slice(0, 2)).toEqual(kinds);
  });
});

describe('the last check before a running member is replaced', () => {
  const serving = inspectionOf([0, 1, 2].map((at) => node(at, 'serves', copy(at, { 2: 50 }))));
  const compactedTo = (...revisions: number[]): Cluster =>
    clusterOf({
      ...serving,
      nodes: serving.nodes.map((each, at) => ({
        ...each,
        hash: { hash: 7, revision: 50, compactRevision: revisions[at] ?? -1 },
      })),
    });
  const faulty = { inspection: compactedTo(), findings: [findingWith({ kind: 'rejoin', node: 'cp3', because })] };
  const healed = { inspection: compactedTo(), findings: [] };
  const compacting = { inspection: compactedTo(40, 40), findings: [] };
  const unhashed = { inspection: serving, findings: [] };

  test.each([
    ['asks again after a compaction', [compacting, faulty], /Remedy: .* rejoin cp3\n$/],
    ['asks again after a missing hash', [unhashed, faulty], /Remedy: .* rejoin cp3\n$/],
    ['says what it cannot confirm', [unhashed, unhashed, unhashed], /failed: cp3: cannot confirm .* not be compared/],
    ['says what has changed', [healed], /was not run: the cluster has changed .*: the problem is gone/],
  ])('%s', async (_, laterDiagnoses, expected) => {
    const diagnoses = [faulty, ...laterDiagnoses];
    const given = fixing({
      run: async (_repair, _cluster, { recheck }) => {
        await recheck?.([]);
        return exitCode.done;
      },
    });
    await applyRemedies({ ...given, inspectAndDiagnose: () => Promise.resolve(diagnoses.shift() ?? healed) });
    expect(given.said()).toMatch(expected);
  });
});

test('a restore is called off if data has appeared on a node since the diagnosis', async () => {
  const findings = [findingWith({ kind: 'restore', snapshot: 'latest', because })];
  const withoutData = [0, 1, 2].map((at) => node(at, 'stopped', copy(at, { 2: 10 })));
  const diagnoses = [withoutData, withoutData.with(1, node(1, 'stopped', copy(1, { 2: 50 })))].map((nodes) => ({
    inspection: inspectionOf(nodes),
    findings,
  }));
  let hasRestored = false;
  const given = fixing({
    run: async ({ kind }, _cluster, { recheck }) => {
      await recheck?.([]);
      hasRestored ||= kind === 'restore';
      return exitCode.done;
    },
  });
  const healthy = {
    inspection: inspectionOf([0, 1, 2].map((at) => node(at, 'serves', copy(at, { 2: 50 })))),
    findings: [],
  };
  await applyRemedies({ ...given, inspectAndDiagnose: () => Promise.resolve(diagnoses.shift() ?? healthy) });
  expect(hasRestored).toBe(false);
  expect(given.said()).toContain('there is data on cp2 now');
});

test.each([
  [90, 90, 'revision 90'],
  [80, 90, 'about revision 90'],
  [undefined, 9, 'an unknown revision'],
])('a database at revision %s, with a log that suggests %s, is at %s', (revision, newestRevision, text) => {
  expect(describeRevision({ revision, newestRevision })).toBe(text);
});
