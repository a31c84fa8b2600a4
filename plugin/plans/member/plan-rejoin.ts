/** The phases that bring a node's member back, new and with the data of the others. Pure; also a part of larger plans. */
import { posix } from 'node:path';
import { defined } from '../../../core/defined.ts';
import { initialClusterOf, type MemberIdentity } from '../../../core/operation/identity.ts';
import type { Phase } from '../../../core/operation/plan.ts';
import type { EtcdServers, Step } from '../../../core/operation/steps.ts';
import type { Workload } from '../../../core/operation/workload.ts';
import {
  graceSeconds,
  isApiServer,
  isControlPlane,
  isEtcd,
  phaseOf,
  placesFor,
  touchesNode,
} from '../../operation/plan-parts.ts';
import type { NodeSetup } from './plan-setup.ts';
import { findSetAside, workloadsOf, type RejoiningNode } from './rejoining-node.ts';

/** The node through which the membership is changed: its own member is well, and part of a quorum. */
export interface ThroughNode {
  readonly node: string;
  /** Its member's name, and where it serves the other nodes. */
  readonly name: string;
  readonly url: string;
  readonly dbSizeBytes: number;
}

export interface RejoinFacts {
  readonly id: string;
  readonly by: string;
  readonly node: RejoiningNode;
  readonly through: ThroughNode;
  /** Members that are listed for this node: they leave. */
  readonly stale: readonly MemberIdentity[];
  /** The members that stay: with the new one the initial cluster that etcd holds against what the others list. */
  readonly others: readonly Pick<MemberIdentity, 'name' | 'peerUrls'>[];
  /** All members once the operation is done, where more join after this one: what starts etcd is to name them all. Absent: `others` and the new one. */
  readonly atTheEnd?: readonly Pick<MemberIdentity, 'name' | 'peerUrls'>[];
  /** Without a vote at first: where all members know of learners (3.4 and later). */
  readonly asLearner: boolean;
  /** The old member leaves while it still runs: without its vote the others could not decide that. */
  readonly removeFirst?: boolean;
  /** Added to the names of the phases, where a plan brings back several nodes: `-cp2`. */
  readonly suffix?: string;
  /** What the node lacks, and is brought there before anything is stopped. */
  readonly furnishing?: NodeSetup;
  /** What its API server is told of when it is started; absent where that stays as it is. */
  readonly etcdServers?: EtcdServers | undefined;
}

/** At 2 MB/s, a slow network, this takes 250 s, after which kubeadm's startup probe ends etcd. */
const longCopyBytes = 512 * 1024 * 1024;

