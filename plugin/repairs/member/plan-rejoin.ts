/**
 * The phases that bring a node back as a new member, with data copied from the others. Pure; also used by larger plans.
 */
import { posix } from 'node:path';
import { omitUndefined } from '../../../core/defined.ts';
import { formatInitialClusterFlag, type MemberIdentity } from '../../../core/operation/identity.ts';
import type { EtcdServers, Phase, Step } from '../../../core/operation/plan.ts';
import { type Workload, isApiServer, isControlPlane, isEtcd } from '../../../core/operation/workload.ts';
import {
  stopGracePeriodSeconds,
  createPhase,
  operationDirectories,
  mutatingPhaseOptions,
} from '../../operation/plan-parts.ts';
import type { NodeSetup } from './plan-setup.ts';
import { findStashedWorkload, rejoiningNodeWorkloads, type RejoiningNode } from './rejoining-node.ts';

/** The node through which membership changes are made. Its member is healthy and part of a quorum. */
export interface MembershipApiNode {
  readonly node: string;
  /** The member's name, and its client URL for other nodes. */
  readonly name: string;
  readonly url: string;
  readonly dbSizeBytes: number;
}

export interface RejoinPlanInput {
  readonly id: string;
  readonly by: string;
  readonly node: RejoiningNode;
  readonly through: MembershipApiNode;
  /** The node's old members, which are removed. */
  readonly stale: readonly MemberIdentity[];
  /**
   * The remaining members. Together with the new one they form --initial-cluster, which etcd checks against the member
   * list.
   */
  readonly others: readonly Pick<MemberIdentity, 'name' | 'peerUrls'>[];
  /**
   * The final member list, if more members will join after this one, so that the configuration can name them all.
   * Default: `others` plus the new member.
   */
  readonly atTheEnd?: readonly Pick<MemberIdentity, 'name' | 'peerUrls'>[];
  /** Join without a vote first. Requires that all members support learners (3.4 and later). */
  readonly asLearner: boolean;
  /** Remove the old member while it is still running, because the others need its vote for that. */
  readonly removeFirst?: boolean;
  /** Suffix for phase names, such as `-cp2`, when a plan rejoins several nodes. */
  readonly suffix?: string;
  /** What the node lacks. It is supplied before anything is stopped. */
  readonly setup?: NodeSetup;
  /** The new --etcd-servers for the node's API server; absent if unchanged. */
  readonly etcdServers?: EtcdServers | undefined;
}

/**
 * On a slow network (2 MB/s), copying a database of this size takes 250 s, after which kubeadm's startup probe kills
 * etcd.
 */
const longCopyBytes = 512 * 1024 * 1024;

/**
 * The phases from stopping the old member to starting the control plane. Steps that can fail on the node come before
 * the old member is removed.
 */
