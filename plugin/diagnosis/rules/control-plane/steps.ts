/** Advice for repairing a broken control-plane component. Pure. */
import { posix } from 'node:path';
import { type Advice, type AdviceStep, kubeadmPhaseStep } from '../../../../core/base/errors/advice.ts';
import { blamedEdit } from '../../../../core/base/protocol/blame.ts';
import { isUnstable, type Component, type ComponentFault } from '../../../../core/base/protocol/control-plane.ts';
import { quotedCommand, restartKubeletCommand, withStartLimitReset } from '../../../../core/base/text/shell.ts';
import { diskAdvice } from '../../../../core/base/errors/system-advice.ts';
import type { Cluster, ReachableNode } from '../../../cluster/cluster.ts';
import { isStarting } from '../../../cluster/control-plane.ts';
import { rejectsAnonymousProbes } from '../../../repairs/config-repair/explain-history.ts';
import { whyNotRepairable, hasOnlyOutdatedCache } from '../../../repairs/config-repair/plan-repair.ts';
import { rebuildInPlaceFor } from '../../../repairs/in-place/applies.ts';
import { type JustifiedRepair, repairStep } from '../../../repairs/repair.ts';
import { errorBlamesSettings } from '../../clues.ts';
import { diskTroubleInMessage } from '../../disk-trouble.ts';
import { afterRemovingManifestCopyAdvice, replacePathCommand } from '../../edit-commands.ts';
import { keepAnonymousOff, stepsForRestartLoop } from './restart-loop-steps.ts';

export function componentRepair(node: string, { name }: Component): JustifiedRepair {
  return { kind: 'config-repair', node, component: name };
}

export const startTheRestStep: AdviceStep = { note: 'then start whatever is still down', args: ['doctor', '--fix'] };

/** Offers to go back to the earlier files, although nothing shows that the edit is to blame. `--fix` never does that. */
export function trialSteps(node: string, component: Component): Advice[] {
  if (component.earlier === undefined || whyNotRepairable(component) !== undefined) return [];
  return [
    {
      when: 'if nothing else helps',
      note: 'as a trial, go back to the files that last worked',
      args: ['config', 'repair', node, component.name],
    },
  ];
}

/** @param component without edits that aren't to blame. */
export function componentRepairAdvice(
  { name: node, controlPlane }: ReachableNode,
  component: Component,
  cluster: Cluster,
): Advice[] {
  const { name, faults, earlier, source, state, runsAs } = component;
  if (isStarting(component)) return [{ note: 'in half a minute', args: ['doctor'] }];
  const diskSteps = stepsForDisk(node, component);
  if (diskSteps.length > 0) return [...diskSteps, startTheRestStep];
  if (hasOnlyOutdatedCache(component)) {
    return [
      {
        note: 'make sure that etcd has the data that you want, then restart the API server',
        ...repairStep(componentRepair(node, component)),
      },
    ];
  }
  if (whyNotRepairable(component) === undefined) {
    // If the user types `config repair`, it also undoes edits that aren't to blame. `--fix` only starts the component.
    const keepsEdit = controlPlane?.components.find((other) => other.name === name)?.earlier !== earlier;
    return [
      { ...repairStep(componentRepair(node, component)), ...(keepsEdit && { args: ['doctor', '--fix'] }) },
      ...(rejectsAnonymousProbes(component) ? [keepAnonymousOff(node, source)] : []),
    ];
  }
  if (isUnstable(component) && faults.length === 0) {
    return [...stepsForRestartLoop(node, component), ...manualRevertSteps(node, component)];
  }
  const hasCopy = ({ kind }: ComponentFault) => kind === 'manifest-missing' && earlier !== undefined;
  const rebuild = rebuildInPlaceFor(cluster);
  if (rebuild !== undefined && earlier === undefined && faults.some(isLostForGood)) return [repairStep(rebuild)];
  const genericSteps: Advice[] = [
    { args: ['logs', node, state === 'stopped' && runsAs.by === 'static-pod' ? 'kubelet' : name, '--tail', '30'] },
    {
      ...((state === 'unready' || !errorBlamesSettings(component)) && { when: 'if a setting is to blame' }),
      on: node,
      note: `fix the cause of the error in ${filesToCorrect(component).join(' or ')}`,
    },
    ...(runsAs.by === 'systemd'
      ? [
          {
            on: node,
            run: withStartLimitReset(name, quotedCommand`systemctl daemon-reload && systemctl restart ${name}`),
          },
        ]
      : []),
  ];
  return [
    ...(faults.length === 0
      ? genericSteps
      : faults.flatMap((fault) =>
          hasCopy(fault) ? moveManifestBackSteps(node, component) : stepsForFault(fault, node, component, cluster),
        )),
    ...manualRevertSteps(node, component),
    startTheRestStep,
  ];
}

