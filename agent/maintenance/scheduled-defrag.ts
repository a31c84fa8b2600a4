import { randomBytes } from 'node:crypto';
import * as v from 'valibot';
import type { ScheduleRecord } from '../../core/backup/schedule.ts';
import { whyOutsideCluster } from '../../core/cluster-view/outside.ts';
import { etcdVersionHasBehavior } from '../../core/etcd-versions.ts';
import { Failure, messageOf } from '../../core/failure.ts';
import {
  defragPhases,
  isWorthDefragmenting,
  sortLeaderLast,
  whyTooDamagedToDefrag,
  type NodeDamage,
} from '../../core/operation/defrag.ts';
import type { OperationOutcome } from '../../core/operation/journal.ts';
import { operationOpenedReply, type StepEvent } from '../../core/operation/messages.ts';
import { closeOperationPath, operationPath } from '../../core/operation/paths.ts';
import { allSteps, type Plan } from '../../core/operation/plan.ts';
import type { MembersReply } from '../../core/protocol/messages.ts';
import type { BackupService } from '../backup/backups.ts';
import { fetchPeerBackupStates } from '../backup/peer-states.ts';
import { fetchClusterView } from '../backup/view-cluster.ts';
import { inspectMembers } from '../etcd/inspect-member.ts';
import { closeOperation } from '../operation/close.ts';
import { assertStepRequirements } from '../operation/needs.ts';

/**
 * Defragments after a scheduled backup. It runs as an operation on all agents, so that nothing else stops a member
 * meanwhile and no two agents defragment at once. Never fails: the reason for skipping goes to the agent's log.
 */
export class ScheduledDefrag {
  readonly #backups: BackupService;

  constructor(backups: BackupService) {
    this.#backups = backups;
  }

  async afterBackup(schedule: ScheduleRecord, signal: AbortSignal): Promise<void> {
    const { node, parts } = this.#backups;
    try {
      const [view, memberList, damage, others] = await Promise.all([
        fetchClusterView(parts, signal),
        parts.etcd.endpoint().then((endpoint) => inspectMembers(endpoint, node)),
        parts.etcd.damage?.current(),
        fetchPeerBackupStates(parts.installation, signal),
      ]);
      const checked = [{ node, damage }, ...others.map((other) => ({ node: other.node, damage: other.state.damage }))];
      const id = `d-${randomBytes(3).toString('hex')}`;
      const nodes = parts.installation.nodes();
      const cluster = this.#backups.cluster();
      const plan =
        whyOutsideCluster(view, node) ??
        planScheduledDefrag({ id, now: new Date(), schedule, cluster, nodes, node, memberList, checked });
      if (typeof plan === 'string') throw new Error(plan);
      if (plan === undefined) return;
      await assertStepRequirements(parts.operations, plan, { steps: allSteps(plan), nodes });
      await this.#takeUp(plan, signal);
      await this.#carryOut(plan, signal);
    } catch (thrown) {
      parts.say(`schedule ${schedule.name} does not defragment now: ${messageOf(thrown)}`);
    }
  }

  /** Finishes a defragmentation that an agent restart interrupted. Left open, it would block all other operations. */
  async finish(signal: AbortSignal): Promise<void> {
    const { node, parts } = this.#backups;
    const plan = (await parts.operations.store.open().catch(() => undefined))?.plan;
    if (plan?.by.startsWith(scheduleRequesterPrefix) !== true || allSteps(plan).some((step) => step.node !== node))
      return;
    await this.#carryOut(plan, signal).catch((thrown: unknown) => parts.say(`${plan.id}: ${messageOf(thrown)}`));
  }

