/** A late answer or a small quota does not rule out a repair. Nor does a late answer show that the cluster has changed. */
import { describe, expect, test } from '@jest/globals';
import { describeRevision } from '../../../../core/cluster-view/compare-data.ts';
import { exitCode, Failure } from '../../../../core/errors/failure.ts';
import { type Cluster, clusterOf } from '../../../../plugin/cluster/cluster.ts';
import { checkRemedies } from '../../../../plugin/commands/doctor/check-remedies.ts';
import { applyRemedies } from '../../../../plugin/commands/doctor/fix.ts';
import type { Repairer } from '../../../../plugin/commands/doctor/repairer.ts';
import { withAdvice } from '../../../../plugin/diagnosis/finding.ts';
import type { Remedy } from '../../../../plugin/diagnosis/remedy.ts';
import { repairStep } from '../../../../plugin/repairs/repair.ts';
import { because } from '../../diagnosis/weighed.ts';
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
  const refusal = new Failure({ reason: 'no-room', node: 'cp1', what: 'the disk is full' });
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
    ['a real refusal', refusal, Infinity, ['restore']],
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

describe('a recovery that needs a larger quota', () => {
  const inspection = inspectionOf([0, 1, 2].map((at) => node(at, 'damaged', copy(at, { 2: 25 }))));
  const failure = new Failure({ reason: 'quota-too-small', node: 'cp1', what: 'the database is too large' });
  const recover = { kind: 'recover', because, loses: 'the last writes', keepsRevision: 20 } as const;
  const backupAt = (keepsRevision: number): Remedy => ({
    kind: 'restore',
    snapshot: 'latest',
    because,
    loses: 'later writes',
    keepsRevision,
  });
  const ask: Repairer['ask'] = (repair, cluster) =>
    repair.kind === 'recover' && repair.method === undefined ? Promise.resolve({ failure }) : accepts(repair, cluster);

  test.each<[string, Remedy, string[]]>([
    ['holds back an older backup', backupAt(9), []],
    ["doesn't hold back a newer backup", backupAt(30), ['restore']],
    ["doesn't hold back a recovery that compacts", { ...recover, method: 'restore' as const }, ['recover']],
  ])('%s', async (_, other, kinds) => {
    const findings = [findingWith(recover, other)];
    const [checked] = await checkRemedies(findings, inspection, fixing({ ask }));
    expect(checked?.remedies?.map(({ kind }) => kind)).toEqual(kinds);
    const { attemptedRemedies } = await applyRemedies({
      ...fixing({ ask }, { allowDataLoss: true }),
      inspectAndDiagnose: () => Promise.resolve({ inspection, findings }),
    });
    expect(attemptedRemedies.map(({ kind }) => kind)).toEqual(kinds);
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
    ['asks again after a compaction', [compacting, faulty], /no acknowledged write\n$/],
    ['asks again after a missing hash', [unhashed, faulty], /no acknowledged write\n$/],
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
