/**
 * The connections to etcd that each kind of step depends on. Pure. The preflight tries them before anything stops, and
 * only a step with a row here can connect at all (`StepContextOf`). See agent/operation/steps/DESIGN.md.
 */
import type { NodeRequirement } from './needs.ts';
import type { MemberAddress } from './member-requests.ts';
import { allSteps, type NodeStep, type Plan } from './plan.ts';
import type { Step, StepKind, StepOfKind } from './steps.ts';

/** `own` is the member on the step's node, at its local URL. */
type Connection = 'own' | MemberAddress;

const ownMember = (): Connection[] => ['own'];
/** For a step that asks its member if it can, and also succeeds if it can't. */
const optional = (): Connection[] => [];

const connectionsByKind = {
  check: ({ endpoints }) => ['own', ...endpoints],
  settle: ({ endpoints, quorum }) => endpoints.filter(({ name }) => quorum?.including.includes(name) ?? true),
  defragment: ({ endpoints }) => endpoints.map(({ name, url }) => ({ name, url })),
  'catch-up': ({ ahead }) => ['own', ahead],
  'member-promote': ({ name }) => ['own', { name }],
  // The step needs only a quorum of the others, which the plan's `serving` assumption checks before a member stops.
  'member-remove': ownMember,
  'member-add': ownMember,
  'member-update': ownMember,
  'await-settings': ownMember,
  compact: ownMember,
  disarm: ownMember,
  write: ownMember,
  safeguard: optional,
  start: optional,
  'list-members': optional,
  'publish-authority': optional,
  'kubeadm-join': optional,
} satisfies { readonly [Kind in StepKind]?: (step: StepOfKind<Kind>) => readonly Connection[] };

export type ConnectingStepKind = keyof typeof connectionsByKind;

function connectionsOf(step: Step): readonly Connection[] {
  // The table maps each kind to its own function, but the compiler can't track that through a union.
  const rows = connectionsByKind as { readonly [Kind in StepKind]?: (step: Step) => readonly Connection[] };
  return rows[step.kind]?.(step) ?? [];
}

/** Steps after which a member has other certificates or addresses. Today's errors may be what they repair. */
const reconfiguringKinds: ReadonlySet<StepKind> = new Set([
  'exchange-certificates',
  'exchange-configuration',
  'exchange-files',
  'issue-certificates',
  'fetch-authority',
  'draft-configuration',
  'replace-addresses',
  'put-back-files',
  'kubeadm-join',
]);

/** Steps that etcd allows only to a known user, if its authentication is on. */
const kindsWithUser: ReadonlySet<StepKind> = new Set([
  'check',
  'compact',
  'disarm',
  'member-add',
  'member-promote',
  'member-remove',
  'member-update',
  'write',
]);

/** The connections that the pending steps on this node will make, as far as they can be tried now. */
export function connectionNeeds(plan: Plan, node: string, pendingSteps: readonly NodeStep[]): NodeRequirement[] {
  const reconfiguredNodes = allSteps(plan).flatMap((step) => (reconfiguringKinds.has(step.does.kind) ? step.node : []));
  if (reconfiguredNodes.includes(node)) return [];
  const connections = pendingSteps.flatMap((step) => (step.node === node ? connectionsOf(step.does) : []));
  // A plan doesn't say which node has which member, so any member may be on a node that is reconfigured.
  const members = reconfiguredNodes.length > 0 ? [] : connections.filter((connection) => connection !== 'own');
  const own = connections.includes('own');
  if (!own && members.length === 0) return [];
  return [
    {
      need: 'connections',
      own,
      members: [...new Map(members.map((member) => [`${member.name} ${member.url}`, member])).values()],
      nodes: plan.nodes,
      ...(pendingSteps.some((step) => step.node === node && kindsWithUser.has(step.does.kind)) && { needsUser: true }),
      getsNewData: allSteps(plan).some(
        (step) => step.node === node && (step.does.kind === 'build' || step.does.kind === 'set-aside'),
      ),
    },
  ];
}
