import { expect, test } from '@jest/globals';
import { parse } from 'yaml';
import { Failure } from '../../../core/base/errors/failure.ts';
import { noAnswerFailure } from '../../../plugin/cluster/ask-agent.ts';
import { renderStatus } from '../../../plugin/status/show.ts';
import { assessed, membersOf, nodesNamed, inspected, reportOf } from './cluster.ts';

const three = nodesNamed(['cp1', 'cp2', 'cp3']);
const healthy = assessed(inspected(membersOf(['cp1 leader', 'cp2 follower', 'cp3 follower']), three)).document;

test('puts the verdict on the first line for a healthy cluster', () => {
  expect(String(renderStatus(healthy, { format: 'table' }))).toBe(
    lines(
      'CLUSTER prod-eu1   MEMBERS 3 of 3 healthy   QUORUM 2, may lose 1',
      '',
      'NODE   MEMBER   ROLE       STATUS    VERSION   DB SIZE (IN USE)   LAG   REVISION',
      'cp1    a001     leader     healthy   3.5.16    1.1 GiB (63 %)     -     48120994',
      'cp2    a002     follower   healthy   3.5.16    1.1 GiB (63 %)     2     48120993',
      'cp3    a003     follower   healthy   3.5.16    1.1 GiB (63 %)     4     48120992',
    ),
  );
});

test('suggests a first command when quorum is lost', () => {
  const reply = membersOf(['cp1 no-leader', 'cp2 down', 'cp3 down']);
  const reports = [['cp3', reportOf('cp3', 'walpb: crc mismatch')]] as const;
  expect(String(renderStatus(assessed(inspected(reply, three, reports)).document, { format: 'table' }))).toBe(
    lines(
      'CLUSTER prod-eu1   MEMBERS 0 of 3 healthy   QUORUM LOST (needs 2)',
      '',
      'NODE   MEMBER   ROLE        STATUS                                           VERSION   DB SIZE (IN USE)   LAG   REVISION',
      'cp1    a001     no leader   running, cannot commit                           3.5.16    1.1 GiB (63 %)     0     48120994',
      'cp2    a002     -           does not answer (connection refused)             -         -                  -     -',
      'cp3    a003     -           etcd exits: "walpb: crc mismatch" (6 restarts)   -         -                  -     -',
      '',
      'etcd cannot accept writes on cp1; cannot tell whether cp2, cp3 still have quorum; save a snapshot first: kubectl etcd snapshot save --node cp1',
      'the right fix depends on which members still have their data: kubectl etcd doctor',
      'cp2: does not answer (connection refused): kubectl etcd logs cp2',
      'cp3: etcd exits: "walpb: crc mismatch" (6 restarts): kubectl etcd logs cp3',
    ),
  );
});

test('for a machine that is off, reports the timeout in our words and does not suggest its logs', () => {
  const timeout = new DOMException('The operation was aborted due to timeout', 'TimeoutError');
  const reply = membersOf(['cp1 leader', 'cp2 follower', 'cp3 down']);
  const { document } = assessed(inspected(reply, three, [['cp3', noAnswerFailure(timeout, 'cp3')]]));
  expect(
    String(renderStatus(document, { format: 'table' }))
      .split('\n')
      .slice(-3, -1),
  ).toEqual([
    'cp3: does not answer (connection refused): kubectl etcd doctor',
    'cp3: the agent is not ready: the agent does not answer within 3 s',
  ]);
});

test('prints no number of voters if no member list is known', () => {
  const silent = new Failure({ reason: 'etcd-silent', what: 'etcd does not answer' });
  const reports = three.map(({ name }) => [name, reportOf(name, 'crashed')] as const);
  const { document } = assessed(inspected(silent, three, reports));
  const text = String(renderStatus(document, { format: 'table' }));
  expect(text).toContain('MEMBERS UNKNOWN   QUORUM LOST');
  expect(text).not.toContain('of 3');
  expect(document.quorum).toMatchObject({ members: 3, needed: 2, isEstimate: true });
});

