/** The output of `kubectl etcd status -o json`, a contract with scripts: fields are only added. Unknown values are null, not absent. */
import type { BackupVerdict } from '../../core/backups/verdict.ts';
import type { ReportedBackupProblem } from '../diagnosis/restorable-text.ts';
import { exitCode, type ExitCode } from '../../core/base/errors/failure.ts';
import type { ApiServerView } from '../connect/agent/connection.ts';
import type { DirectAccessSummary, Problem } from '../diagnosis/access.ts';

/**
 * Describes etcd only. Missing or outdated agents are listed as problems but don't affect health, because the cluster
 * works without them. An operation that keeps an API server stopped makes the cluster `degraded`.
 * - `quorum-lost`: no answering member can write.
 * - `divided`: the members form several clusters, and it is unclear which is the right one.
 * - `abandoned`: the only members in sight were left out by an operation, and have missed their fence.
 * - `unknown`: no member returned the member list and the agents' reports don't prove quorum loss; or a member lists
 *   only itself and nothing is known about the other nodes; or the members in --endpoints show no quorum, and the others
 *   may have one.
 */
export type Health = 'healthy' | 'degraded' | 'quorum-lost' | 'divided' | 'abandoned' | 'unknown';

export interface StatusDocument {
  readonly health: Health;
  /** Present only if every node reports that its API server is down. */
  readonly noApiServer?: true;
  /** Present only if there was no agent to ask. */
  readonly apiServerView?: ApiServerView;
  readonly cluster: { readonly name: string; readonly uid: string | null; readonly etcdClusterId: string | null };
  /** Null if it is unclear which members form the cluster. */
  readonly quorum: Quorum | null;
  /** Sorted by node name. */
  readonly members: readonly MemberRow[];
  readonly nodes: readonly NodeRow[];
  readonly nodesWithoutMember: readonly string[];
  readonly agents: {
    readonly missing: readonly string[];
    readonly notReady: readonly string[];
    /** Nodes whose agent version differs from the plugin's. */
    readonly otherVersion: readonly string[];
  };
  /** How the agents can be reached while the API server is down. */
  readonly access: DirectAccessSummary;
  /** Null if no agent reported a backup state. */
  readonly backups: BackupsSummary | null;
  /** The checks that were skipped, because an agent didn't answer in time. Absent if there are none. */
  readonly notChecked?: readonly SkippedCheck[];
  /** The most urgent first. */
  readonly problems: readonly Problem[];
}

export interface SkippedCheck {
  /** `restarts`: whether a member keeps restarting, or has restarted with data missing. */
  readonly what: 'backups' | 'restarts';
  readonly why: string;
  /** Set if only this node's part is missing. */
  readonly node?: string;
  /** Set if the answer came too late. */
  readonly timedOut?: true;
  /** Set if the caller's role may not ask. */
  readonly isForbidden?: true;
}

export interface BackupsSummary {
  readonly verdict: BackupVerdict['verdict'];
  readonly problems: readonly ReportedBackupProblem[];
  /** The newest moment that can be restored from a complete, undamaged chain of the agents' backups. */
  readonly newestVerified: {
    readonly name: string;
    readonly store: string;
    readonly time: string;
    readonly ageSeconds: number;
    readonly revision: number;
  } | null;
  /** What the scheduled backups are enough for, besides a restore; null if that isn't known. */
  readonly scope?: NonNullable<BackupVerdict['scope']> | null;
  readonly schedules: number;
  /** Names of schedules that have missed a backup. */
  readonly overdue: readonly string[];
  /** Schedules whose newest backups cannot be restored. */
  readonly broken: readonly {
    readonly schedule: string;
    readonly node: string | null;
    readonly file: string;
    readonly why: string;
  }[];
  /** Failed backups that no later backup has made up for. */
  readonly failing: readonly { readonly schedule: string; readonly node: string; readonly what: string }[];
}

/** Counts voting members only: learners have no vote. */
export interface Quorum {
  readonly members: number;
  /** A majority of the members. */
  readonly needed: number;
  /** Members that answer, know a leader, confirm reads, and have no alarm or error. */
  readonly healthy: number;
  /**
   * Members that answer and know a leader; one with an alarm still votes. At least `needed` if any member confirms a
   * read.
   */
  readonly voting: number;
  /** How many more voting members can fail before writes stop. Members with a CORRUPT alarm don't count. */
  readonly canLose: number;
  /** How many members --endpoints doesn't lead to. If set, `voting` and `canLose` are lower bounds. */
  readonly unknown?: number;
  /** Set if no member list could be read, so that `members` and `needed` come from the number of nodes. */
  readonly isEstimate?: true;
}

export interface MemberRow {
  /** Empty if the member was added but never started. */
  readonly name: string;
  readonly id: string | null;
  /** Null if neither the member's name nor its addresses match a node. */
  readonly node: string | null;
  readonly endpoint: string | null;
  readonly peerUrls: readonly string[];
  /** Null if --endpoints doesn't lead to the member. */
  readonly healthy: boolean | null;
  /** The member's state in a few words, such as `healthy`. */
  readonly status: string;
  /** Set if etcd's own authentication locks out the agent. */
  readonly authRequired?: true;
  readonly leader: boolean;
  readonly learner: boolean;
  readonly knowsLeader: boolean;
  readonly started: boolean;
  readonly version: string | null;
  readonly dbSizeBytes: number | null;
  readonly dbInUseBytes: number | null;
  readonly quotaBytes: number | null;
  readonly raftTerm: number | null;
  readonly raftIndex: number | null;
  readonly raftAppliedIndex: number | null;
  /** Raft entries between the member's applied index and the leader's log (or the longest log, without a leader). */
  readonly lag: number | null;
  readonly revision: number | null;
  readonly readMs: number | null;
  /** Only this member's alarms, although etcd reports every alarm through every member. */
  readonly alarms: readonly string[];
  /** Errors that the member reports, or why it didn't answer. */
  readonly errors: readonly string[];
  readonly agent: NodeAgent | null;
}

export interface NodeAgent {
  readonly pod: string;
  readonly ready: boolean;
  readonly version: string | null;
  /** Why the agent is not ready. */
  readonly reason: string | null;
}

export interface NodeRow {
  readonly name: string;
  readonly controlPlane: boolean;
  readonly memberId: string | null;
  readonly agent: NodeAgent | null;
}

/** 0 healthy, 3 degraded, 4 quorum lost, 1 divided, abandoned or unknown. */
export function exitCodeOfHealth(health: Health): ExitCode {
  switch (health) {
    case 'healthy':
      return exitCode.done;
    case 'degraded':
      return exitCode.degraded;
    case 'quorum-lost':
      return exitCode.quorumLost;
    case 'divided':
    case 'abandoned':
    case 'unknown':
      return exitCode.failed;
  }
}
