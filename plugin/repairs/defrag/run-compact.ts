import type { Message } from '../../../core/advice.ts';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, exitCode, type ExitCode, wrongUsageFailure } from '../../../core/failure.ts';
import type { PreflightRequest } from '../../../core/operation/needs.ts';
import { revisionHistory, maintenancePath, type RevisionHistory } from '../../../core/protocol/maintenance.ts';
import { findWritableMemberNode } from '../../cluster/inspect-cluster.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { runPreflightAndWarn } from '../../operation/needs.ts';
import { validateConfirmationFlags, confirmDestructiveAction } from '../../report/ask.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { adviceAfterCompaction } from './defrag-advice.ts';
import type { CompactFlags } from './flags.ts';

/** Generous, because etcd compacts gigabytes of history in small batches. */
const compactedWithinMs = 30 * 60_000;

/** `compact`: shows how much history will be removed, asks for confirmation, and compacts all members. */
export async function runCompact({ flags, context, open }: CommandInput<CompactFlags>): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  validateConfirmationFlags(flags);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  const node = await findWritableMemberNode(connection, signal);
  const before = await askAgent(connection, node, { target: maintenancePath.history, schema: revisionHistory }, signal);
  progress.end();
  const { name } = connection.cluster;
  const plan = planCompact(before, flags.revision);
  const print = (outcome: string, now: RevisionHistory, text: Message) =>
    terminal.printAdvice(
      format === 'table' ? advise`${text}\n` : formatValue({ cluster: name, outcome, ...now }, format),
      format,
    );
  if (plan === undefined) {
    const text = advise`Nothing to do: history before revision ${before.oldestRevision} is already gone. To remove all of it: $ kubectl etcd compact --revision latest`;
    print('nothing-to-do', before, text);
    return exitCode.done;
  }
  const needs: PreflightRequest = {
    purpose: 'the compaction',
    ...omitUndefined({ etcd: connection.etcd }),
    needs: [{ need: 'space-to-compact' }],
  };
  await runPreflightAndWarn(connection, new Map(connection.nodes.map((each) => [each.name, needs])), context);
  const lines = planLines(plan, before, name);
  if (flags.dryRun === true) {
    print('dry-run', { ...before, nextRevision: plan.revision }, lines);
    return exitCode.done;
  }
  terminal.note(`${lines}\n`);
  await confirmDestructiveAction(flags, { terminal, cluster: name, signal });
  using working = new Progress(terminal, `removing history up to revision ${plan.revision}`);
  const send = { method: 'POST', json: { revision: plan.revision } } as const;
  const request = { target: maintenancePath.compact, schema: revisionHistory, send, withinMs: compactedWithinMs };
  const after = await askAgent(connection, node, request, signal);
  working.end();
  const nodes = connection.nodes.map((each) => each.name);
  print(
    'compacted',
    after,
    advise`Removed the history of ${name} up to revision ${plan.revision}. ${adviceAfterCompaction(after, nodes)}`,
  );
  return exitCode.done;
}

function planLines({ revision, isMore }: CompactPlan, { oldestRevision }: RevisionHistory, cluster: string): string {
  return [
    `Remove the history of ${cluster} from revision ${oldestRevision} to ${revision}`,
    '  only overwritten and deleted versions are removed; no object is lost',
    isMore
      ? '  this is more than the API servers remove: clients that watch or list from an older revision have to start again'
      : '  the API servers would do the same at their next compaction',
  ].join('\n');
}

// Chooses the revision to compact to. Pure.

interface CompactPlan {
  /** Older history is removed; this revision stays readable. */
  readonly revision: number;
  /**
   * Whether this removes more history than the API servers would, so that some of their clients must restart their
   * watches.
   */
  readonly isMore: boolean;
}

/**
 * @param wanted `latest`, a revision, or undefined for the API servers' next compaction.
 * @returns undefined if that history is already compacted.
 * @throws {Failure} exit code 2.
 */
export function planCompact(history: RevisionHistory, wanted: string | undefined): CompactPlan | undefined {
  const { oldestRevision, nextRevision } = history;
  const revision = wanted === undefined ? nextRevision : revisionOf(wanted, history);
  if (revision === undefined)
    throw wrongUsageFailure({
      reason: 'no-compaction-known',
      what: 'no API server has compacted this etcd yet, so there is no default for --revision',
      why: 'API servers start compacting within ten minutes. If none uses this etcd, decide how much history its clients need',
      next: advise`--revision latest removes all history; --revision N keeps everything since N (${history.revision} is the newest)`,
    });
  return revision <= oldestRevision ? undefined : { revision, isMore: revision > (nextRevision ?? 0) };
}

function revisionOf(wanted: string, { revision: newest }: RevisionHistory): number {
  if (wanted === 'latest') return newest;
  const revision = /^\d{1,15}$/.test(wanted) ? Number(wanted) : 0;
  if (revision >= 1 && revision <= newest) return revision;
  throw wrongUsageFailure({
    reason: 'unknown-revision',
    what: `--revision ${JSON.stringify(wanted)} is not a revision of this etcd`,
    next: `use a number from 1 to ${newest}, or latest`,
  });
}
