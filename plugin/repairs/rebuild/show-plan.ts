import { adviceLines, type Message, stepsOf } from '../../../core/base/errors/advice.ts';
import type { Stakes } from '../../report/ask.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge } from '../../report/units.ts';
import { newTokensEffect } from '../restore/new-control-plane.ts';
import { listBundledStaticPods } from './machine-files.ts';
import type { Machine } from './machine.ts';
import { planSettings, settingsLines } from './plan-settings.ts';
import type { RebuildBackup } from './read-backup.ts';
import type { RebuildInputs } from './rebuild-inputs.ts';
import { agentSettingsLines } from './show-settings.ts';

export const newCaWarning =
  'the old keys were not found, so the cluster gets a new CA, and every old kubeconfig and token stops working. If you have a copy of /etc/kubernetes/pki, pass it with --pki';

/** The plan as shown before confirmation. */
export function renderRebuildPlan(rebuild: RebuildInputs & { readonly warnings: readonly Message[] }): string {
  const { name, backup, machines, workers, keys, oldNode, endpoint, rehearsal, warnings } = rebuild;
  const { snapshot, cluster, missingItems } = backup;
  const { manifest, revision, liveKeys } = snapshot;
  const time = manifest?.time ?? snapshot.takenAt;
  const ageText = time === undefined ? '' : `, ${formatAge(Date.now() - Date.parse(time))} ago`;
  const versionText = cluster.kubeadm === undefined ? '' : `, Kubernetes ${cluster.kubeadm.kubernetesVersion}`;
  const machineNames = new Set(machines.map((machine) => machine.name));
  const [openOperationId] = machines.flatMap(({ operation }) => operation ?? []);
  const isResumed = openOperationId !== undefined || machines.some(({ setupMarker }) => setupMarker !== undefined);
  const controlPlaneNodes = cluster.nodes.filter(({ isControlPlane }) => isControlPlane);
  const removedNodes = controlPlaneNodes.filter((node) => !machineNames.has(node.name)).map((node) => node.name);
  const columns = [
    { header: 'machine', cell: ({ destination }: Machine) => destination },
    { header: 'node', cell: (machine: Machine) => machine.name },
    { header: 'address', cell: ({ address }: Machine) => address },
    { header: 'kubelet', cell: ({ kubelet }: Machine) => kubelet ?? '' },
    {
      header: 'was',
      cell: (machine: Machine) =>
        workers.includes(machine) ? 'a worker, and stays one' : describeFormerRole(machine, controlPlaneNodes),
    },
  ];
  return joinWithNewlines([
    `Rebuild ${name} from ${snapshot.file} (revision ${revision}${ageText}, ${liveKeys} keys)${versionText}`,
    '',
    ...renderTable(columns, [...machines, ...workers]).map((line) => `  ${line}`),
    '',
    `  1 set up    certificates from ${keys?.generated.includes('ca') === true ? 'a new' : 'the old'} CA, kubeconfigs, ${oldNode.units.length === 0 ? 'manifests' : 'units'}; an agent`,
    '  2 restore   the data; then the API servers start',
    `  3 tidy up   nodes, endpoints and kubeadm's records${keys === undefined && rehearsal === undefined ? '; a first backup' : ''}`,
    '',
    ...keyLines(rebuild),
    ...(keys === undefined
      ? []
      : [
          `  Static pods, like those of ${oldNode.name}: ${listBundledStaticPods(backup.files)
            .map((pod) => pod.name)
            .join(', ')}`,
        ]),
    ...[...(backup.derived?.origins ?? [])].map(([path, origin]) => `  ${path} is taken from ${origin}`),
    `  API servers: ${endpoint}, ${endpoint === oldNode.endpoint ? 'as before' : `before ${oldNode.endpoint}`}`,
    ...(rehearsal === undefined ? workerLines(rebuild) : []),
    ...(isResumed
      ? [
          `  Continues the rebuild that was interrupted${openOperationId === undefined ? '' : ` (${openOperationId}). If it got past the preparation, it keeps its keys and files`}.`,
        ]
      : []),
    ...(removedNodes.length === 0
      ? []
      : [
          `  These nodes are removed from the ${rehearsal === undefined ? 'cluster' : 'copy'}: ${removedNodes.join(', ')}`,
        ]),
    ...(rehearsal === undefined
      ? ['  The old machines must stay off: if one comes back, nothing stops it, and there are two clusters.']
      : []),
    ...settingsLines(planSettings({ ...rebuild, files: backup.files, cluster })),
    ...agentSettingsLines(rebuild, Date.now()),
    ...[...missingItems, ...warnings].flatMap(warningLines),
    '',
  ]);
}

export function rebuildStakes({ name, backup: { snapshot }, keys, rehearsal }: RebuildInputs): Stakes {
  if (rehearsal !== undefined) return { cluster: name, stops: 'nothing in the real cluster', loses: 'no data' };
  const time = snapshot.manifest?.time ?? snapshot.takenAt ?? `revision ${snapshot.revision}`;
  const credentials = keys?.generated.includes('ca') === true ? '; every old kubeconfig and token' : '';
  return {
    cluster: name,
    stops: 'nothing on the old machines',
    loses: `everything written since ${time}${credentials}`,
  };
}

/** Formats a warning, with each command on its own line. */
function warningLines(warning: Message): string[] {
  return stepsOf(warning)
    .flatMap(adviceLines)
    .map((line, index) => `${index === 0 ? '  warning: ' : '    '}${String(line)}`);
}

function keyLines({ keys }: RebuildInputs): string[] {
  if (keys === undefined) return [];
  const { source, generated } = keys;
  const generatedText =
    generated.length === 0
      ? ''
      : `; missing, so newly generated: ${generated.map((keyName) => `${keyName}.key`).join(', ')}`;
  return [
    source === undefined
      ? '  Keys: all new'
      : `  Keys: from ${source}, which matches the snapshot's CA${generatedText}`,
    ...(generated.includes('sa') ? [`  Tokens: ${newTokensEffect}`] : []),
  ];
}

function workerLines({ backup, workers, keys, oldNode, endpoint }: RebuildInputs): string[] {
  const includedWorkers = workers.flatMap(({ joined }) => joined?.node ?? []);
  const omittedWorkers = backup.cluster.nodes.filter(
    (node) => !node.isControlPlane && !includedWorkers.includes(node.name),
  );
  if (includedWorkers.length + omittedWorkers.length === 0) return [];
  const hasNewCa = keys?.generated.includes('ca') === true;
  if (!hasNewCa && endpoint === oldNode.endpoint) return ['  Workers: they reconnect by themselves'];
  return [
    ...(includedWorkers.length === 0
      ? []
      : [`  Workers: ${includedWorkers.join(', ')} will get ${hasNewCa ? 'new credentials' : 'the new address'}`]),
    ...(omittedWorkers.length === 0
      ? []
      : [
          `  Cut off until you run the commands printed at the end, unless you add them to --ssh: ${omittedWorkers.map(({ name }) => name).join(', ')}`,
        ]),
  ];
}

function describeFormerRole({ name, address }: Machine, nodes: RebuildBackup['cluster']['nodes']): string {
  const snapshotNode = nodes.find((node) => node.name === name);
  if (snapshotNode === undefined) return 'new';
  return snapshotNode.addresses.includes(address) ? 'the same' : `at ${snapshotNode.addresses[0] ?? ''}`;
}
