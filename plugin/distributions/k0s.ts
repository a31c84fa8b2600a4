import { advise } from '../../core/base/errors/failure.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import {
  allServers,
  snapshotRecoveryInstructions,
  serverNamesOf,
  serverToJoin,
  createInstructions,
  type DistributionGuide,
  type DeliveredSnapshot,
  type Instruction,
  type ControlPlaneServer,
  type GuideContext,
  describeOwnBackup,
} from './guide.ts';

export const k0sGuide: DistributionGuide = {
  name: 'k0s',
  manual: 'https://docs.k0sproject.io/stable/backup/',
  refresh: 'systemctl restart k0scontroller',
  settings: 'spec.storage.etcd.extraArgs in /etc/k0s/k0s.yaml',
  unit: 'k0scontroller',
  restore: ({ snapshot, ...context }) => ({
    missing: restorePrerequisites(snapshot, context),
    steps: restoreSteps(snapshot, context),
  }),
  recover: snapshotRecoveryInstructions,
  rejoin: ({ node, ...context }) =>
    createInstructions(removeMemberStep(node, context), ...joinSteps([node], serverToJoin(node, context), context)),
  add: ({ replacement, ...context }) =>
    createInstructions(...joinSteps([replacement], serverToJoin(replacement, context), context, true)),
  remove: ({ node, ...context }) => createInstructions(removeMemberStep(node, context), uninstallStep(node)),
  replace: ({ node, replacement, ...context }) =>
    createInstructions(
      removeMemberStep(node, context),
      ...(replacement.name === node.name ? [] : [uninstallStep(node)]),
      ...joinSteps([replacement], serverToJoin(node, context), context, true),
    ),
  renew: ({ nodes }) =>
    createInstructions({
      does: 'Restart k0s, one controller at a time: it issues new certificates each time',
      on: serverNamesOf(nodes),
      run: ['systemctl restart k0scontroller'],
      expect: advise`wait until its member is healthy again before the next one; check the new dates: $ kubectl etcd certs check`,
      otherwise: advise`$ journalctl -u k0scontroller -n 50; leave the others as they are`,
    }),
};

const joinTokenPath = '/root/k0s-token';
const dataDirOf = ({ details }: ControlPlaneServer) => details?.dataDir ?? '/var/lib/k0s';
const dataDirFlag = (server: ControlPlaneServer) =>
  dataDirOf(server) === '/var/lib/k0s' ? '' : quotedCommand` --data-dir=${dataDirOf(server)}`;

/**
 * The prerequisites of a restore. k0s restores only its own archive format. We can build such an archive, because
 * everything in it except the snapshot is on each controller's disk.
 */
function restorePrerequisites(snapshot: DeliveredSnapshot, context: GuideContext): string[] {
  return [
    'k0s restores only its own archives, which have k0s.yaml and the certificates beside the snapshot: step 1 creates one from the current files',
    ...describeOwnBackup('k0s', snapshot, context),
  ];
}

function restoreSteps({ path }: DeliveredSnapshot, context: GuideContext): Instruction[] {
  const { first: firstServer, others: otherServers, timestamp } = context;
  const folder = path.slice(0, path.lastIndexOf('/'));
  const archivePath = `${folder}/k0s_backup_${timestamp}.tar.gz`;
  const dataDir = dataDirOf(firstServer);
  return [
    {
      does: 'Make the archive',
      on: [firstServer.name],
      run: [
        `(umask 077; tar -czf ${archivePath} -C ${folder} etcd-snapshot.db -C /etc/k0s k0s.yaml -C ${dataDir} pki manifests)`,
      ],
      expect: `tar -tzf ${archivePath} begins with etcd-snapshot.db and k0s.yaml`,
      otherwise:
        'no /etc/k0s/k0s.yaml: k0s config create > /etc/k0s/k0s.yaml, unless k0scontroller.service names another',
    },
    {
      does: 'Stop k0s on every controller',
      on: serverNamesOf(allServers(context)),
      run: ['k0s stop'],
      expect: 'pgrep -x etcd prints nothing',
      otherwise: 'k0s start on each restores the previous state of the cluster',
    },
    {
      does: 'Restore, and start',
      on: [firstServer.name],
      run: [
        quotedCommand`mv ${dataDir}/etcd ${dataDir}/etcd-old-${timestamp}`,
        `k0s restore ${archivePath} --config-out ${folder}/k0s.yaml${dataDirFlag(firstServer)}`,
        'k0s start',
      ],
      expect: `k0s kubectl get nodes answers`,
      otherwise: advise`leave the others stopped. Back: k0s stop; $ mv ${dataDir}/etcd ${dataDir}/etcd-failed-${timestamp}; $ mv ${dataDir}/etcd-old-${timestamp} ${dataDir}/etcd; then k0s start on all`,
    },
    ...(otherServers.length === 0 ? [] : joinSteps(otherServers, firstServer, context)),
  ];
}

