import { randomBytes } from 'node:crypto';
import type { ScheduleRecord } from '../../core/backup/schedule.ts';
import { whyOutsideCluster } from '../../core/cluster-view/outside.ts';
import { etcdVersionHasBehavior } from '../../core/etcd-versions.ts';
import { Failure, formatFailureSummary, messageOf } from '../../core/failure.ts';
import {
  defragPhases,
  isWorthDefragmenting,
  sortLeaderLast,
  whyTooDamagedToDefrag,
  type NodeDamage,
} from '../../core/operation/defrag.ts';
import type { OperationOutcome } from '../../core/operation/journal.ts';
import { operationOpenedReply } from '../../core/operation/messages.ts';
import { operationPath } from '../../core/operation/paths.ts';
import { allSteps, type Plan } from '../../core/operation/plan.ts';
import type { MembersReply } from '../../core/protocol/messages.ts';
import type { BackupService } from '../backup/backups.ts';
import { fetchPeerBackupStates } from '../backup/peer-states.ts';
import { fetchClusterView } from '../backup/view-cluster.ts';
import { inspectMembers } from '../etcd/inspect-member.ts';
import { assertStepRequirements } from '../operation/needs.ts';
import { ownerOf, scheduleRequesterPrefix, type UnattendedOperations } from './unattended.ts';

/**
 * Defragments after a scheduled backup. It runs as an operation on all agents, so that nothing else stops a member
 * meanwhile and no two agents defragment at once. Never fails: the reason for skipping is recorded for the verdict.
 */
export class ScheduledDefrag {
  readonly #backups: BackupService;
  readonly #unattended: UnattendedOperations;

  constructor(backups: BackupService, unattended: UnattendedOperations) {
    this.#backups = backups;
    this.#unattended = unattended;
  }

  async afterBackup(schedule: ScheduleRecord, signal: AbortSignal): Promise<void> {
    const { attempts, parts } = this.#backups;
    const open = await parts.operations.store.open().catch(() => undefined);
    // With a store on each node, every node gets here. The one that is already defragmenting records the outcome.
    if (open?.plan.kind === 'defrag' && ownerOf(open.plan) !== undefined) return;
    const why = await this.#run(schedule, signal).catch((thrown: unknown) =>
      thrown instanceof Failure ? `${thrown.node ?? parts.node}: ${formatFailureSummary(thrown)}` : messageOf(thrown),
    );
    if (why !== undefined) parts.say(`schedule ${schedule.name} does not defragment now: ${why}`);
    const others = await fetchPeerBackupStates(parts.installation, signal).catch(() => []);
    if (!signal.aborted) await attempts.record({ work: 'defragmentation', of: schedule.name }, why, others);
  }

  /** @returns why it isn't safe to defragment now, if it isn't. */
  async #run(schedule: ScheduleRecord, signal: AbortSignal): Promise<string | undefined> {
    const { node, parts } = this.#backups;
    const { operations } = parts;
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
    if (typeof plan !== 'object') return plan;
    await assertStepRequirements(operations, plan, { steps: allSteps(plan), nodes });
    using _running = this.#unattended.attend();
    await operations.changes.run(() => operations.store.takeUp(plan));
    let outcome: OperationOutcome = 'withdrawn';
    try {
      for (const step of allSteps(plan)) {
        // Repeat this before each step: a node that has lost sight of this one releases its lock.
        await this.#lockOthers(plan, signal);
        outcome = 'abandoned';
        await this.#unattended.runStep(plan, step);
      }
      outcome = 'done';
    } finally {
      await this.#unattended.close(plan, outcome);
    }
    return undefined;
  }

  /** @throws {Failure} from the first node that is unreachable, has another operation, or has closed this one. */
  async #lockOthers(plan: Plan, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    const request = { method: 'POST', path: operationPath.operations, body: Buffer.from(JSON.stringify(plan)) };
    const answers = await this.#backups.parts.installation.askEach(request, operationOpenedReply, signal);
    const refused = [...answers.values()].find((answer) => answer instanceof Failure);
    if (refused !== undefined) throw refused;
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

/**
 * Plans one member at a time, the leader last. Stricter than `kubectl etcd defrag`, because nobody is there to confirm
 * a risk: every member must be healthy and undamaged, and no alarm may be raised.
 * @returns a reason if it isn't safe now; undefined if there is too little to reclaim.
 */
export function planScheduledDefrag(spec: ScheduledDefragSpec): Plan | string | undefined {
  const { id, now, schedule, cluster, nodes, node, memberList, checked } = spec;
  const { members, alarms } = memberList;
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
  const ailing = members.find(({ learner, status }) => (learner ? status === undefined : status?.readMs === undefined));
  if (ailing !== undefined) return `member ${ailing.name || ailing.id} is unhealthy`;
  if (alarms[0] !== undefined) return `alarm ${alarms[0].alarm} is raised`;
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
