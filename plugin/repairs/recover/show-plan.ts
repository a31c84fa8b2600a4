/** The text of a recovery's plan, and of its preview with `--method restore`. Pure. */
import { dataOverheadBytes } from '../../../core/cluster/operation/needs-of.ts';
import { allSteps, type Plan } from '../../../core/cluster/operation/plan.ts';
import type { SurvivorCandidate } from '../../cluster/survivors/choose-survivor.ts';
import { lastCommittedEntry } from '../../cluster/survivors/rank.ts';
import { unfencedNodesText, unfencedWarnings } from '../../operation/fences.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatSize } from '../../report/units.ts';
import { imageEvictionWarnings } from '../image-risk.ts';
import { describeMixedVersions } from '../mixed-versions.ts';
import { nodesToFence, describeLeftOut } from '../restore/left-out.ts';
import { uncomparedData } from './method.ts';
import { raisedVersionLines, restoreMethodLines } from './older-members.ts';
import type { RecoveryInput } from './refusals.ts';

/** The plan as shown before confirmation. */
export function formatRecoveryPlan(plan: Plan, recovery: RecoveryInput): string {
  const {
    survivor,
    candidates,
    others,
    participants,
    blockedNodes,
    leftOut,
    agentlessMembers = [],
    revisionBump,
  } = recovery;
  const { name, raft, places } = survivor;
  const rejoiningNodes = others.filter((node) => !blockedNodes.has(node.name)).map((node) => node.name);
  const releasesLeases = allSteps(plan).some(({ does }) => does.kind === 'start' && does.releasesLeases === true);
  return joinWithNewlines([
    `Recover ${plan.cluster.name} from ${name}: start a one-member cluster with its data (revision ${raft.revision})` +
      (rejoiningNodes.length === 0 ? '' : `, then bring back ${rejoiningNodes.join(', ')}`),
    '  no snapshot is needed',
    ...describeMixedVersions([survivor, ...others]).map((line) => `  ${line}`),
    ...(leftOut.length === 0 ? [] : [`  ${describeLeftOut(leftOut)}`]),
    '',
    ...candidateTable(candidates, name).map((line) => `  ${line}`),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    `  This uses a copy (${formatSize(places.usedBytes)}); the old data stays on the nodes until you delete it.`,
    ...(revisionBump.why === undefined ? [] : [`  ${revisionBump.why}`]),
    ...uncommittedEntryLines(survivor).map((line) => `  ${line}`),
    ...(releasesLeases ? ['  Expired leader leases are released, so that the controllers start at once.'] : []),
    ...warningLines(recovery),
    ...[...raisedVersionLines(recovery), ...restoreMethodLines(recovery)].map((line) => `  ${line}`),
    ...agentlessMembers.map((member) => `  warning: ${member} leaves the cluster; ${unfencedNodesText('its machine')}`),
    ...participants
      .flatMap((nodeState) => {
        const dataBytes = nodeState.node === name ? places.usedBytes + dataOverheadBytes : 0;
        return imageEvictionWarnings(nodeState, { dataBytes, stateBytes: 0 });
      })
      .map((warning) => `  warning: ${warning}`),
    '',
  ]);
}

/** Reports the number of log entries that may or may not have been committed. */
export function uncommittedEntryLines({
  name,
  raft: { entriesAboveCommit: entryCount = 0 },
}: RecoveryInput['survivor']): string[] {
  if (entryCount === 0) return [];
  const [entries, outcome] =
    entryCount === 1 ? ['entry', 'it is kept, as its write'] : ['entries', 'they are kept, as their writes'];
  return [
    `${name} holds ${entryCount} ${entries} in its log that may not be committed: ${outcome} may have been acknowledged.`,
  ];
}

interface RestorePreview {
  readonly cluster: string;
  /** The file that the survivor's data would be saved to. */
  readonly file: string;
  /** The nodes that would be restored. */
  readonly targetNodes: readonly string[];
}

/** The dry run of `--method restore`. The real restore plan needs the saved file, so it can't be shown yet. */
export function formatRestorePreview(recovery: RecoveryInput, { cluster, file, targetNodes }: RestorePreview): string {
  const { survivor, candidates, leftOut } = recovery;
  const { name, raft, places } = survivor;
  return joinWithNewlines([
    `Recover ${cluster} from ${name} with a restore (--method restore): new IDs, and higher revisions than clients have seen`,
    ...(leftOut.length === 0 ? [] : [`  ${describeLeftOut(leftOut)}`]),
    '',
    ...candidateTable(candidates, name).map((line) => `  ${line}`),
    '',
    `  would save the data of ${name} (revision ${raft.revision}; at most ${formatSize(places.usedBytes)}) to ${file}, then restore it to ${targetNodes.join(', ')}`,
    ...uncommittedEntryLines(survivor).map((line) => `  ${line}`),
    '  Nothing was saved. The restore plan is made from that file, and shown before anything stops.',
    ...unfencedWarnings({ leftOut: nodesToFence(leftOut) }).map((warning) => `  warning: ${warning}`),
    ...warningLines(recovery),
    ...uncomparedData(recovery).losses.map((loss) => `  warning: this loses ${loss}`),
    '',
  ]);
}

/** `formatRestorePreview` for `-o json` and `-o yaml`. */
export function buildRestorePreviewDocument(
  { survivor, candidates, leftOut }: RecoveryInput,
  { file, targetNodes }: RestorePreview,
) {
  return {
    kind: 'recover',
    method: 'restore',
    why: null,
    survivor: survivor.name,
    candidates: candidates.map(({ node, raft }) => ({
      node,
      committed: lastCommittedEntry(raft),
      revision: raft.revision,
      newestEntry: raft.lastEntry ?? null,
      read: raft.source,
    })),
    wouldSave: file,
    nodes: targetNodes,
    leftOut,
  };
}

function warningLines(recovery: RecoveryInput): string[] {
  const { blockedNodes } = recovery;
  return [
    ...uncomparedData(recovery).warnings,
    ...[...blockedNodes].map(
      ([node, failures]) => `${node} stays stopped: ${failures.map(({ what }) => what).join('; ')}`,
    ),
  ].map((warning) => `  warning: ${warning}`);
}

function candidateTable(candidates: readonly SurvivorCandidate[], survivorName: string): string[] {
  return renderTable(
    [
      { header: 'node', cell: ({ node }: SurvivorCandidate) => (node === survivorName ? `${node} *` : node) },
      { header: 'committed', cell: ({ raft }) => String(lastCommittedEntry(raft)) },
      {
        header: 'newest entry',
        cell: ({ raft: { lastEntry } }) =>
          lastEntry === undefined ? '' : `${lastEntry.index} of term ${lastEntry.term}`,
      },
      { header: 'revision', cell: ({ raft }) => String(raft.revision) },
      { header: 'read', cell: ({ raft }) => (raft.source === 'live' ? 'from etcd' : 'from its disk') },
    ],
    candidates,
  );
}
