/** Turns the plan of a restore into that of a rebuild in place: the configuration is exchanged where the restore stops it. Pure. */
import { createHash } from 'node:crypto';
import { posix } from 'node:path';
import type { NewConfiguration } from '../../../core/base/protocol/in-place.ts';
import { allSteps, type Phase, type Plan, type Step } from '../../../core/cluster/operation/plan.ts';
import { isEtcd } from '../../../core/cluster/operation/workload.ts';
import { createPhase, mutatingPhaseOptions } from '../../operation/plan-parts.ts';
import { withAddOnRestarts } from '../restart-add-ons.ts';
import { withOldDataSavedLast } from '../restore/plan-restore.ts';
import { planPublication, publishPhase } from '../restore/new-control-plane.ts';
import { workloadsWithStashPaths } from '../restore/restorable-node.ts';
import { fileOf } from './kubelet-files.ts';
import { manifestPathOf } from './manifests.ts';
import type { NodeConfiguration } from './node-configuration.ts';
import { addressMovesOf, manifestFolder } from './remains.ts';

export const configurationFile = 'configuration.json';

export interface InPlacePlanInput {
  readonly restorePlan: Plan;
  readonly title: string;
  readonly nodes: readonly NodeConfiguration[];
  /** The nodes whose etcd manifest names the data directory that it will also name afterwards. */
  readonly keepsDataDir: (node: string) => boolean;
  readonly hasNewTokenKey: boolean;
}

/** The files of the step `exchange-configuration`, with the manifests where the `start` steps look for them. */
export function newFilesOf({ changes, components, state }: NodeConfiguration, id: string): NewConfiguration {
  const manifests = workloadsWithStashPaths(id, state).flatMap((workload) =>
    workload.by !== 'static-pod' || isEtcd(workload)
      ? []
      : Object.entries(components).flatMap(([name, { manifest }]) =>
          name === workload.component ? [[workload.aside, fileOf(manifest)] as const] : [],
        ),
  );
  return Object.fromEntries(
    [...changes, ...manifests].flatMap(([path, content]) => (content ? [[path, content]] : [])),
  );
}

export function planInPlace(input: InPlacePlanInput): Plan {
  const { restorePlan, title, nodes, hasNewTokenKey } = input;
  const { id } = restorePlan;
  const onEachNode = (stepsOf: (node: NodeConfiguration) => Step[]) =>
    nodes.flatMap((node) => stepsOf(node).map((does) => ({ node: node.remains.node, does })));
  const uploadPhase = createPhase(
    'upload',
    'copy the new configuration to the nodes',
    onEachNode((node) => {
      const bytes = Buffer.from(JSON.stringify(newFilesOf(node, id)));
      const sha256 = createHash('sha256').update(bytes).digest('hex');
      return [{ kind: 'receive', file: configurationFile, sizeBytes: bytes.length, sha256 }];
    }),
  );
  const exchangePhase = createPhase(
    'reconfigure',
    'stop the control plane; move its old configuration aside, and the new one in',
    onEachNode((node) => exchangeSteps(node, input)),
    mutatingPhaseOptions,
  );
  const phases = restorePlan.phases.flatMap((phase): Phase[] => {
    if (phase.name === 'stop-control-plane' || phase.name === 'publish') return [];
    if (phase.name === 'stop-etcd') return [uploadPhase, { ...phase, ...exchangePhase }];
    // The manifests that the restore would test moving don't exist yet.
    const steps = phase.steps.map((step) =>
      step.does.kind === 'rehearse'
        ? { ...step, does: { kind: step.does.kind, places: step.does.places, workloads: [] } }
        : step,
    );
    return [{ ...phase, steps }];
  });
  const plan = {
    ...restorePlan,
    title,
    phases: withOldDataSavedLast([...phases, ...publicationPhases(input, hasNewTokenKey)]),
  };
  return withAddOnRestarts(
    plan,
    nodes.map(({ state }) => state),
  );
}

function exchangeSteps(configuration: NodeConfiguration, { restorePlan, keepsDataDir }: InPlacePlanInput): Step[] {
  const { remains, components, changes, existing, state } = configuration;
  const { id } = restorePlan;
  const pods = workloadsWithStashPaths(id, state);
  const isUnsafeToStart = allSteps(restorePlan).some(
    ({ node, does }) =>
      node === remains.node && does.kind === 'stop' && does.workloads.some(isEtcd) && !does.startsAgain,
  );
  const etcdPaths = [
    manifestPathOf('etcd'),
    ...remains.manifests.flatMap(({ path, component }) => (component === 'etcd' ? path : [])),
  ];
  const newPaths = Object.keys(newFilesOf(configuration, id));
  const files = [...new Set([...changes.keys(), ...newPaths])]
    .filter((path) => existing.includes(path) || newPaths.includes(path))
    .map((path) => ({
      path,
      aside: asidePathOf(path, id),
      existed: existing.includes(path),
      ...(etcdPaths.includes(path) && isUnsafeToStart && keepsDataDir(remains.node) && { staysAside: true }),
    }));
  const brokenState = remains.kubelet.isActive ? 'failing' : 'stopped';
  return [
    {
      kind: 'exchange-configuration',
      file: configurationFile,
      files,
      pods,
      kubelet: remains.kubelet.works ? 'working' : brokenState,
    },
    ...pods
      .filter(isEtcd)
      .map((workload) => ({ kind: 'draft-configuration', workload, text: components.etcd.manifest }) as const),
  ];
}

/** Beside the file, so that a rename works, but never inside a folder whose files the kubelet or systemd read. */
export function asidePathOf(path: string, id: string): string {
  const base = [posix.dirname(manifestFolder), '/var/lib/kubelet'].find((folder) => path.startsWith(`${folder}/`));
  if (base === undefined) return posix.join(posix.dirname(path), '.kubectl-etcd', id, posix.basename(path));
  return posix.join(base, 'kubectl-etcd', id, 'old', posix.relative(base, path));
}

/** Brings the cluster's own records of its keys and addresses up to date. */
function publicationPhases({ restorePlan, nodes }: InPlacePlanInput, hasNewTokenKey: boolean): Phase[] {
  const planned = allSteps(restorePlan).find(({ does }) => does.kind === 'publish-control-plane')?.does;
  const states = nodes.map(({ state }) => ({ ...state, kubernetesCas: [] }));
  const publication = planPublication(states, restorePlan.leftOut?.map(({ node }) => node) ?? []);
  if (publication === undefined) throw new Error('a rebuilt control plane has no API server');
  const step = { ...publication.step, ...(planned?.kind === 'publish-control-plane' && planned), hasNewTokenKey };
  const moves = addressMovesOf(nodes.map(({ remains }) => remains));
  const moveStep = {
    node: publication.node,
    does: { kind: 'move-records', apiServer: step.apiServer, moves },
  } as const;
  const options = { touches: true, servesNewData: true };
  return [
    ...(moves.length === 0
      ? []
      : [createPhase('move-records', "update the addresses in kubeadm's ConfigMaps", [moveStep], options)]),
    publishPhase({ ...publication, step }),
  ];
}
