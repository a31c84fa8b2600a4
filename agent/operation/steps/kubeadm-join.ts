/** Lets kubeadm join this machine to the control plane. See plugin/repairs/member/DESIGN.md. */
import { cp, lstat, mkdir, rm } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { kubeadmIssuedFiles } from '../../../core/backups/bundle/missing-items.ts';
import { readKubeconfig } from '../../../core/cluster/certificates/kubeconfig.ts';
import { advise, catchFailure, Failure, messageOf, refusalFailure } from '../../../core/base/errors/failure.ts';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { renameDurably, syncTree, writeDurably } from '../../../core/base/files/durable.ts';
import { getValueAtPath } from '../../../core/data/kubernetes/fields.ts';
import {
  adminConf,
  catchUpSeconds,
  controlPlaneManifests,
  deleteTokenCommand,
  joinFolder,
  joiningMarks,
  kubeadmJoinCommands,
  type JoinCommand,
  type KubeadmJoin,
} from '../../../core/cluster/operation/kubeadm-join.ts';
import { kubeadmSocketOf } from '../../../core/cluster/operation/node-registration.ts';
import { pullTimeoutMs } from '../../../core/base/protocol/new-machine.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import { nodeCommand } from '../../../core/base/text/shell.ts';
import type { KubernetesClient } from '../../api-server/kubernetes-client.ts';
import { pathExists } from '../../host/fs/paths.ts';
import { checkMachineIsEmpty, joinMarkerOf } from '../../inspect/needs/joinable.ts';
import { ContainerRuntime } from '../../runtime/cri.ts';
import { chooseSocket } from '../../runtime/socket.ts';
import { createStepKubernetesClient } from './cluster-records.ts';
import { copyMissingFiles, deleteCopiedCaFiles } from './fetch-authority.ts';
import { removeMember } from './member-remove.ts';
import { listMembersWithRetry } from '../../../core/api/member/membership.ts';
import type { ConnectedStepContext, StepContext, StepDriver } from './step.ts';
import { markControlPlaneNode, removeNode } from './update-records.ts';

/** `kubeadm reset` empties it, but the user may have put files there, such as registry logins. */
const kubeletFolder = '/var/lib/kubelet';