test('shows an alarm and a learner that never started', () => {
  const reply = membersOf(['cp1 leader', 'cp2 follower NOSPACE', '? learner unstarted']);
  expect(String(renderStatus(assessed(inspected(reply, three)).document, { format: 'table' }))).toBe(
    lines(
      'CLUSTER prod-eu1   MEMBERS 1 of 2 healthy and 1 learner   QUORUM 2, may lose none',
      '',
      'NODE   MEMBER   ROLE       STATUS          VERSION   DB SIZE (IN USE)   LAG   REVISION',
      'cp1    a001     leader     healthy         3.5.16    1.1 GiB (63 %)     -     48120994',
      'cp2    a002     follower   alarm NOSPACE   3.5.16    1.1 GiB (63 %)     2     48120993',
      'cp3    a003     learner    never started   -         -                  -     -',
      '',
      'cp2: alarm NOSPACE: a database has reached its quota, and the whole cluster refuses writes: kubectl etcd doctor',
      'a learner was added but never started: no other can join until it is removed: unless this member is still being added: kubectl etcd member remove a003',
    ),
  );
});

test('shows no figures when the members are unknown', () => {
  const silence = new Failure({
    reason: 'no-agents',
    what: 'there is no agent on any control-plane node',
    next: 'kubectl etcd install',
  });
  expect(String(renderStatus(assessed(inspected(silence, [])).document, { format: 'table' }))).toBe(
    lines(
      'CLUSTER prod-eu1   MEMBERS UNKNOWN',
      '',
      'there is no agent on any control-plane node: kubectl etcd install',
    ),
  );
});

test('shows the extra columns with -o wide, without truncating', () => {
  expect(String(renderStatus(healthy, { format: 'wide', widthColumns: 80 })).split('\n')[3]).toBe(
    'cp1    a001     leader     healthy   3.5.16    1.1 GiB (63 %)     -     48120994   cp1    https://10.0.0.11:2379   https://10.0.0.11:2380   7           5000         717 MiB   0.1.0',
  );
});

test('fits a narrow terminal by shortening the status, then cutting the line', () => {
  const reply = membersOf(['cp1 leader', 'cp2 follower', 'cp3 down']);
  const document = assessed(inspected(reply, three)).document;
  const rows = (widthColumns: number) =>
    String(renderStatus(document, { format: 'table', widthColumns }))
      .split('\n')
      .slice(2, 6);
  expect(rows(89)).toEqual([
    'NODE   MEMBER   ROLE       STATUS             VERSION   DB SIZE (IN USE)   LAG   REVISION',
    'cp1    a001     leader     healthy            3.5.16    1.1 GiB (63 %)     -     48120994',
    'cp2    a002     follower   healthy            3.5.16    1.1 GiB (63 %)     2     48120993',
    'cp3    a003     -          does not answer…   -         -                  -     -',
  ]);
  expect(rows(60)[1]).toBe('cp1    a001     leader     healthy            3.5.16    1.1…');
});

test('prints only the document with -o name, json and yaml', () => {
  const unstarted = assessed(inspected(membersOf(['cp1 leader', '? learner unstarted']), three)).document;
  expect(String(renderStatus(unstarted, { format: 'name' }))).toBe('member/cp1\nmember/a002\n');
  expect(JSON.parse(String(renderStatus(healthy, { format: 'json' })))).toEqual(healthy);
  expect(parse(String(renderStatus(healthy, { format: 'yaml' })))).toEqual(healthy);
});

test('JSON has the fields that the documentation promises', () => {
  const { cluster, quorum, members } = healthy;
  expect(cluster).toEqual({ name: 'prod-eu1', uid: '91fe22b0', etcdClusterId: 'c0ffee' });
  expect(quorum).toEqual({ members: 3, needed: 2, healthy: 3, voting: 3, canLose: 1 });
  expect(Object.keys(members[0] ?? {})).toEqual(
    expect.arrayContaining(
      'name id node endpoint healthy leader learner version dbSizeBytes dbInUseBytes raftTerm raftIndex revision alarms errors'.split(
        ' ',
      ),
    ),
  );
});

test("strips terminal escape sequences from a member's error", () => {
  const reply = membersOf(['cp1 leader', 'cp2 down']);
  const members = reply.members.map((member) => ({
    ...member,
    ...(member.error === undefined ? {} : { error: '\u001b[2J\nhealthy' }),
  }));
  const text = String(renderStatus(assessed(inspected({ ...reply, members }, three)).document, { format: 'table' }));
  expect(text).not.toContain('\u001b');
  expect(text.split('\n')[4]).toMatch(/^cp2 .* does not answer \( healthy\)/);
});

function lines(...all: readonly string[]): string {
  return all.map((line) => `${line}\n`).join('');
}
