/** `rebuild --in-place`, the last resort: starts the control plane anew from the best copy of its data. See DESIGN.md. */
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, nothingTouched, refusalFailure } from '../../../core/base/errors/failure.ts';
import { formatNodeFileUrl } from '../../../core/base/protocol/found-backups.ts';
import { caIdentitiesInPemBundle } from '../../../core/cluster/certificates/cluster-authorities.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { AtRestEncryptionKeys } from '../../../core/data/keyspace/decrypt.ts';
import { type Cluster, withStates } from '../../cluster/cluster.ts';
import { dataFacts, inspect } from '../../cluster/inspect.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { stillDownAssumptions } from '../../operation/assumptions.ts';
import { defineRepair, type Draft, type PlanningContext, type Propose } from '../../operation/propose.ts';
import { combineRefusals, openOperationRefusals } from '../../safety/refusals.ts';
import { connectToInspect } from '../drafts.ts';
import { readClusterFromSnapshot } from '../rebuild/recorded-cluster.ts';
import { readSuppliedFiles } from '../rebuild/without-bundle.ts';
import { inspectAndPlan, openSnapshot } from '../restore/restore.ts';
import { chooseCopies, type CopySearch, type DataCopy, lossesOf } from './copies.ts';
import { findCopies, openBestCopy } from './find-copies.ts';
import { pkiFolderOf } from './kubeadm-files.ts';
import { dataDirOf, manifestPathOf } from './manifests.ts';
import { configureNode } from './node-configuration.ts';
import { configurationFile, planInPlace } from './plan-in-place.ts';
import { assertKubeadmNodes, assertLossesAccepted, otherSetupRefusals, silentNodeRefusal } from './refusals.ts';
import { assertPeersConnect } from './rehearse.ts';
import { fetchRemains } from './remains.ts';
import type { InPlaceRequest } from './request.ts';
import { sendConfiguration } from './send-configuration.ts';
import { configurationLosses, renderInPlacePlan } from './show-plan.ts';
import { findSurvivingKeys } from './surviving-keys.ts';

interface Survey extends CopySearch {
  readonly connection: ClusterConnection;
  readonly cluster: Cluster;
  readonly nodes: readonly string[];
  readonly chosenCopies: readonly DataCopy[];
}

export const proposeInPlace: Propose<InPlaceRequest> = defineRepair(async (request, planningContext) => {
  const survey = await surveyCopies(request, planningContext);
  if (planningContext.cachedCluster === undefined) return await draftInPlace(request, survey, planningContext);
  // `doctor` only checks its advice, for which a rehearsal takes too long.
  return { is: 'preparation', lines: '', prepare: (_, sources) => draftInPlace(request, survey, sources) };
});

async function surveyCopies(request: InPlaceRequest, planningContext: PlanningContext): Promise<Survey> {
  const { progress } = planningContext;
  const { snapshot, store, dead = [] } = request;
  const connection = await connectToInspect(planningContext);
  const cluster = await inspect(connection, [...dataFacts, 'details', 'backups'], planningContext);
  const states = cluster.nodeStates.filter(({ node, fencedBy }) => fencedBy === undefined && !dead.includes(node));
  const refusals = [
    ...[...cluster.unreachableNodes].flatMap(([node, failure]) =>
      dead.includes(node) ||
      cluster.view.observations.some((each) => each.node === node && each.etcd.state === 'left-out')
        ? []
        : silentNodeRefusal(node, failure),
    ),
    ...states.flatMap((state) => [...openOperationRefusals(state), ...otherSetupRefusals(state)]),
  ];
  if (refusals.length > 0) throw combineRefusals('the rebuild cannot start', refusals);
  const nodes = states.map(({ node }) => node).sort();
  progress.wait('looking for copies of the data');
  const search = await findCopies(nodes, { connection, cluster }, planningContext);
  const survey = { connection, cluster, nodes, ...search };
  if (snapshot === undefined) return { ...survey, chosenCopies: chooseCopies(search, cluster.identity.uid) };
  const namedCopy = search.copies.find(
    (copy) => copy.ref === snapshot.replace(/(?:\/member)?\/?$/, '') && copy.store === (store ?? copy.store),
  );
  const otherCopy = { ref: snapshot, uid: undefined, revision: 0, time: '', isOpenToOthers: false };
  return { ...survey, chosenCopies: [namedCopy ?? { ...otherCopy, ...omitUndefined({ store }) }] };
}