  /**
   * Registers the operation on all nodes or on none.
   * @throws {Failure} from the first node that is unreachable or has another operation.
   */
  async #takeUp(plan: Plan, signal: AbortSignal): Promise<void> {
    const { operations, installation } = this.#backups.parts;
    await operations.changes.run(() => operations.store.takeUp(plan));
    const body = Buffer.from(JSON.stringify(plan));
    const request = { method: 'POST', path: operationPath.operations, body };
    const answers = await installation.askEach(request, operationOpenedReply, signal);
    const refused = [...answers.values()].find((answer) => answer instanceof Failure);
    if (refused === undefined) return;
    await this.#close(plan, 'withdrawn');
    throw refused;
  }

  async #carryOut(plan: Plan, signal: AbortSignal): Promise<void> {
    const { runner } = this.#backups.parts.operations;
    for (const step of allSteps(plan)) {
      let last: StepEvent | undefined;
      if (!signal.aborted) for await (const event of runner.run(plan.id, step, 'do')) last = event;
      if (last?.event === 'done') continue;
      await this.#close(plan, 'abandoned');
      throw new Error(last?.event === 'failed' ? `${last.failure.what}: ${last.failure.why ?? ''}` : 'it was stopped');
    }
    await this.#close(plan, 'done');
  }

  async #close(plan: Plan, outcome: OperationOutcome): Promise<void> {
    const { operations, installation } = this.#backups.parts;
    const ending = { outcome, by: plan.by };
    await operations.changes.run(() => closeOperation(operations, plan, ending));
    const request = { method: 'POST', path: closeOperationPath(plan.id), body: Buffer.from(JSON.stringify(ending)) };
    await installation.askEach(request, v.unknown(), new AbortController().signal);
  }
}

// Decides which members a schedule defragments, if any. Pure.

interface ScheduledDefragSpec {
  readonly id: string;
  readonly now: Date;
  readonly schedule: Pick<ScheduleRecord, 'name' | 'defrag'>;
  readonly cluster: Plan['cluster'];
  /** All active nodes, including this one. Each registers the operation, which blocks any other. */
  readonly nodes: readonly string[];
  /** The node that runs the steps. */
  readonly node: string;
  readonly memberList: MembersReply;
  /** The result of each node's last page check, including this node's. */
  readonly checked: readonly NodeDamage[];
}

/** Prefix of the plan's `by`, which lets an agent recognise its own operation after a restart. */
const scheduleRequesterPrefix = 'schedule ';

/**
 * Plans one member at a time, the leader last. Stricter than `kubectl etcd defrag`, because nobody is there to confirm
 * a risk: every member must be healthy and undamaged, and no alarm may be raised.
 * @returns a reason if it isn't safe now; undefined if there is too little to reclaim.
 */
export function planScheduledDefrag(spec: ScheduledDefragSpec): Plan | string | undefined {
  const { id, now, schedule, cluster, nodes, node, memberList, checked } = spec;
  const { members, alarms } = memberList;
  const ailing = members.find(({ learner, status }) => (learner ? status === undefined : status?.readMs === undefined));
  if (ailing !== undefined) return `member ${ailing.name || ailing.id} is unhealthy`;
  if (alarms[0] !== undefined) return `alarm ${alarms[0].alarm} is raised`;
  const known = members.flatMap(({ id: memberId, name, learner, clientUrls: [url], status }) =>
    learner || url === undefined || status === undefined
      ? []
      : [{ name, url, status, leads: status.leader === memberId }],
  );
  const least = (schedule.defrag?.freePercent ?? 100) / 100;
  const worthwhile = sortLeaderLast(
    known.filter(({ status }) => isWorthDefragmenting(status.dbSizeBytes, status.dbInUseBytes, least)),
  );
  if (worthwhile.length === 0) return undefined;
  const damage = whyTooDamagedToDefrag(checked);
  if (damage !== undefined) return damage;
  const risky = worthwhile.find(({ status }) => etcdVersionHasBehavior(status.version, 'appliesTwiceAfterDefrag'));
  if (risky !== undefined)
    return `etcd ${risky.status.version} may corrupt its data if it stops during the defragmentation`;
  const endpoints = known.map(({ name, url }) => ({ name, url }));
  const turns = worthwhile.map(({ name, url }) => ({
    node,
    member: { name, url },
    what: `rewrite the file of ${name} to release its free space, once all other members are healthy`.slice(0, 300),
    others: endpoints.filter((each) => each.url !== url),
  }));
  return {
    format: 1,
    id,
    kind: 'defrag',
    by: `${scheduleRequesterPrefix}${schedule.name}`,
    createdAt: now.toISOString(),
    cluster,
    title: `defragment ${worthwhile.map(({ name }) => name).join(', ')}`.slice(0, 300),
    nodes: [...nodes].sort(),
    phases: defragPhases(turns, endpoints),
  };
}