/** The phases from stopping the old member to starting the control plane. Whatever can fail on the node comes before the old member leaves. */
export function rejoinPhases(facts: RejoinFacts): Phase[] {
  const { node, stale, suffix = '', removeFirst = false } = facts;
  const { name } = node;
  const on = (...steps: readonly Step[]) => steps.map((does) => ({ node: name, does }));
  const through = (...steps: readonly Step[]) => steps.map((does) => ({ node: facts.through.node, does }));
  const phase = (word: string, what: string, steps: ReturnType<typeof on>, isFinal = false) =>
    phaseOf(`${word}${suffix}`, what, steps, { ...touchesNode, ...(isFinal ? { servesNewData: true } : {}) });

  const remove = phase(
    'remove',
    `old member ${stale.map((member) => member.name || member.id).join(', ')} leaves the cluster`,
    through(...stale.map((member) => ({ kind: 'member-remove', member }) as const)),
    true,
  );
  const stop = phase('stop', 'API server, controller-manager, scheduler, etcd', on(...stopSteps(facts)));
  const places = placesFor(facts.id, node.places);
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

/** While all still runs: what will be moved and edited can be, and what the node lacks comes there. */
export function preparePhases(facts: RejoinFacts): Phase[] {
  const { node, furnishing } = facts;
  const on = (...steps: readonly Step[]) => steps.map((does) => ({ node: node.name, does }));
  const { fetch, pairs = [] } = furnishing ?? {};
  return [
    phaseOf('prepare', 'check that everything can be moved and edited', on(rehearsal(facts))),
    phaseOf(
      'authority',
      `etcd's CA, including its private key, from ${fetch?.from ?? ''}`,
      fetch === undefined ? [] : on(fetch),
    ),
    phaseOf(
      'certificates',
      `new, from etcd's CA: ${pairs.map(({ certFile }) => posix.basename(certFile)).join(', ')}`,
      pairs.length === 0 ? [] : on({ kind: 'issue-certificates', pairs: [...pairs] }),
    ),
  ].filter(({ steps }) => steps.length > 0);
}

/** Whether everything that will be moved and edited can be. */
export function rehearsal({ id, node, ...facts }: RejoinFacts): Step {
  const places = placesFor(id, node.places);
  return {
    kind: 'rehearse',
    places,
    workloads: [...workloadsOf({ id, node })],
    // A draft says already what it is to say.
    ...(facts.furnishing?.draft === undefined ? { etcdFlags: flagsOf({ node, ...facts }) } : {}),
  };
}

function setUpSteps({ id, node, furnishing }: RejoinFacts): Step[] {
  const { draft, exchanged = [] } = furnishing ?? {};
  const [etcd] = workloadsOf({ id, node }).filter(isEtcd);
  return [
    ...(exchanged.length === 0 ? [] : [{ kind: 'exchange-certificates', pairs: [...exchanged] } satisfies Step]),
    ...(draft === undefined || etcd === undefined
      ? []
      : [{ kind: 'draft-configuration', workload: etcd, text: draft } satisfies Step]),
  ];
}

function setUpWords({ furnishing, through }: RejoinFacts): string {
  return [
    ...((furnishing?.exchanged ?? []).length === 0 ? [] : ['move the new certificates into place']),
    ...(furnishing?.draft === undefined ? [] : [`an etcd manifest, based on the one on ${through.node}`]),
  ].join('; ');
}

function stopSteps({ id, node, furnishing }: RejoinFacts): Step[] {
  // What a fence has stopped stays so; without data etcd would make a cluster of its own, and a draft is nothing that ran.
  const hadEtcd = node.places.hasMember && furnishing?.draft === undefined;
  const canRun = { etcd: hadEtcd, controlPlane: hadEtcd || furnishing?.draft !== undefined };
  const all = workloadsOf({ id, node });
  const stopped = (workloads: readonly Workload[], startsAgain: boolean): Step[] =>
    workloads.length === 0 ? [] : [{ kind: 'stop', workloads: [...workloads], graceSeconds, startsAgain }];
  // What put them aside has seen them stop.
  const runs = (which: (each: Workload) => boolean) =>
    all.filter((each) => which(each) && findSetAside(each, node) === undefined);
  const isFenced = node.fencedBy !== undefined;
  return [
    ...stopped(runs(isControlPlane), canRun.controlPlane && !isFenced),
    ...stopped(runs(isEtcd), canRun.etcd && !isFenced),
  ];
}

function addStep({ node: { etcd }, asLearner }: RejoinFacts): Step {
  return { kind: 'member-add', name: etcd.name, peerUrls: etcd.peerUrls, asLearner };
}

function promoteStep({ node: { etcd } }: RejoinFacts): Step {
  return { kind: 'member-promote', name: etcd.name, peerUrls: etcd.peerUrls };
}

function startEtcd(facts: RejoinFacts): Step {
  const workloads = workloadsOf(facts).filter(isEtcd);
  return {
    kind: 'start',
    workloads,
    // A draft says it already.
    ...(facts.furnishing?.draft === undefined ? { etcdFlags: flagsOf(facts) } : {}),
    ...(copiesLong(facts) ? { copiesFirst: true } : {}),
  };
}

/** Whether copying the database may take longer than a startup probe allows. One that votes at once is not started again, which would put the probe back. */
function copiesLong({ asLearner, through }: RejoinFacts): boolean {
  return asLearner && through.dbSizeBytes >= longCopyBytes;
}

/** As a learner it is missed by nobody; one that votes at once is left as it is. */
function listAll(facts: RejoinFacts): Step[] {
  const { atTheEnd = [], others, asLearner } = facts;
  const othersCome = atTheEnd.length > others.length + 1;
  if (!asLearner || !(othersCome || copiesLong(facts))) return [];
  const etcdFlags = { ...flagsOf(facts), ...(othersCome ? { 'initial-cluster': initialClusterOf(atTheEnd) } : {}) };
  return [{ kind: 'list-members', workloads: workloadsOf(facts).filter(isEtcd), etcdFlags }];
}

function catchUp({ id, node, through }: RejoinFacts): Step {
  const { name, url, dbSizeBytes: sizeBytes } = through;
  return { kind: 'catch-up', places: placesFor(id, node.places), ahead: { name, url }, sizeBytes };
}

function startControlPlane(facts: RejoinFacts): Step[] {
  const { etcdServers, node } = facts;
  const workloads = workloadsOf(facts).filter(isControlPlane);
  const ready = workloads.some(isApiServer) && node.apiServer !== undefined ? { apiServer: node.apiServer } : {};
  const told = defined({ etcdServers });
  return workloads.length === 0 ? [] : [{ kind: 'start', workloads, ...ready, ...told }];
}

/** etcd only joins if these are exactly the members of the cluster. With any other list, or as `new`, an empty node would start its own cluster. */
function flagsOf({ node: { etcd }, others }: Pick<RejoinFacts, 'node' | 'others'>) {
  return {
    'initial-cluster': initialClusterOf([...others, etcd]),
    'initial-cluster-state': 'existing',
    // Left over by somebody who has mended a cluster by hand.
    'force-new-cluster': null,
  };
}
