/** Explains why a member is down. Evidence on its disk takes precedence over its log. Pure. */
import type { NodeState } from '../../../core/operation/messages.ts';
import { shell } from '../../../core/shell.ts';
import type { ReachedNode } from '../../inspect/facts.ts';
import { repairsFor, whyStopped, type Ailment, type Stopped } from './why-stopped.ts';

export interface Down extends Stopped {
  /** The fix for this node, assuming that the cluster has quorum. */
  readonly repairs: readonly string[];
  /** Whether `member start` alone may fix it. */
  readonly mayStart: boolean;
}

const damage = new Set([
  'member-damaged',
  'database-stale',
  'not-a-database',
  'snapshot-damaged',
  'wal-damaged',
  'wal-missing',
  'log-behind-database',
]);

/** These diagnoses rest only on etcd's log or its silence, so they may be wrong or out of date. */
const doubtful = new Set<Ailment>([
  'stopped',
  'silent',
  'data-damaged',
  'port',
  'memory',
  'disk-full',
  'configuration',
]);

/** Returns undefined if the member responds. */
export function whyDown({ name, details, state }: ReachedNode): Down | undefined {
  const logged = whyStopped(details);
  if (logged === undefined) return undefined;
  const { ailment, text } = logged;
  const isOpenToDoubt = doubtful.has(ailment);
  if (isOpenToDoubt && state?.places?.hasMember === false) {
    const found = { ailment: 'data-missing', text: `${text}; no data in ${state.places.dataDir}` } as const;
    return { ...found, repairs: repairsFor(name, found, details), mayStart: false };
  }
  const noRaft = state?.noRaft;
  if (isOpenToDoubt && noRaft !== undefined && damage.has(noRaft.reason)) {
    const found = { ailment: 'data-damaged', text: `${text}; ${noRaft.what}` } as const;
    return { ...found, repairs: repairsFor(name, found, details), mayStart: false };
  }
  const listed = state?.members?.find(({ id }) => id === state.raft?.memberId);
  // The data is another member's copy only if this node's own member is also listed. Otherwise the member was just
  // renamed.
  const own = state?.members?.find((member) => member.name === details.etcd?.name);
  if (isOpenToDoubt && listed !== undefined && own !== undefined && own.name !== listed.name) {
    const found = { ailment: 'not-a-member', text: `${text}; its data is that of member ${listed.name}` } as const;
    return { ...found, repairs: repairsFor(name, found, details), mayStart: false };
  }
  // Require an error from etcd: file modes alone prove nothing, because etcd may run as root.
  if (isOpenToDoubt && /permission denied|operation not permitted/i.test(text))
    return notAllowed(name, text, details.etcd?.dataDir ?? '', state);
  const mayStart = isOpenToDoubt && state?.raft !== undefined;
  return { ...logged, repairs: repairsFor(name, logged, details), mayStart };
}

function notAllowed(node: string, logged: string, dataDir: string, state: NodeState | undefined): Down {
  const denied = state?.denied;
  const [file] = denied?.files ?? [];
  if (denied === undefined || file === undefined)
    return {
      ailment: 'stopped',
      text: `${logged}; it lacks a permission, which does not harm its data`,
      repairs: [
        `on ${node}: give etcd's user the file that it names; for its data: ${shell`chown -R USER ${dataDir}`}`,
      ],
      mayStart: state?.raft !== undefined,
    };
  const owner = `${denied.uid}:${denied.gid}`;
  return {
    ailment: 'stopped',
    text: `${logged}; ${file.path} belongs to user ${file.uid} and has mode ${file.mode.toString(8)}, but etcd's directory belongs to user ${denied.uid}`,
    repairs: [`on ${node}: ${shell`chown -R ${owner} ${dataDir} && chmod -R u+rwX ${dataDir}`}; the data is intact`],
    mayStart: state?.raft !== undefined,
  };
}
