import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { agentApi } from '../../../../core/api/routes/agent.ts';
import { readQuery } from '../../../../core/api/routes/query.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { decode, decodeJson } from '../../../../core/base/protocol/decode.ts';
import { failureFromRecord, failureToRecord } from '../../../../core/base/protocol/failure-record.ts';
import * as messages from '../../../../core/base/protocol/messages.ts';
import { failureOf } from '../../../support/local/failures.ts';

const schemas = {
  failureRecord: messages.failureRecord,
  agentReport: messages.agentReport,
  membersReply: messages.membersReply,
  snapshotSource: messages.snapshotSource,
  blockStreamTrailer: messages.blockStreamTrailer,
};

const reply = {
  node: 'cp1',
  etcdClusterId: '48276a8f75b6a87',
  memberId: '2e1259d415f2a040',
  members: [
    {
      id: '2e1259d415f2a040',
      name: 'cp1',
      learner: false,
      peerUrls: [],
      clientUrls: [],
      error: 'connect ECONNREFUSED',
    },
  ],
  alarms: [],
};

describe("decoding an agent's response", () => {
  test('drops unknown fields from a newer agent, and keeps known ones', () => {
    expect(decode(messages.membersReply, { ...reply, novelty: 1 }, { what: 'the reply' })).toEqual(reply);
  });

  test('names a field that is missing, mistyped or invalid', () => {
    const cases: [unknown, string][] = [
      [{ ...reply, node: undefined }, 'node'],
      [{ ...reply, alarms: 'none' }, 'alarms'],
      [{ ...reply, members: [{ ...reply.members[0], id: '48276A8F' }] }, 'members.0.id'],
      [{ lengthBytes: -1, sha256: '' }, 'etcdClusterId'],
      [null, 'the whole'],
    ];
    for (const [value, field] of cases) {
      const caught = failureOf(() => decode(messages.membersReply, value, { what: 'the reply', node: 'cp1' }));
      expect(caught).toMatchObject({ reason: 'protocol-mismatch', node: 'cp1' });
      if (field !== 'etcdClusterId') expect(caught.why).toContain(`${field}: `);
    }
    expect(() =>
      decode(messages.blockStreamTrailer, { lengthBytes: 2 ** 53, sha256: 'a'.repeat(64) }, { what: 'x' }),
    ).toThrow(Failure);
  });

  test.each(Object.keys(schemas) as (keyof typeof schemas)[])(
    'decoding arbitrary input as a %s message either succeeds or throws a Failure',
    (name) => {
      fc.assert(
        fc.property(fc.oneof(fc.json(), fc.string()), (text) => {
          try {
            decodeJson(schemas[name], text, { what: 'a reply' });
          } catch (error) {
            expect(error).toBeInstanceOf(Failure);
          }
        }),
        { numRuns: 500 },
      );
    },
  );

  test('round-trips a Failure, sends only the message of an unexpected error, and maps unknown exit codes to 1', () => {
    const sent = new Failure({ reason: 'etcd-silent', what: 'w', node: 'cp2', why: 'y', next: 'n', exit: 5 });
    expect(failureFromRecord(failureToRecord(sent, 'cp1'), 'cp1')).toMatchObject({
      reason: 'etcd-silent',
      what: 'w',
      node: 'cp2',
      why: 'y',
      next: 'n',
      exit: 5,
    });
    expect(failureToRecord(new Error('boom'), 'cp1')).toEqual({
      reason: 'agent-defect',
      what: 'the agent failed',
      node: 'cp1',
      why: 'boom',
    });
    expect(failureFromRecord({ reason: 'etcd-silent', what: 'w', exit: 77 }, 'cp3')).toMatchObject({
      exit: 1,
      node: 'cp3',
    });
  });

  test('encodes and decodes the query parameters of a logs request', () => {
    for (const query of [
      { previous: true, follow: false, tailLines: 50 },
      { previous: false, follow: true, tailLines: undefined },
      { previous: false, follow: false, tailLines: 0 },
    ]) {
      expect(
        readQuery(agentApi.logs.query, new URL(agentApi.logs.request({ query }).target, 'http://agent').searchParams),
      ).toEqual(query);
    }
    expect(
      readQuery(agentApi.logs.query, new URL(`${agentApi.logs.path}?tail=-3&follow=yes`, 'http://agent').searchParams),
    ).toEqual({ previous: false, follow: false, tailLines: undefined });
  });
});
