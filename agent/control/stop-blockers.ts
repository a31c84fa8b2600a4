import { mkdir, rmdir } from 'node:fs/promises';
import { posix } from 'node:path';
import { advise, Failure, messageOf, catchFailure } from '../../core/base/errors/failure.ts';
import type { Workload } from '../../core/cluster/operation/workload.ts';
import { withStartLimitReset } from '../../core/base/text/shell.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { HostCommandRunner } from '../host/host-commands.ts';
import { openRuntime } from '../runtime/cri.ts';
import { findKubeletCommandLine, readKubeletSetting } from '../runtime/kubelet.ts';
import { staticPodPathSetting, readManifests } from '../runtime/manifest-directory.ts';
import { mismatchedKubeletNodeName } from '../runtime/other-node-name.ts';
import { snapRefusal } from '../setups/distributions/installer-of.ts';

interface StopCheckDependencies extends HostNode {
  readonly run: HostCommandRunner;
}
type StaticPod = Extract<Workload, { by: 'static-pod' }>;

/**
 * Finds reasons not to stop these workloads: the kubelet, runtime or systemd is missing or doesn't answer. Changes
 * nothing.
 * @param isPermanent true if the workloads won't be started again.
 */
export async function findWorkloadStopBlockers(
  workloads: readonly Workload[],
  dependencies: StopCheckDependencies,
  { isPermanent = false }: { readonly isPermanent?: boolean } = {},
): Promise<readonly Failure[]> {
  const [snapFailure] = workloads.flatMap((workload) => snapRefusal(workload, dependencies.node) ?? []);
  if (snapFailure !== undefined) return [snapFailure];
  const pods = workloads.flatMap((workload) => (workload.by === 'static-pod' ? [workload] : []));
  const units = workloads.flatMap((workload) => (workload.by === 'systemd' ? [workload.unit] : []));
  const checks = [
    ...(pods.length === 0 || isPermanent ? [] : [checkKubelet(pods, dependencies)]),
    ...(pods.length === 0 ? [] : [checkRuntime(pods, dependencies), checkNodeName(pods, dependencies)]),
    ...units.map((unit) => checkUnit(unit, dependencies)),
  ];
  return (await Promise.all(checks.map(catchFailure))).filter((result) => result instanceof Failure);
}

/** Checks the kubelet, because nothing else can start a static pod again. */
async function checkKubelet(pods: readonly StaticPod[], { root, node }: StopCheckDependencies): Promise<void> {
  const commandLine = await findKubeletCommandLine(root);
  if (commandLine === undefined && (await lacksKubernetesCertificates(root))) {
    throw new Failure({
      reason: 'kubelet-not-running',
      what: 'the kubelet is not running, and has no certificates, as after kubeadm reset or a reinstall',
      node,
      next: advise`the node needs kubeadm join, so see the steps:\n$ kubectl etcd doctor`,
    });
  }
  if (commandLine === undefined) {
    throw new Failure({
      reason: 'kubelet-not-running',
      what: 'the kubelet is not running, so etcd could not be restarted',
      node,
      next: advise`on the node: $ ${withStartLimitReset('kubelet', 'systemctl start kubelet')}; to see why it stopped: $ journalctl -u kubelet`,
    });
  }
  const configuredFolder = await readKubeletSetting(root, staticPodPathSetting, commandLine);
  const watchedFolder = configuredFolder === undefined ? undefined : await root.canonical(configuredFolder);
  for (const folder of new Set(pods.map(({ file }) => posix.dirname(file)))) {
    if ((await root.canonical(folder)) !== watchedFolder) {
      throw new Failure({
        reason: 'manifests-not-read',
        what: `the kubelet does not read the manifests in ${folder}`,
        node,
        why:
          configuredFolder === undefined
            ? 'it has no manifest folder configured'
            : `it reads those in ${configuredFolder}`,
        next: advise`check staticPodPath in the kubelet's configuration, and restart the kubelet if it has changed; to see its flags on the node: $ ps -o args= -C kubelet`,
      });
    }
  }
}

async function lacksKubernetesCertificates(root: StopCheckDependencies['root']): Promise<boolean> {
  const names = await root.namesIn('/etc/kubernetes/pki');
  if (names !== undefined) return names.length === 0;
  // A missing pki folder suggests a reset only if there are no static pods either, because other installers keep their
  // certificates elsewhere.
  return ((await readManifests(root))?.pods ?? []).length === 0;
}

/**
 * Checks the container runtime. If it has no pods at all although manifests exist, it is the wrong runtime, and a stop
 * would find nothing and report success.
 */
async function checkRuntime(pods: readonly StaticPod[], { root, node }: StopCheckDependencies): Promise<void> {
  using runtime = await openRuntime(root);
  const sandboxes = await runtime.podSandboxes({});
  const manifestsExist = await Promise.all(pods.map(async ({ file }) => pathExists(await root.localPath(file))));
  if (sandboxes.length > 0 || !manifestsExist.includes(true)) return;
  const { runtimeName } = await runtime.version();
  throw new Failure({
    reason: 'runtime-without-pods',
    what: `the container runtime has no pods, but ${pods.map(({ component }) => component).join(', ')} should run here`,
    node,
    why: `${runtimeName} on ${runtime.socketPath}: another runtime may run them, or the kubelet has not started yet`,
    next: advise`on the node, check the kubelet's --container-runtime-endpoint: $ ps -o args= -C kubelet; read its log: $ journalctl -u kubelet`,
  });
}

/**
 * Checks that the kubelet still uses our node name, which is part of each static pod's name. Otherwise a stop would
 * find no container and wrongly report success.
 */
async function checkNodeName(pods: readonly StaticPod[], { root, node }: StopCheckDependencies): Promise<void> {
  const kubeletNodeName = await mismatchedKubeletNodeName(pods, { root, node });
  if (kubeletNodeName === undefined) return;
  throw new Failure({
    reason: 'node-renamed',
    what: `the kubelet now calls this node ${kubeletNodeName}`,
    node,
    why: "the node's host name has changed",
    next: advise`see how to fix the name: $ kubectl etcd doctor`,
  });
}

/** Checks that systemd answers and can control the unit, and that we can write the drop-in that keeps it stopped. */
async function checkUnit(unit: string, { root, node, run }: StopCheckDependencies): Promise<void> {
  const unitFailure = (why: string, cause?: unknown) =>
    new Failure({
      reason: 'unit-not-controlled',
      what: `kubectl etcd cannot stop and start ${unit}`,
      node,
      why,
      next: advise`on the node: $ systemctl status ${unit}`,
      cause,
    });
  const output = await run(['systemctl', 'show', '--property=LoadState,CanStart,CanStop', unit]);
  const {
    LoadState: loadState,
    CanStart: canStart,
    CanStop: canStop,
  } = Object.fromEntries(output.split('\n').map((line) => line.split('=', 2))) as Record<string, string | undefined>;
  if (loadState !== 'loaded') throw unitFailure(`its systemd state is ${loadState ?? 'unknown'}`);
  if (canStart === 'no' || canStop === 'no') {
    throw unitFailure('systemd is configured to refuse that (RefuseManualStart, RefuseManualStop)');
  }
  const dropInFolder = await root.localPath(`/etc/systemd/system/${unit}.d`);
  try {
    // Remove the directory only if we just created it.
    if ((await mkdir(dropInFolder, { recursive: true, mode: 0o755 })) !== undefined) await rmdir(dropInFolder);
  } catch (error) {
    throw unitFailure(`cannot write to /etc/systemd/system: ${messageOf(error)}`, error);
  }
}
