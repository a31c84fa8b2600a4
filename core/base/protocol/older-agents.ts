/**
 * What an older agent's answers mean: that it doesn't know a request, the sentences that it sends in place of newer
 * fields, and the refusals for what it can't do. See "Older agents" in the DESIGN.md of the agent's routes.
 */
import { advise, exitCode, Failure, type FailureDetails, formatFailureSummary } from '../errors/failure.ts';
import { upgradeAgentsAdvice } from '../versions/upgrade-advice.ts';
import type { NodeWarning } from './node-warnings.ts';

/** Whether a request failed because the agent doesn't support it. Such a failure says nothing about the node. */
export function isAgentTooOld(error: unknown): boolean {
  return error instanceof Failure && error.reason === 'unknown-request';
}

/** Says in one line why a request failed. */
export function whyAgentFailed(failure: Failure): string {
  return isAgentTooOld(failure) ? 'its agent is too old' : formatFailureSummary(failure);
}

/** Replaces an older agent's own advice to upgrade, which doesn't work without an API server. */
export function withUpgradeAdvice(failure: Failure): Failure {
  if (!isAgentTooOld(failure)) return failure;
  const { reason, what, node, exit } = failure;
  const why = 'the agent is older than this plugin';
  return new Failure({ reason, what, node, exit, why, next: upgradeAgentsAdvice });
}

const refused = { reason: 'protocol-mismatch', exit: exitCode.refused } as const;
const why = 'its version is too old';

/** The reasons and exit codes differ because they were released that way. A new row copies those of `plan`. */
const missingFeatures = {
  plan: { ...refused, reason: 'agent-too-old', what: 'the agent is too old for this plan' },
  fact: { reason: 'unknown-request', what: 'this agent is too old to report this' },
  otherEtcd: { reason: 'unknown-request', what: 'this agent is too old for --etcd' },
  drill: { reason: 'unknown-request', what: 'the snapshot restores, but this agent is too old for --api-server' },
  settings: { ...refused, reason: 'unknown-request', what: "its agent is too old to read etcd's settings" },
  fence: { ...refused, reason: 'cannot-fence', what: 'this agent is too old to accept a fence from an access file' },
  stopApiServer: { ...refused, what: 'its agent is too old to stop the API server' },
  renewAll: { ...refused, what: "its agent can only renew etcd's own certificates", why },
  backdateCa: { ...refused, what: 'its agent cannot backdate a CA', why },
  join: { ...refused, reason: 'agent-too-old', what: 'its agent is too old to join a reinstalled node' },
  replaceCa: {
    ...refused,
    what: 'the agent is too old to replace the CA',
    next: advise`nothing was changed; update the agents first: $ kubectl etcd install`,
  },
  roles: {
    ...refused,
    what: 'the agent cannot issue access files with a role',
    why: 'the agent is too old for --role, and issued an admin certificate instead, which was not saved',
  },
} satisfies Record<string, FailureDetails>;

/** The failure for an agent that lacks a feature. Unless the row or `details` say otherwise, it advises an upgrade. */
export function tooOldFailure(
  feature: keyof typeof missingFeatures,
  node: string | undefined,
  details: Partial<Pick<FailureDetails, 'what' | 'why' | 'next' | 'cause'>> = {},
): Failure {
  return new Failure({ next: upgradeAgentsAdvice, ...missingFeatures[feature], node, ...details });
}

/** Sets `timedOut` from the failure's text. */
export function withDecodedTimeout<Summary extends Pick<FailureDetails, 'reason' | 'why' | 'timedOut'>>(
  record: Summary,
): Summary {
  return record.reason === 'etcd-silent' && record.why?.startsWith('no answer within') === true
    ? { timedOut: true, ...record }
    : record;
}

const legacyPhrases = [
  ['second-manifest', 'is a second manifest of etcd'],
  ['unreadable-manifest', 'cannot read the static manifest'],
  ['other-etcd', 'is another etcd of this node'],
] as const;

export function decodeWarnings(details: {
  readonly warnings: readonly string[];
  readonly typedWarnings?: readonly NodeWarning[] | undefined;
}): readonly NodeWarning[] {
  return (
    details.typedWarnings ??
    details.warnings.map((text) => ({
      kind: legacyPhrases.find(([, phrase]) => text.includes(phrase))?.[0] ?? 'general',
      text,
    }))
  );
}

/** The paths of the manifests that couldn't be read. Empty strings stand for paths that an older agent didn't name. */
export function decodeUnreadableFiles(manifests: {
  readonly unreadable: readonly string[];
  readonly unreadableFiles?: readonly string[] | undefined;
}): readonly string[] {
  return manifests.unreadableFiles ?? manifests.unreadable.map((text) => /(\/\S+):/.exec(text)?.[1] ?? '');
}