/** kubeadm's log, and its warnings about the manifests that we have put there. */
const noisePattern = /^\{"level"|^W\d{4} |WARNING (?:File|Dir)Available|stack trace|^\s*$/;

/**
 * A failed attempt leaves the machine empty and etcd without a learner, unless the new member already votes. A voter may
 * be needed for the quorum, so the next attempt continues with it, and only a rollback removes it.
 */
export const kubeadmJoinStep: StepDriver<'kubeadm-join'> = {
  apply: async (plannedStep, context) => {
    const step = await withOwnSocket(plannedStep, context);
    const isContinued = await cleanUp(step, context, { keepsVoter: true });
    if (!isContinued) {
      const [refusal] = await checkMachineIsEmpty(step.template, context);
      if (refusal !== undefined) throw refusal;
      await createMarker(context);
    }
    try {
      await pullEtcdForVoter(step, context);
      await copyFiles(step, context);
      const api = await connectToSurvivor(step, context);
      await deleteOldNode(step, api, context);
      for (const command of kubeadmJoinCommands(step, isContinued)) await runCommand(command, step, context);
      const marks = joiningMarks(step);
      if (marks !== undefined) await markControlPlaneNode(api, { name: step.name, ...marks }, context);
      await deleteToken(step, context);
    } catch (error) {
      const isKept = await cleanUp(step, context, { keepsVoter: true }).catch(messageOf);
      throw joinFailure(error, isKept, context);
    }
  },

  undo: async (step, context) => {
    await cleanUp(await withOwnSocket(step, context), context, { keepsVoter: false });
  },
};

/** The machine may have another runtime than the surviving node. */
async function withOwnSocket(step: KubeadmJoin, { root }: StepContext): Promise<KubeadmJoin> {
  const socket = await chooseSocket(step.template.socket, root);
  return typeof socket === 'string' ? { ...step, template: { ...step.template, socket } } : step;
}

/** A member that votes from the start can cost the quorum until it runs, so its image must be there beforehand. */
async function pullEtcdForVoter({ template }: KubeadmJoin, { root, progress }: ConnectedStepContext): Promise<void> {
  const { addsVoter, etcdImage, socket } = template;
  if (addsVoter !== true || etcdImage === undefined || socket === undefined) return;
  progress(`pulling ${etcdImage}`);
  using runtime = new ContainerRuntime(await root.localPath(socket));
  if ((await runtime.imageId(etcdImage)) === undefined) await runtime.pullImage(etcdImage, pullTimeoutMs);
}

async function createMarker(context: ConnectedStepContext): Promise<void> {
  const [source, part] = [await context.root.localPath(kubeletFolder), join(context.folder, 'kubelet.part')];
  await rm(part, { recursive: true, force: true });
  await mkdir(part);
  const filter = async (path: string) => !(await lstat(path)).isSocket();
  if (await pathExists(source)) await cp(source, part, { recursive: true, verbatimSymlinks: true, filter });
  await syncTree(part);
  await renameDurably(part, joinMarkerOf(context));
}

async function copyFiles({ from }: KubeadmJoin, context: ConnectedStepContext): Promise<void> {
  context.progress(`copying keys and configuration from ${from}`);
  const files = (await context.fetchJoinFiles(from)).map(({ path, mode, base64 }) => ({
    file: path,
    mode,
    text: Buffer.from(base64, 'base64'),
  }));
  await copyMissingFiles(files, context);
  for (const { file, text } of files) {
    const isEdited = [adminConf, ...controlPlaneManifests].includes(file);
    if (isEdited || text.equals(await context.root.readFile(file))) continue;
    throw refusalFailure({
      reason: 'machine-not-ready',
      what: `${file} differs from the file on ${from}, so move it away`,
      node: context.node,
    });
  }
}

async function connectToSurvivor({ template }: KubeadmJoin, context: ConnectedStepContext): Promise<KubernetesClient> {
  const { root } = context;
  const { certificate = '', key = '' } = readKubeconfig(await root.readText(adminConf), adminConf).client ?? {};
  const file = `${joinFolder}/admin.pem`;
  await writeDurably(await root.localPath(file), `${certificate}\n${key}`, { mode: 0o600 });
  const apiServer = { url: template.server, certificateFile: file, keyFile: file };
  return createStepKubernetesClient({ apiServer }, context);
}

/** kubeadm refuses to join while a Node of this name is Ready. A Ready Node at another address is not ours, and stays. */
async function deleteOldNode(
  { name, address }: KubeadmJoin,
  api: KubernetesClient,
  context: StepContext,
): Promise<void> {
  const oldNode = await api.get(`/api/v1/nodes/${name}`);
  const has = (list: string, fields: Readonly<Record<string, string>>) =>
    [getValueAtPath(oldNode, ['status', list])]
      .flat()
      .some((item) => Object.entries(fields).every(([field, value]) => getValueAtPath(item, [field]) === value));
  if (has('addresses', { address }) || !has('conditions', { type: 'Ready', status: 'True' })) {
    await removeNode(api, name, context);
  }
}

async function runCommand({ note, run }: JoinCommand, step: KubeadmJoin, context: ConnectedStepContext): Promise<void> {
  context.progress(note);
  // kubeadm limits its own waits, apart from pulling images.
  const timeoutMs = (1_800 + catchUpSeconds(step)) * 1000;
  const result = await catchFailure(context.run(['sh', '-c', `umask 022; ${run}`], timeoutMs));
  if (!(result instanceof Failure)) return;
  const lines = (result.why ?? '').split('\n').filter((line) => !noisePattern.test(line));
  throw new Failure({ reason: 'machine-not-set-up', what: `could not ${note}`, why: lines.slice(-8).join('\n') });
}

/** Ignores errors: there may be no token yet, and it expires anyway. */
async function deleteToken(step: KubeadmJoin, context: ConnectedStepContext): Promise<void> {
  await catchFailure(runCommand(deleteTokenCommand, step, context));
}

/**
 * Takes back an earlier attempt, if there was one. The member goes first, so its data is never deleted while it is listed.
 * @returns true if a voter was kept, and with it everything on the machine.
 */
async function cleanUp(
  step: KubeadmJoin,
  context: ConnectedStepContext,
  { keepsVoter }: { readonly keepsVoter: boolean },
): Promise<boolean> {
  const { root } = context;
  if (!(await pathExists(joinMarkerOf(context)))) return false;
  await deleteToken(step, context);
  const { pki, dataDir, socket } = step.template;
  const [ca, certificate, key] = await Promise.all(
    ['ca.crt', 'peer.crt', 'peer.key'].map((name) => root.readTextIfExists(posix.join(pki, 'etcd', name))),
  );
  // Without these files, kubeadm has neither added a member nor touched the kubelet.
  if (ca !== undefined && certificate !== undefined && key !== undefined) {
    const credentials = { ca: Buffer.from(ca), certificate: Buffer.from(certificate), key: Buffer.from(key) };
    const endpointAt = (url = step.member.url) => Promise.resolve({ url, credentials });
    using client = new MemberClient(await endpointAt());
    const members = await listMembersWithRetry(client, context);
    const member = members.find(({ peerUrls }) => peerUrls.some((url) => hostOf(url) === step.address));
    if (keepsVoter && member?.learner === false) return true;
    if (member !== undefined) {
      await removeMember(member, { ...context, etcd: endpointAt, reach: ({ url }) => endpointAt(url) });
    }
    const flags = ['--cert-dir', pki, ...(socket === undefined ? [] : ['--cri-socket', kubeadmSocketOf(socket)])];
    const run = nodeCommand`kubeadm reset --force --skip-phases=preflight,remove-etcd-member ${flags}`;
    await runCommand({ note: 'reset the machine', run }, step, context);
  }
  await rm(await root.localPath(posix.join(dataDir, 'member')), { recursive: true, force: true });
  await deleteJoinFiles(step, context);
  const options = { recursive: true, verbatimSymlinks: true, force: false };
  await cp(joinMarkerOf(context), await root.localPath(kubeletFolder), options);
  await rm(joinMarkerOf(context), { recursive: true });
  return false;
}

async function deleteJoinFiles(
  { template }: KubeadmJoin,
  context: Pick<StepContext, 'root' | 'folder'>,
): Promise<void> {
  for (const file of [adminConf, joinFolder, ...controlPlaneManifests, ...kubeadmIssuedFiles(template.pki)]) {
    await rm(await context.root.localPath(file), { recursive: true, force: true });
  }
  await deleteCopiedCaFiles(context);
}

/**
 * Ends a join for good, when its operation is closed. If the join was cut off before etcd was set up, nothing uses the
 * keys, and nobody would know that they are here, so they are deleted.
 */
export async function closeJoin(
  step: KubeadmJoin,
  context: Pick<StepContext, 'root' | 'folder' | 'stateDirectory' | 'operation'>,
): Promise<void> {
  if (!(await pathExists(joinMarkerOf(context)))) return;
  const hasEtcd = await pathExists(await context.root.localPath('/etc/kubernetes/manifests/etcd.yaml'));
  if (!hasEtcd) await deleteJoinFiles(step, context);
  await rm(joinMarkerOf(context), { recursive: true });
}

/** @param isKept the result of the cleanup, or why it has failed. */
function joinFailure(error: unknown, isKept: boolean | string, { node, operation }: ConnectedStepContext): Failure {
  let state = 'the machine is empty again, and has no member';
  if (isKept === true) state = 'its member already votes, and keeps running';
  if (typeof isKept === 'string') state = `the machine could not be cleaned up: ${isKept}`;
  return new Failure({
    reason: 'machine-not-set-up',
    what: error instanceof Failure ? error.what : messageOf(error),
    node,
    why: [error instanceof Failure ? error.why : undefined, state].filter(Boolean).join('\n'),
    next: advise`remove the cause, and then: $ kubectl etcd operation resume ${operation}`,
    cause: error,
  });
}
