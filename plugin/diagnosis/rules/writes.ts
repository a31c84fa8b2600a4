/** Rules for members that serve reads, but don't apply writes. */
import type { Rule } from '../finding.ts';
import { rejoinIfStuckAdvice } from '../first-steps.ts';
import type { Remedy } from '../remedy.ts';
import { repairStep } from '../../repairs/repair.ts';

/** etcd has begun a new log under its old database, and skips every entry that the database seems to have. */
export const writesDroppedRule: Rule = (inspection) => {
  const { answering, needed, voting } = inspection;
  const dropping = answering.filter(({ data }) => data?.writes === 'dropped');
  if (dropping.length === 0) return [];
  const where = dropping.map(({ name }) => name);
  const remedies: Remedy[] =
    voting - dropping.length >= needed
      ? where.map((node) => ({ kind: 'rejoin', node }))
      : [{ kind: 'recover', dead: inspection.dead, loses: 'any writes that were only in the lost log' }];
  return {
    severity: 'critical',
    rule: 'writes-dropped',
    what: `etcd on ${where.join(', ')} serves reads, but drops every write`,
    where,
    evidence: [
      ...dropping.map(
        ({ name, data, details }) =>
          `${name}: its database is at entry ${data?.own?.appliedIndex ?? 0}, but its log only at ${details.member?.status.raftIndex ?? 0}`,
      ),
      'this happens when the write-ahead log is deleted, or a database is copied in from elsewhere',
    ],
    commands: remedies.map(repairStep),
    remedies,
  };
};

export const writesUnconfirmedRule: Rule = (inspection) => {
  const { answering, quorum } = inspection;
  const isUntried =
    quorum === 'kept' &&
    answering.every(
      ({ data, details }) =>
        data !== undefined && data.writes === undefined && details.member?.status.wantsUser === undefined,
    );
  const where = answering
    .filter(
      ({ data, details }) =>
        data?.writes === 'unconfirmed' || (isUntried && details.member?.status.readMs !== undefined),
    )
    .map(({ name }) => name);
  if (where.length === 0) return [];
  return {
    severity: where.length === answering.length ? 'critical' : 'warning',
    rule: 'writes-unconfirmed',
    what: `etcd on ${where.join(', ')} serves consistent reads, but did not apply a test request in time`,
    where,
    evidence: ['the request changes nothing, and takes the same path as a write'],
    commands: [...where.map((node) => ({ args: ['logs', node] })), ...rejoinIfStuckAdvice(where, inspection)],
  };
};
