/** Finds a configuration that works, by running a scratch control plane on the node. Changes nothing but its images. */
import { inPlaceApi } from '../../../core/api/routes/in-place.ts';
import { newMachineApi } from '../../../core/api/routes/new-machine.ts';
import { parseBundledPod } from '../../../core/backups/bundle/bundled-pod.ts';
import { advise, catchFailure, Failure, nothingTouched, refusalFailure } from '../../../core/base/errors/failure.ts';
import { encodeFileAsBlocks } from '../../../core/base/protocol/file-blocks.ts';
import {
  encodeFiles,
  type FileContents,
  type KubeadmComponent,
  kubeadmComponents,
  type RehearsalReply,
  type RehearsalRequest,
} from '../../../core/base/protocol/in-place.ts';
import { pullTimeoutMs } from '../../../core/base/protocol/new-machine.ts';
import { issueKeyPair } from '../../../core/cluster/certificates/issue-pair.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName, openSession } from '../../connect/agent/connection.ts';
import type { PlanningContext } from '../../operation/propose.ts';
import type { HeldSnapshot } from '../../transfer/checked-snapshot.ts';
import type { ClusterSetup } from './kubeadm-files.ts';
import { type Candidate, listCandidates, manifestPathOf, type ManifestSources } from './manifests.ts';

export type Components = Readonly<Record<KubeadmComponent, Candidate>>;

export interface RehearsalInput extends ClusterSetup, ManifestSources {
  readonly snapshot: HeldSnapshot;
  /** Only one node needs to show that the data works. The others start an empty etcd. */
  readonly withData: boolean;
}

/** Long enough to upload and load the largest database. The session detects a dead agent without it. */
const rehearsalTimeoutMs = 3_600_000;

/**
 * Tries the next manifest of whichever component fails, until all four work together.
 * @throws {Failure} `rehearsal-failed`, with the last error of the component that has no manifest left.
 */
export async function findWorkingComponents(
  input: RehearsalInput,
  planningContext: Pick<PlanningContext, 'progress' | 'signal'>,
): Promise<Components> {
  const { node } = input.remains;
  const queues = new Map(kubeadmComponents.map((component) => [component, listCandidates(component, input)]));
  const errors = new Map<KubeadmComponent, string>();
  for (;;) {
    const components = Object.fromEntries(
      [...queues].map(([component, [candidate]]) => {
        if (candidate === undefined) throw rehearsalRefusal(node, component, errors.get(component));
        return [component, candidate];
      }),
    ) as Components;
    const { failed } =
      (await pullImages(components, input, planningContext)) ?? (await rehearse(components, input, planningContext));
    if (failed === undefined) return components;
    errors.set(failed.component, failed.why);
    queues.get(failed.component)?.shift();
  }
}

function rehearsalRefusal(node: string, component: KubeadmComponent, lastError: string | undefined): Failure {
  return refusalFailure({
    reason: 'rehearsal-failed',
    node,
    what: `in a rehearsal, ${component} works with no configuration, not even with a new one from kubeadm`,
    why: lastError ?? 'no manifest keeps its data on a disk',
    next: advise`${nothingTouched}; remove that cause, and run this command again\nto try a manifest of your own, add --supply ${manifestPathOf(component)}=FILE`,
  });
}

export function filesOf(components: Components, kubeadmFiles: FileContents): FileContents {
  const manifestPaths = kubeadmComponents.map(manifestPathOf);
  const files = [...kubeadmFiles, ...Object.values(components).flatMap((candidate) => [...candidate.files])];
  return new Map(files.filter(([path]) => !manifestPaths.includes(path)));
}

export function manifestsOf(components: Components): RehearsalRequest['manifests'] {
  return Object.fromEntries(kubeadmComponents.map((component) => [component, components[component].manifest]));
}

