import { expect, test } from '@jest/globals';
import { defragPhases } from '../../../core/cluster/operation/defrag.ts';
import type { Proposal } from '../../../plugin/operation/propose.ts';
import { describeStops, stakesOf } from '../../../plugin/operation/stakes.ts';
import { unseenLosses } from '../../../plugin/repairs/restore/consequences.ts';
import { formatStakes } from '../../../plugin/report/ask.ts';
import { wrapAtSpaces } from '../../../plugin/report/text.ts';
import { effectsOf } from '../../../plugin/safety/effects.ts';
import { objectionsTo } from '../../../plugin/safety/review.ts';
import { copy, inspectionOf, node, withCaKey } from '../repairs/nodes-with-data.ts';
import { operations } from '../safety/operations.ts';

type Kind = keyof typeof operations;

/** @param lastWrite where the log on cp3 ends. The others end at 100. */
async function proposalOf(kind: Kind, more: Partial<Proposal> = {}, lastWrite = 100): Promise<Proposal> {
  const { stopped, plan: planOf } = operations[kind];
  const nodes = [0, 1, 2]
    .map((at) => node(at, at >= 3 - stopped ? 'stopped' : 'serves', copy(at, { 2: at === 2 ? lastWrite : 100 })))
    .map((each) => ({ ...each, seen: { ...each.seen, certificates: withCaKey, settings: { values: {}, fixed: {} } } }));
  const [plan, cluster] = [await planOf(nodes), inspectionOf(nodes)];
  if (plan === undefined) throw new Error(`no plan for ${kind}`);
  const effects = effectsOf(plan, cluster);
  const connection = { cluster: { name: 'prod' } };
  return {
    is: 'operation',
    connection,
    plan,
    effects,
    objections: objectionsTo(effects, cluster),
    ...more,
  } as Proposal;
}

const all = 'etcd, the API server, the controller-manager and the scheduler on';
const rolling = `${all} cp1, cp2, cp3; one node at a time`;
const clusterKeepsAll = 'no write that the running cluster has';

test.each<[Kind, stops: string, loses: string]>([
  ['restore', `${all} cp1, cp2, cp3`, 'the data on cp1, cp2, cp3'],
  ['salvage', `${all} cp1, cp2, cp3`, 'the data on cp1, cp2, cp3'],
  ['recover', `${all} cp1, cp2, cp3`, 'any writes that cp1 never received'],
  ['rejoin', `${all} cp3`, clusterKeepsAll],
  ['replace', rolling, clusterKeepsAll],
  ['member-add', rolling, clusterKeepsAll],
  ['member-remove', `${all} cp3`, clusterKeepsAll],
  ['member-start', 'etcd on cp3', 'no data'],
  ['config-repair', 'etcd on cp3', 'no data'],
  ['certs-renew', rolling, 'no data'],
  ['config-set', rolling, 'no data'],
  ['readdress', `${all} cp3`, 'no data'],
  ['defrag', 'each member, while it is defragmented', 'no data'],
])('the question for %s says what stops and what is lost', async (kind, stops, loses) => {
  expect(stakesOf(await proposalOf(kind))).toEqual({ cluster: 'prod', stops, loses });
});

test('names the member if only one is defragmented', () => {
  const member = { name: 'cp2', url: 'https://cp2:2379', quotaBytes: 1 };
  const phases = defragPhases([{ node: 'cp2', member, what: '', otherVoters: [] }], []);
  expect(describeStops(phases)).toBe('the member on cp2, while it is defragmented');
});

test("a guard's loss overrules a planner that found none", async () => {
  const proposal = await proposalOf('rejoin', { whyNothingIsLost: 'the data was compared' }, 130);
  expect(stakesOf(proposal)?.loses).toMatch(/^[^;]*writes that .*cp3[^;]*$/);
});

test("doctor's loss is stated whatever the plan shows", async () => {
  const lossOf = async (more: Partial<Proposal>) => stakesOf(await proposalOf('recover', more), 'a write')?.loses;
  expect(await lossOf({ whyNothingIsLost: 'it was compared' })).toBe('a write');
  expect(await lossOf({ losses: ['a key'] })).toBe('a key; a write; any other writes that cp1 never received');
});

test('the longest statements fit on 80 by 24 with the question, and a dry run has all of them', () => {
  const list = (word: string) => Array.from({ length: 90 }, (_, at) => `${word}-${at}.prod.example.com`).join(', ');
  const stakes = { cluster: 'prod', stops: list('cp'), loses: list('key'), warning: 'a warning '.repeat(30) };
  const rows = String(formatStakes(stakes, true))
    .split('\n')
    .flatMap((line) => wrapAtSpaces(line, 80).split('\n'));
  expect(rows.length).toBeLessThan(24);
  expect(rows.filter((row) => row.length > 80)).toEqual([]);
  expect(rows.join('\n')).toMatch(
    /^Cluster: +prod\nStops: +cp-0[^]*and more[^]*Loses: +key-0[^]*and more[^]*a warning/,
  );
  expect(String(formatStakes(stakes))).toContain('key-89');
});

test.each([
  ['kept', 7, /^$/],
  ['lost', 7, /^any writes that reached only cp3$/],
  ['kept', 8, /only correct copy/],
] as const)("a restore names what it can't compare: quorum %s, hashes 7 and %d", (quorum, other, loses) => {
  const nodes = [7, other].map((hash) => ({
    name: 'cp',
    addresses: [],
    unread: {},
    hash: { revision: 9, compactRevision: -1, hash },
  }));
  expect(unseenLosses({ quorum, nodes }, [{ node: 'cp3' }]).join()).toMatch(loses);
});
