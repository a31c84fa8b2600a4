import { describe, expect, test } from '@jest/globals';
import { buildMetricsRegistry } from '../../../agent/metrics/gauges.ts';
import { clusterHealthOf, type NodeMetrics } from '../../../agent/metrics/read-metrics.ts';
import type { MemberWithStatus } from '../../../core/base/protocol/messages.ts';
import { everySignal } from './every-signal.ts';

const status =
  everySignal.member?.status ??
  (() => {
    throw new Error('it has one');
  })();
const nothing: NodeMetrics = {
  member: undefined,
  cluster: undefined,
  enrolled: false,
  fenced: false,
  setBack: undefined,
  damaged: false,
  operationOpen: false,
  backups: [],
  certificates: [],
};

async function lines(signals: NodeMetrics): Promise<string[]> {
  const text = await buildMetricsRegistry('cp1', signals).metrics();
  return text.split('\n').filter((line) => line.startsWith('kubectl_etcd_'));
}

describe('the Prometheus registry', () => {
  test('exports the gauges of a member that answers', async () => {
    const told = await lines(everySignal);
    expect(told).toEqual(
      expect.arrayContaining([
        'kubectl_etcd_member_up{node="cp1"} 1',
        'kubectl_etcd_member_is_leader{node="cp1"} 1',
        'kubectl_etcd_member_quota_bytes{node="cp1"} 8192',
        'kubectl_etcd_member_linearizable_read_seconds{node="cp1"} 0.005',
        'kubectl_etcd_voting_members_healthy{node="cp1"} 2',
        'kubectl_etcd_members_may_be_lost{node="cp1"} 0',
        'kubectl_etcd_alarm{node="cp1",member="a1",alarm="NOSPACE"} 1',
        'kubectl_etcd_member_set_back{node="cp1",missing="something"} 1',
        'kubectl_etcd_member_damaged{node="cp1"} 1',
        'kubectl_etcd_operation_open{node="cp1"} 1',
        'kubectl_etcd_backup_last_stored_bytes{node="cp1",schedule="nightly"} 300000',
        'kubectl_etcd_backup_failures{node="cp1",schedule="nightly",reason="store-unreachable"} 2',
        'kubectl_etcd_fenced{node="cp1"} 0',
        'kubectl_etcd_certificate_expiry_timestamp_seconds{node="cp1",certificate="etcd-server"} 1800000000',
      ]),
    );
  });

  test('exports no member_up on a node that runs only an API server, where its alert could never clear', async () => {
    const registry = buildMetricsRegistry('cp1', { ...everySignal, member: undefined, hasExternalEtcd: true });
    expect(await registry.metrics()).not.toContain('kubectl_etcd_member_up');
  });

  test("exports member_up 0 and no stale values for a member that doesn't respond", async () => {
    const told = await lines({ ...nothing, fenced: true });
    expect(told).toContain('kubectl_etcd_member_up{node="cp1"} 0');
    expect(told).toContain('kubectl_etcd_fenced{node="cp1"} 1');
    expect(told.join()).not.toMatch(/db_size|voting_members|certificate/);
  });

  test('omits the read latency if the read timed out', async () => {
    const unconfirmed = { ...status, readMs: undefined };
    const told = await lines({ ...nothing, member: { memberId: 'a1', status: unconfirmed, quotaBytes: undefined } });
    expect(told.join()).not.toMatch(/linearizable_read|quota/);
  });
});

describe('the number of members that may fail without losing quorum', () => {
  const well: MemberWithStatus = { id: 'a', name: 'a', learner: false, peerUrls: [], clientUrls: [], status };
  const unconfirmed = { ...status, readMs: undefined };
  const answersOnly: MemberWithStatus = { ...well, status: unconfirmed };
  const silent: MemberWithStatus = {
    id: 'b',
    name: 'b',
    learner: false,
    peerUrls: [],
    clientUrls: [],
    error: 'refused',
  };
  const learner: MemberWithStatus = { ...well, learner: true };

  test.each([
    ['is 1 for three healthy members', [well, well, well], 1],
    ["is 0 if one of three members doesn't respond", [well, well, silent], 0],
    ["is -1 if two of three members don't respond", [answersOnly, silent, silent], -1],
    ['treats a member that fails linearizable reads as already failed', [well, answersOnly, answersOnly], -1],
    ["doesn't count a learner", [well, well, well, learner], 1],
    ['is 0 for a single member', [well], 0],
    ['is 2 for five healthy members', [well, well, well, well, well], 2],
  ])('%s', (_what, members, mayLose) => {
    expect(clusterHealthOf({ members, alarms: [] })?.faultTolerance).toBe(mayLose);
  });
});