/** @returns the component whose image can't be pulled. @throws {Failure} if that is the runtime's own sandbox image. */
async function pullImages(
  components: Components,
  { connection, remains: { node, runtimeSocket: socket } }: RehearsalInput,
  { progress, signal }: Pick<PlanningContext, 'progress' | 'signal'>,
): Promise<RehearsalReply | undefined> {
  const agent = getNodeByName(connection, node);
  const imagesOf = (component: KubeadmComponent) => parseBundledPod(components[component].manifest)?.images ?? [];
  const request = newMachineApi.inspectRuntime.request({
    body: { socket, images: kubeadmComponents.flatMap(imagesOf) },
  });
  for (const image of (await askAgent(connection, agent, { ...request, timeoutMs: 30_000 }, signal)).missingImages) {
    progress.wait(`pulling ${image} on ${node}`);
    const pull = { ...newMachineApi.pullImage.request({ body: { socket, image } }), timeoutMs: pullTimeoutMs };
    const reply = await catchFailure(askAgent(connection, agent, pull, signal));
    signal.throwIfAborted();
    if (!(reply instanceof Failure)) continue;
    const component = kubeadmComponents.find((each) => imagesOf(each).includes(image));
    const why = `cannot pull ${image}: ${reply.why ?? reply.what}`;
    if (component !== undefined) return { failed: { component, why } };
    const next = advise`${nothingTouched}; on ${node}, pull or import that image, or correct the runtime's setting for it`;
    throw refusalFailure({
      reason: 'rehearsal-failed',
      node,
      what: 'no pod can start without a sandbox image',
      why,
      next,
    });
  }
  return undefined;
}

async function rehearse(
  components: Components,
  { connection, remains: { node }, kubeadmFiles, keys, snapshot, withData }: RehearsalInput,
  { progress, signal }: Pick<PlanningContext, 'progress' | 'signal'>,
): Promise<RehearsalReply> {
  progress.wait('rehearsing the new control plane');
  const { sizeBytes, sha256, clusterUid = '', etcdVersion = '' } = snapshot.facts;
  const { certificate: cert, key } = issueKeyPair({
    authority: { certificate: String(keys.files.get('ca.crt')), key: String(keys.files.get('ca.key')) },
    profile: {
      commonName: 'rehearsal',
      organizations: ['system:masters'],
      dnsNames: [],
      ipAddresses: [],
      usages: ['client'],
    },
  });
  const [image = ''] = parseBundledPod(components.etcd.manifest)?.images ?? [];
  const header: RehearsalRequest = {
    manifests: manifestsOf(components),
    files: encodeFiles(filesOf(components, kubeadmFiles)),
    administrator: { cert, key },
    etcdVersion: /:v?(\d+\.\d+\.\d+)/.exec(image)?.[1] ?? etcdVersion,
    ...(withData && { snapshot: { sizeBytes, clusterUid } }),
  };
  async function* body(): AsyncGenerator<Buffer, void, undefined> {
    yield Buffer.from(`${JSON.stringify(header)}\n`);
    if (withData) {
      yield* encodeFileAsBlocks({ path: await snapshot.localFile(), sizeBytes, sha256, onBytes: () => undefined });
    }
  }
  using session = await openSession(connection, getNodeByName(connection, node), signal);
  return await session.ask(inPlaceApi.rehearse.request({ bytes: body() }), { timeoutMs: rehearsalTimeoutMs, signal });
}

/** @throws {Failure} `rehearsal-failed` unless every node can connect to the other members' peer ports. */
export async function assertPeersConnect(
  nodeStates: readonly NodeState[],
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<void> {
  if (nodeStates.length < 2) return;
  const portsOf = (states: readonly NodeState[]) => ({
    body: { urls: states.flatMap(({ etcd }) => etcd?.peerUrls.map((url) => url.replace(/^https?/, 'tcp')) ?? []) },
  });
  const agentOf = ({ node }: NodeState) => getNodeByName(connection, node);
  const listen = (state: NodeState, states: readonly NodeState[]) =>
    askAgent(connection, agentOf(state), newMachineApi.listen.request(portsOf(states)), signal);
  await using _listeners = {
    [Symbol.asyncDispose]: async () => {
      await Promise.allSettled(nodeStates.map((state) => listen(state, [])));
    },
  };
  await Promise.all(nodeStates.map((state) => listen(state, [state])));
  for (const state of nodeStates) {
    const request = newMachineApi.connect.request(portsOf(nodeStates.filter((other) => other !== state)));
    const { closed } = await askAgent(connection, agentOf(state), { ...request, timeoutMs: 20_000 }, signal);
    if (closed.length === 0) continue;
    throw refusalFailure({
      reason: 'rehearsal-failed',
      node: state.node,
      what: 'in a rehearsal, this node cannot connect to the other members',
      why: closed.map(({ url, why }) => `${url}: ${why}`).join('\n'),
      next: advise`${nothingTouched}; allow these ports between the machines in every firewall or security group, and check the routes`,
    });
  }
}