/**
 * The steps that join these controllers to the cluster. A controller with no data and no valid token would start its
 * own empty cluster.
 */
function joinSteps(
  nodes: readonly ControlPlaneServer[],
  seedServer: ControlPlaneServer,
  { timestamp }: GuideContext,
  isNew = false,
): Instruction[] {
  const commandsOf = (node: ControlPlaneServer) => {
    if (isNew) return [installCommand(seedServer, roleFlagsOf(seedServer)), 'k0s start'];
    const dataDir = dataDirOf(node);
    const flags = node.details?.unit?.flags;
    return [
      'k0s stop',
      quotedCommand`mv ${dataDir}/etcd ${dataDir}/etcd-old-${timestamp}`,
      ...(flags === undefined ? ['systemctl cat k0scontroller'] : []),
      installCommand(node, flags ?? []),
      'k0s start',
    ];
  };
  const groups = [...Map.groupBy(nodes, (node) => commandsOf(node).join('\n')).values()];
  return [
    {
      does: 'Create a join token, valid for an hour, and copy it there',
      on: [seedServer.name],
      run: [
        `(umask 077; k0s token create --role=controller --expiry=1h${dataDirFlag(seedServer)} > ${joinTokenPath})`,
        ...nodes.map(({ name, addresses }) => `scp -p ${joinTokenPath} ${addresses[0] ?? name}:${joinTokenPath}`),
      ],
    },
    ...groups.map((group) => ({
      does: isNew
        ? 'Install the same version of k0s, and let it join'
        : 'Let it join without its old data, one controller at a time',
      on: serverNamesOf(group),
      run: commandsOf(group[0] ?? seedServer),
      expect: advise`wait until it is a voter before the next one: $ kubectl etcd member list`,
      otherwise: `k0s stop, then check the log: journalctl -u k0scontroller -n 50. ${isNew ? 'It needs the k0s.yaml of the others, with its own addresses' : 'k0s install needs all flags that its unit had'}`,
    })),
  ];
}

/**
 * Builds the `k0s install` command. That command writes a new systemd unit, so it must repeat the flags of the old
 * unit.
 */
function installCommand(server: ControlPlaneServer, unitFlags: readonly string[]): string {
  const flags = unitFlags.filter((flag) => !/^--(?:token-file|data-dir)=/.test(flag));
  const configArgs = flags.some((flag) => /^(?:-c|--config)=/.test(flag)) ? [] : ['-c', '/etc/k0s/k0s.yaml'];
  return (
    quotedCommand`k0s install controller --force --token-file ${joinTokenPath} ${[...configArgs, ...flags]}` +
    dataDirFlag(server)
  );
}

/**
 * The role flags that a new controller copies from an existing controller. We don't copy other flags, because they may
 * contain the existing controller's name or address.
 */
function roleFlagsOf({ details }: ControlPlaneServer): string[] {
  const sharedFlagPattern = /^--(?:enable-worker|no-taints|enable-dynamic-config|disable-components)(?:=|$)/;
  return details?.unit?.flags.filter((flag) => sharedFlagPattern.test(flag)) ?? [];
}

function removeMemberStep({ name, peerHost }: ControlPlaneServer, context: GuideContext): Instruction {
  const otherServer = serverToJoin({ name, addresses: [] }, context);
  return {
    does: `Remove the member of ${name}`,
    on: [otherServer.name],
    run: [`k0s etcd leave --peer-address ${peerHost ?? 'ADDRESS'}${dataDirFlag(otherServer)}`],
    expect: `k0s etcd member-list no longer shows ${name}`,
    otherwise: 'stop here: it cannot join again until then',
  };
}

function uninstallStep(server: ControlPlaneServer): Instruction {
  const dataDir = dataDirOf(server);
  return {
    does: "Uninstall k0s from the node, and keep etcd's data and the keys",
    on: [server.name],
    run: [
      'k0s stop',
      quotedCommand`cp -a ${dataDir}/etcd ${dataDir}/pki "$(mktemp -d /var/lib/before-reset.XXXX)" && k0s reset` +
        dataDirFlag(server),
      'reboot',
    ],
    expect: 'nothing, if the machine is gone',
  };
}