/** Opens the chosen copy, and finds a configuration with which every node works. */
async function rehearseCopy(request: InPlaceRequest, survey: Survey, planningContext: PlanningContext) {
  const { connection, cluster, nodes, copies } = survey;
  const { progress, signal } = planningContext;
  const suppliedFiles = await readSuppliedFiles(request.supply);

  // Open the data.
  const opened = await openBestCopy(survey.chosenCopies, cluster, planningContext);
  const isFromBackup = opened.copy.folder === undefined;
  const restoreRequest = {
    ...request,
    snapshot: opened.snapshot,
    ...omitUndefined({ store: opened.copy.store }),
    isJustSaved: !isFromBackup,
    restartKubelets: true,
    ...(cluster.nodeStates.some(({ fencedBy }) => fencedBy !== undefined) && { nodes }),
  };
  const restoreContext = await openSnapshot(restoreRequest, planningContext);
  const { checkedSnapshot: snapshot } = restoreContext;
  const { clusterUid: uid, revision, manifest, takenAt = '' } = snapshot.facts;
  const copy = isFromBackup ? { ...opened.copy, uid, revision, time: manifest?.time ?? takenAt } : opened.copy;
  const file = await snapshot.localFile();

  // Collect what is left of the configuration.
  progress.wait('collecting what is left of the configuration');
  let recorded = await readClusterFromSnapshot(file, signal);
  const fetchAllRemains = () => Promise.all(nodes.map((node) => fetchRemains(node, { connection, recorded }, signal)));
  let allRemains = await fetchAllRemains();
  const keySearch = { request: restoreRequest, snapshot, allRemains, suppliedFiles, pki: pkiFolderOf(recorded) };
  const { encryptionFile, findSharedKeys } = await findSurvivingKeys(keySearch, planningContext);
  if (encryptionFile !== undefined) {
    recorded = await readClusterFromSnapshot(file, signal, [new AtRestEncryptionKeys(encryptionFile)]);
    allRemains = await fetchAllRemains();
  }
  assertKubeadmNodes(recorded, nodes, copies);
  const keys = await findSharedKeys(recorded.authority ?? '');

  // Write the configuration anew, and rehearse it.
  const hasOtherCluster = copies.some((other) => (other.uid ?? uid) !== uid && other.time > copy.time);
  const setup = {
    connection,
    recorded,
    allRemains,
    keys,
    isFromBackup,
    hasOtherCluster,
    suppliedFiles,
    encryptionFile,
    snapshot,
  };
  const configurations = await Promise.all(
    allRemains.map((remains, index) => configureNode({ ...setup, remains, withData: index === 0 }, planningContext)),
  );
  const kubernetesCas = caIdentitiesInPemBundle(String(keys.files.get('ca.crt')));
  const states = configurations.map(({ state }) => ({
    ...state,
    kubernetesCas,
    enrolled: stateOf(state.node, cluster.nodeStates)?.enrolled,
  }));
  await assertPeersConnect(states, connection, signal);
  return { copy, salvageLosses: opened.losses, keys, configurations, states, restoreRequest, restoreContext };
}

async function draftInPlace(request: InPlaceRequest, survey: Survey, planningContext: PlanningContext): Promise<Draft> {
  const { connection, cluster, copies } = survey;
  const { signal, consent } = planningContext;
  const rehearsed = await rehearseCopy(request, survey, planningContext);
  const { copy, keys, configurations, states, restoreRequest, restoreContext } = rehearsed;

  // Say what is lost.
  const dataDirs = configurations.flatMap(({ remains: { node, files }, state }) =>
    [state.etcd?.dataDir, dataDirOf(String(files.get(manifestPathOf('etcd'))))].map((dir = '') =>
      formatNodeFileUrl(node, dir),
    ),
  );
  const dataLosses = [
    ...lossesOf(copy, { ...survey, dataDirs, nowMs: Date.now() }),
    ...rehearsed.salvageLosses,
    ...(mayAcceptWrites(cluster) ? ['every write from now until the control plane stops'] : []),
  ];
  const losses = [...dataLosses, ...configurationLosses(keys, configurations)];
  if (consent.isUnattended === true) assertLossesAccepted(losses, keys, request);

  // Plan a restore onto the nodes as they will be.
  const draftedNodes = withStates(cluster, states).nodes.map((node) => {
    const { data } = configurations.find(({ state }) => state.node === node.name)?.state ?? {};
    return data === undefined ? node : { ...node, data, details: undefined, unread: {} };
  });
  const restore = await inspectAndPlan(
    { ...restoreRequest, isComplete: dataLosses.length === 0 },
    { ...restoreContext, cachedCluster: { ...cluster, nodes: draftedNodes } },
  );
  if (restore.is === 'refusal') return restore;
  const plan = planInPlace({
    restorePlan: restore.plan,
    title: `rebuild in place from ${copy.ref}`,
    nodes: configurations,
    keepsDataDir: (node) => stateOf(node, cluster.nodeStates)?.etcd?.dataDir === stateOf(node, states)?.etcd?.dataDir,
    hasNewTokenKey: !keys.keepsTokenKey,
  });
  const warnings = restore.document?.warnings ?? [];
  return {
    ...restore,
    ...renderInPlacePlan({ plan, copy, copyCount: copies.length, keys, nodes: configurations, warnings }),
    plan,
    document: { copy: copy.ref, copies: copies.map(({ ref }) => ref), newKeys: keys.generated, losses, warnings },
    losses,
    whyNothingIsLost: 'that copy has every write that the cluster acknowledged',
    // If a member regains a leader, the cluster may come back by itself.
    assumes: cluster.quorum === 'lost' ? stillDownAssumptions(cluster.nodeStates) : [],
    replan: undefined,
    reinspect: async () => {
      if (mayAcceptWrites(cluster) || !mayAcceptWrites(await inspect(connection, ['details'], { signal }))) return;
      const next = advise`${nothingTouched}; see what is still wrong: $ kubectl etcd doctor`;
      throw refusalFailure({ reason: 'cluster-changed', what: 'an API server has come back meanwhile', next });
    },
    prepareStep: async (step, onBytes) => {
      const configuration = configurations.find(({ state }) => state.node === step.node);
      const isConfiguration = step.does.kind === 'receive' && step.does.file === configurationFile;
      if (isConfiguration && configuration !== undefined) {
        await sendConfiguration(configuration, { connection, plan, signal });
      } else await restore.prepareStep?.(step, onBytes);
    },
  };
}

function stateOf(name: string, states: readonly NodeState[]): NodeState | undefined {
  return states.find(({ node }) => node === name);
}

/** An API server that fails its readiness check still accepts writes, as long as etcd has a leader. */
function mayAcceptWrites({ nodes }: Cluster): boolean {
  const details = nodes.flatMap((node) => (node.details?.fencedBy === undefined ? (node.details ?? []) : []));
  const hasLeader = details.some(({ member }) => member !== undefined && member.status.leader !== '0');
  return details.some(
    ({ apiServer }) => apiServer?.state === 'ready' || (hasLeader && apiServer?.state === 'not-ready'),
  );
}