export function buildRejoinPhases(facts: RejoinPlanInput): Phase[] {
  const { node, stale, suffix = '', removeFirst = false } = facts;
  const { name } = node;
  const on = (...steps: readonly Step[]) => steps.map((does) => ({ node: name, does }));
  const through = (...steps: readonly Step[]) => steps.map((does) => ({ node: facts.through.node, does }));
  const phase = (word: string, what: string, steps: ReturnType<typeof on>, isFinal = false) =>
    createPhase(`${word}${suffix}`, what, steps, {
      ...mutatingPhaseOptions,
      ...(isFinal ? { servesNewData: true } : {}),
    });

  const remove = phase(
    'remove',
    `old member ${stale.map((member) => member.name || member.id).join(', ')} leaves the cluster`,
    through(...stale.map((member) => ({ kind: 'member-remove', member }) as const)),
    true,
  );
  const stopped = rejoiningNodeWorkloads(facts).some(isControlPlane)
    ? 'API server, controller-manager, scheduler, etcd'
    : 'etcd';
  const stop = phase('stop', stopped, on(...stopSteps(facts)));
  const places = operationDirectories(facts.id, node.places);
  const setAside = phase(
    'set-aside',
    `move ${node.places.dataDir}/member aside without replacement`,
    on({ kind: 'set-aside', places, hadMember: node.places.hasMember }),
  );
  const setUp = phase('set-up', setUpWords(facts), on(...setUpSteps(facts)));
  const apart = [stop, setAside, setUp];
  const isFinal = stale.length > 0;
  const phases = [
    ...(removeFirst ? [remove, ...apart] : [...apart, remove]),
    phase(
      'lift-fence',
      `lift the fence of ${node.fencedBy ?? ''}`,
      node.fencedBy === undefined ? [] : on({ kind: 'lift-fence', by: facts.by }),
      isFinal,
    ),
    phase('add', `${name} joins${facts.asLearner ? ' as a non-voting learner' : ''}`, through(addStep(facts)), isFinal),
    phase('start-etcd', 'etcd, empty, with all members as its initial cluster', on(startEtcd(facts)), isFinal),
    phase('catch-up', 'copy the data from the others', on(catchUp(facts)), isFinal),
    phase('list-members', 'restart etcd before it votes, with its final configuration', on(...listAll(facts)), isFinal),
    phase('promote', 'it votes, and confirms reads', through(promoteStep(facts)), true),
    phase('start-control-plane', 'API server, controller-manager, scheduler', on(...startControlPlane(facts)), true),
  ];
  return phases.filter(({ steps }) => steps.length > 0);
}

/** Runs before anything is stopped: checks that files can be moved and edited, and supplies what the node lacks. */
export function preparationPhases(facts: RejoinPlanInput): Phase[] {
  const { node, setup } = facts;
  const on = (...steps: readonly Step[]) => steps.map((does) => ({ node: node.name, does }));
  const { fetch, pairs = [] } = setup ?? {};
  return [
    createPhase('prepare', 'check that everything can be moved and edited', on(fileChangeDryRunStep(facts))),
    createPhase(
      'authority',
      `etcd's CA, including its private key, from ${fetch?.from ?? ''}`,
      fetch === undefined ? [] : on(fetch),
    ),
    createPhase(
      'certificates',
      `new, from etcd's CA: ${pairs.map(({ certFile }) => posix.basename(certFile)).join(', ')}`,
      pairs.length === 0 ? [] : on({ kind: 'issue-certificates', pairs: [...pairs] }),
    ),
  ].filter(({ steps }) => steps.length > 0);
}

/** A step that checks that all files can be moved and edited. */
export function fileChangeDryRunStep({ id, node, ...facts }: RejoinPlanInput): Step {
  const places = operationDirectories(id, node.places);
  return {
    kind: 'rehearse',
    places,
    workloads: [...rejoiningNodeWorkloads({ id, node })],
    // A drafted configuration already has the right flags.
    ...(facts.setup?.draft === undefined ? { etcdFlags: flagsOf({ node, ...facts }) } : {}),
  };
}

function setUpSteps({ id, node, setup }: RejoinPlanInput): Step[] {
  const { draft, exchanged = [] } = setup ?? {};
  const [etcd] = rejoiningNodeWorkloads({ id, node }).filter(isEtcd);
  return [
    ...(exchanged.length === 0 ? [] : [{ kind: 'exchange-certificates', pairs: [...exchanged] } satisfies Step]),
    ...(draft === undefined || etcd === undefined
      ? []
      : [{ kind: 'draft-configuration', workload: etcd, text: draft } satisfies Step]),
  ];
}

function setUpWords({ setup, through }: RejoinPlanInput): string {
  return [
    ...((setup?.exchanged ?? []).length === 0 ? [] : ['move the new certificates into place']),
    ...(setup?.draft === undefined ? [] : [`an etcd manifest, based on the one on ${through.node}`]),
  ].join('; ');
}