const kubeletConfigFile = '/var/lib/kubelet/config.yaml';

/** Whether a file that kubeadm has written is gone, so that there is nothing to correct. */
function isLostForGood(fault: ComponentFault): boolean {
  if (fault.kind === 'manifest-missing') return fault.isHeldByRebuild !== true;
  return fault.kind === 'file-missing' && fault.file === kubeletConfigFile;
}

/** Lists the component's configuration files, starting with any file that its error message names. */
function filesToCorrect({ error = '', source = 'its configuration', settings = [source] }: Component): string[] {
  const filesInError = /(?<=[ "'])\/[\w./-]+\.(?:ya?ml|json|toml|conf|csv)\b/.exec(error) ?? [];
  return [...new Set([...filesInError, ...settings])];
}

/**
 * Steps to fix the disk, if a disk problem is the only explanation for the error. A read-only path in a pod doesn't
 * count, because the pod's manifest is the more likely cause.
 */
function stepsForDisk(node: string, { error = '', faults, earlier, runsAs }: Component): Advice[] {
  const { cause, path = '/var/lib' } = diskTroubleInMessage(error) ?? {};
  if (cause === undefined || faults.length > 0 || earlier !== undefined) return [];
  return cause === 'read-only' && runsAs.by === 'static-pod' ? [] : diskAdvice(cause, path, node);
}

function moveManifestBackSteps(node: string, { role, earlier, source }: Component): Advice[] {
  if (earlier?.movedTo === undefined || earlier.workedAt === undefined || source === undefined) return [];
  // Don't advise moving a manifest back if its membership settings were changed, because it may contain
  // --force-new-cluster.
  if (earlier.barriers.includes('members')) return [];
  const when = `if the change is right${role === 'etcd' ? ", and that manifest mounts this member's current data" : ''}`;
  return [{ when, on: node, run: quotedCommand`mv ${earlier.movedTo} ${source}` }];
}

export function manualRevertSteps(node: string, component: Component): Advice[] {
  const earlier = blamedEdit(component);
  const when =
    earlier?.barriers.includes('unproven') === true
      ? 'if the copy is the version that ran last'
      : 'or, only if the change was a mistake and no data has been written since';
  return (earlier?.changes ?? []).flatMap(({ path, now, before }) => {
    // Don't revert a replaced certificate or key by itself. It must match the other half of its pair, which may be
    // among another component's files.
    if (before === undefined || (now !== undefined && /\.(?:crt|key|pem|pub)$/.test(path))) return [];
    // Start the backup's name with a dot. Otherwise the kubelet would run a backup in the manifests folder as a static
    // pod.
    const backupPath = posix.join(posix.dirname(path), `.${posix.basename(path)}.edited`);
    return {
      when,
      on: node,
      run: `${now === undefined ? '' : quotedCommand`cp -p ${path} ${backupPath} && `}${quotedCommand`cp ${before.keptAt} ${path}`}`,
    };
  });
}

type FaultOf<Kind> = Extract<ComponentFault, { kind: Kind }>;

function stepsForFault(fault: ComponentFault, node: string, component: Component, cluster: Cluster): Advice[] {
  const { source = 'its manifest' } = component;
  switch (fault.kind) {
    case 'manifest-missing':
      return stepsForMissingManifest(fault, node, component);
    case 'manifests-not-read':
      return [
        {
          on: node,
          note: `correct staticPodPath in ${fault.file}, and restart the kubelet`,
          run: restartKubeletCommand(),
        },
      ];
    case 'file-invalid':
      return stepsForInvalidFile(fault, node, component, cluster);
    case 'file-missing':
      return [
        {
          on: node,
          subject: fault.file,
          note: `put ${fault.file} back, or correct --${fault.flag}${fault.file === source ? '' : ` in ${source}`}`,
        },
        ...replaceLostFileSteps(fault.file, node),
      ];
    case 'not-mounted':
      return [
        {
          on: node,
          note: `in ${source}, add a hostPath volume and a volumeMount for ${fault.file}, or remove --${fault.flag}`,
        },
      ];
    case 'data-not-mounted':
      return [
        ...stepsToMountData(fault, node, source),
        {
          when: 'if the API server runs',
          on: node,
          note: 'restart it, because it may have cached an empty cluster',
          run: 'kill -KILL $(pidof kube-apiserver)',
        },
      ];
    case 'image-missing':
      return stepsForMissingImage(fault, node, source);
    case 'port-taken':
      return [
        fault.unit !== undefined
          ? {
              on: node,
              note: 'stop that service and keep it from starting at boot; if you need it, change its port instead',
              run: quotedCommand`systemctl disable --now ${fault.unit}`,
            }
          : {
              on: node,
              note: `find ${fault.program}'s service, then stop it or change its port`,
              run: quotedCommand`systemctl status ${String(fault.pid)}`,
            },
      ];
    case 'etcd-elsewhere':
      return [
        {
          when: "if this node's etcd has the cluster's current data",
          on: node,
          note: `in ${source}, set --etcd-servers to ${fault.listensAt}, or else correct etcd's --listen-client-urls`,
        },
      ];
    case 'port-blocked':
      return [
        {
          on: node,
          note: `find the rule that blocks port ${fault.port}, and remove it`,
          run: 'iptables-save; nft list ruleset',
        },
      ];
    case 'cache-ahead':
      return [
        {
          when: 'once etcd has the data that you want',
          on: node,
          note: 'restart the API server',
          run: 'kill -KILL $(pidof kube-apiserver)',
        },
      ];
    case 'empty-prefix':
      return [{ on: node, note: `remove --etcd-prefix from ${source}` }];
    case 'second-manifest':
      return [
        { on: node, note: `keep only ${source} in that folder`, run: quotedCommand`mv ${fault.file} /root/` },
        afterRemovingManifestCopyAdvice(node),
      ];
    case 'swap-on':
      return [{ on: node, note: 'turn swap off, and remove it from /etc/fstab', run: 'swapoff -a' }];
    case 'masked':
      return [
        { when: 'unless the node is meant to stay down', on: node, run: quotedCommand`systemctl unmask ${fault.unit}` },
      ];
  }
}

function writeManifestStep(node: string, { name, role }: Component): AdviceStep {
  const phase = role === 'etcd' ? ['etcd', 'local'] : ['control-plane', name.replace('kube-', '')];
  return {
    on: node,
    note: 'write the manifest again from your kubeadm configuration, then repeat any edits made by hand, such as encryption flags',
    ...kubeadmPhaseStep(phase.join(' ')),
  };
}

function stepsForMissingManifest(fault: FaultOf<'manifest-missing'>, node: string, component: Component): Advice[] {
  if (fault.isHeldByRebuild === true) return ['finish the rebuild: run the same rebuild command again'];
  const manifestStep = writeManifestStep(node, component);
  if (component.role !== 'etcd') return [manifestStep];
  return [
    { when: "if its current data is in the dataDir of kubeadm's configuration", ...manifestStep },
    { when: 'if its data is gone too', note: 'see how to give the node a new member', args: ['member', '--help'] },
  ];
}

function stepsForInvalidFile(
  fault: FaultOf<'file-invalid'>,
  node: string,
  component: Component,
  cluster: Cluster,
): Advice[] {
  const { file, line, isEmpty = false } = fault;
  const location = line === undefined ? file : `line ${line} of ${file}`;
  const correction = { on: node, note: `correct ${location}; etcd's data is not affected` };
  const canRegenerate = component.role.startsWith('kube-') && (isEmpty || file === component.source);
  if (!canRegenerate) return [correction];
  const when = isEmpty ? 'if you have no copy' : 'if you cannot, and have saved any edits that you need';
  const rebuild = rebuildInPlaceFor(cluster);
  return [correction, { when, ...(rebuild === undefined ? writeManifestStep(node, component) : repairStep(rebuild)) }];
}

function stepsForMissingImage(fault: FaultOf<'image-missing'>, node: string, source: string): Advice[] {
  return [
    ...(fault.sandboxOf === undefined ? [] : [switchSandboxImageStep(node, fault.sandboxOf)]),
    {
      when: fault.sandboxOf === undefined ? `if the image's name in ${source} is right` : 'otherwise',
      on: node,
      run: quotedCommand`crictl pull ${fault.image}`,
    },
    {
      when: 'if the node cannot reach a registry',
      on: node,
      note: 'import an archive of the image from another machine',
      run: 'ctr -n k8s.io images import FILE',
    },
  ];
}

function switchSandboxImageStep(node: string, runtime: string): Advice {
  const setting =
    runtime === 'containerd'
      ? "sandbox_image (pinned_images.sandbox if the file's version is 3 or later) in containerd's config.toml"
      : `the pause image in ${runtime}'s configuration`;
  return {
    when: 'if "crictl images" lists another pause image',
    on: node,
    note: `set ${setting} to that image, and restart ${runtime}`,
  };
}

function stepsToMountData(
  { folder, mountedData, mountPath, hasNoData, formerData }: FaultOf<'data-not-mounted'>,
  node: string,
  source: string,
): Advice[] {
  const replacePaths = (paths: readonly string[], newPath: string, ...keys: string[]) =>
    mountPath === undefined
      ? {}
      : {
          run: [...new Set(paths)]
            .filter((path) => path !== newPath)
            .map((path) => replacePathCommand(source, path, newPath, keys))
            .join(' && '),
        };
  const setFlagStep = { on: node, ...replacePaths([folder], mountPath ?? '', 'data-dir') };
  const mountStep = {
    ...replacePaths([mountPath ?? '', mountedData ?? ''], folder),
    when: `to use the data in ${folder}`,
    on: node,
    note: `in ${source}, set the data volume's hostPath and mountPath to that folder`,
  };
  if (mountedData === undefined) return [mountStep];
  if (hasNoData === true) {
    return [
      {
        ...setFlagStep,
        note: `in ${source}, set --data-dir back to the mountPath of ${mountedData}, where the data is untouched`,
      },
    ];
  }
  if (formerData !== undefined) {
    const when = `or, to go back to ${formerData} (choose the same on every node)`;
    return [mountStep, { when, on: node, ...replacePaths([folder], formerData) }];
  }
  if (mountedData === folder) return [mountStep];
  const when = `to use the untouched data in ${mountedData} (choose the same on every node)`;
  return [
    { when, ...setFlagStep, note: "set --data-dir to that volume's mountPath" },
    { ...mountStep, when: `or, ${mountStep.when}` },
  ];
}

/** A step for a lost file that can be replaced. A CA or the service account key can't. */
function replaceLostFileSteps(file: string, node: string): Advice[] {
  const when = 'if the file is lost';
  if (file === kubeletConfigFile) {
    return [{ when, on: node, note: 'copy the file from another node, since kubeadm gives all nodes the same one' }];
  }
  const isEtcdPair = /\/pki\/(?:etcd\/(?:server|peer)|apiserver-etcd-client)\./.test(file);
  return isEtcdPair ? [{ when, ...repairStep({ kind: 'renew', only: node }) }] : [];
}