function stopSteps({ id, node, setup }: RejoinPlanInput): Step[] {
  // Whether a rollback should restart etcd. False if the node was fenced, has no data (etcd would start a new cluster),
  // has only a drafted configuration, or would split the cluster.
  const hadEtcd = node.places.hasMember && setup?.draft === undefined;
  const canRun = { etcd: hadEtcd && node.wouldSplit !== true, controlPlane: hadEtcd || setup?.draft !== undefined };
  const all = rejoiningNodeWorkloads({ id, node });
  const stopped = (workloads: readonly Workload[], startsAgain: boolean): Step[] =>
    workloads.length === 0
      ? []
      : [{ kind: 'stop', workloads: [...workloads], graceSeconds: stopGracePeriodSeconds, startsAgain }];
  // Workloads set aside by an earlier operation are already stopped.
  const runs = (which: (each: Workload) => boolean) =>
    all.filter((each) => which(each) && findStashedWorkload(each, node) === undefined);
  const isFenced = node.fencedBy !== undefined;
  return [
    ...stopped(runs(isControlPlane), canRun.controlPlane && !isFenced),
    ...stopped(runs(isEtcd), canRun.etcd && !isFenced),
  ];
}

function addStep({ node: { etcd }, asLearner }: RejoinPlanInput): Step {
  return { kind: 'member-add', name: etcd.name, peerUrls: etcd.peerUrls, asLearner };
}

function promoteStep({ node: { etcd } }: RejoinPlanInput): Step {
  return { kind: 'member-promote', name: etcd.name, peerUrls: etcd.peerUrls };
}

function startEtcd(facts: RejoinPlanInput): Step {
  const workloads = rejoiningNodeWorkloads(facts).filter(isEtcd);
  return {
    kind: 'start',
    workloads,
    // A drafted configuration already has the right flags.
    ...(facts.setup?.draft === undefined ? { etcdFlags: flagsOf(facts) } : {}),
    ...(copiesLong(facts) ? { copiesFirst: true } : {}),
  };
}

/**
 * Whether copying the database may outlast the startup probe. Applies only to learners, because resetting the probe
 * needs a restart and voters aren't restarted.
 */
function copiesLong({ asLearner, through }: RejoinPlanInput): boolean {
  return asLearner && through.dbSizeBytes >= longCopyBytes;
}

/**
 * Restarts a learner with its final configuration; this doesn't affect quorum. A member that joins directly as a voter
 * isn't restarted.
 */
function listAll(facts: RejoinPlanInput): Step[] {
  const { atTheEnd = [], others, asLearner } = facts;
  const othersCome = atTheEnd.length > others.length + 1;
  if (!asLearner || !(othersCome || copiesLong(facts))) return [];
  const etcdFlags = {
    ...flagsOf(facts),
    ...(othersCome ? { 'initial-cluster': formatInitialClusterFlag(atTheEnd) } : {}),
  };
  return [{ kind: 'list-members', workloads: rejoiningNodeWorkloads(facts).filter(isEtcd), etcdFlags }];
}

function catchUp({ id, node, through }: RejoinPlanInput): Step {
  const { name, url, dbSizeBytes: sizeBytes } = through;
  return { kind: 'catch-up', places: operationDirectories(id, node.places), ahead: { name, url }, sizeBytes };
}

function startControlPlane(facts: RejoinPlanInput): Step[] {
  const { etcdServers, node } = facts;
  const workloads = rejoiningNodeWorkloads(facts).filter(isControlPlane);
  const ready = workloads.some(isApiServer) && node.apiServer !== undefined ? { apiServer: node.apiServer } : {};
  const told = omitUndefined({ etcdServers });
  return workloads.length === 0 ? [] : [{ kind: 'start', workloads, ...ready, ...told }];
}

/**
 * The flags for joining. etcd joins only if --initial-cluster matches the cluster's members exactly. With any other
 * list, or with the cluster state `new`, an empty node would start its own cluster.
 */
function flagsOf({ node: { etcd }, others }: Pick<RejoinPlanInput, 'node' | 'others'>) {
  return {
    'initial-cluster': formatInitialClusterFlag([...others, etcd]),
    'initial-cluster-state': 'existing',
    // May be left over from a manual repair.
    'force-new-cluster': null,
  };
}
