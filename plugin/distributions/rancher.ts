/** The guide shared by K3s and RKE2, which is built on the K3s server. */
import { advise } from '../../core/base/errors/failure.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import {
  allServers,
  serverNamesOf,
  serverToJoin,
  createInstructions,
  type DistributionGuide,
  type DeliveredSnapshot,
  type Instruction,
  type ControlPlaneServer,
  type GuideContext,
} from './guide.ts';
import { hostOf } from './servers.ts';

export interface RancherDistribution {
  readonly name: string;
  readonly program: 'k3s' | 'rke2';
  readonly unit: string;
  readonly port: number;
  /**
   * A command that stops the server, including etcd. For RKE2, stopping the systemd unit would leave its containers
   * running.
   */
  readonly stop: string;
  readonly stopCheck: string;
  readonly manual: string;
}

export function rancherGuide(rancher: RancherDistribution): DistributionGuide {
  const { name, program, unit, manual } = rancher;
  const guide: DistributionGuide = {
    name,
    manual,
    unit,
    refresh: quotedCommand`systemctl restart ${unit}`,
    settings: `etcd-arg in /etc/rancher/${program}/config.yaml`,
    restore: ({ snapshot, ...context }) => ({
      missing: restorePrerequisites(snapshot, context.first, rancher),
      steps: resetSteps(
        context,
        rancher,
        quotedCommand` --etcd-s3=false --cluster-reset-restore-path=${snapshot.path}`,
      ),
    }),
    recover: (context) => ({ missing: [], steps: resetSteps(context, rancher, '') }),
    rejoin: ({ node, ...context }) =>
      createInstructions(
        removeNodeStep(node, rancher),
        ...rejoinSteps([node], serverToJoin(node, context), context, rancher),
      ),
    add: ({ replacement, ...context }) =>
      createInstructions(...addServerSteps(replacement, serverToJoin(replacement, context), rancher)),
    remove: ({ node }) => createInstructions(removeNodeStep(node, rancher), stopServerStep(node, rancher)),
    replace: ({ node, replacement, ...context }) =>
      createInstructions(
        removeNodeStep(node, rancher),
        ...(replacement.name === node.name ? [] : [stopServerStep(node, rancher)]),
        ...addServerSteps(replacement, serverToJoin(node, context), rancher),
      ),
    renew: ({ nodes }) =>
      createInstructions({
        does: `Renew etcd's certificates, one server at a time`,
        on: serverNamesOf(nodes),
        run: [
          quotedCommand`systemctl stop ${unit}`,
          `${program} certificate rotate --service etcd`,
          quotedCommand`systemctl start ${unit}`,
        ],
        expect: advise`wait until its member is healthy again before the next server: $ kubectl etcd status`,
        otherwise: advise`$ journalctl -u ${unit} -n 50; leave the other servers as they are`,
      }),
  };
  return guide;
}

const dataDirOf = ({ details }: ControlPlaneServer, { program }: RancherDistribution) =>
  details?.dataDir ?? `/var/lib/rancher/${program}`;

/**
 * The flags and variables that we omit from the reset command. A reset refuses to run if a server to join is
 * configured, and it must not look for the snapshot in S3.
 */
const resetExcludedPattern = /^(?:--server|-s|--data-dir|-d|--cluster-reset[\w-]*|--etcd-s3[\w-]*|\w+_URL)(?:=|$)/;

/**
 * Builds the `--cluster-reset` command, repeating the systemd unit's flags and variables. A manual run reads the
 * configuration files, but not the unit. Without the unit's `--node-ip` or `--node-name`, the new cluster's only member
 * would not get the server's address or name.
 */
function resetCommand(server: ControlPlaneServer, rancher: RancherDistribution): string {
  const { flags = [], variables = [] } = server.details?.unit ?? {};
  const filterForReset = (args: readonly string[]) => args.filter((word) => !resetExcludedPattern.test(word));
  const environment = filterForReset(variables).length === 0 ? [] : ['env', ...filterForReset(variables)];
  const { details } = server;
  // The reset refuses to run if a server to join is configured, so clear that setting with `--server=`. A flag
  // overrides the configuration files, whatever their format (k3s, pkg/configfilearg). We also clear it whenever
  // --config is used, in case the agent couldn't read that file.
  const mayJoin = details === undefined || details.joins !== undefined || customConfigPath(server) !== undefined;
  const clearServerFlag = mayJoin ? ['--server='] : [];
  const args = [
    ...environment,
    rancher.program,
    'server',
    '--cluster-reset',
    ...clearServerFlag,
    ...filterForReset(flags),
  ];
  return quotedCommand`${[...args, ...dataDirFlag(server, rancher)]}`;
}

/**
 * The configuration file that the systemd unit names, if any. The *_CONFIG_FILE environment variable overrides
 * --config.
 */
function customConfigPath({ details }: ControlPlaneServer): string | undefined {
  const { flags = [], variables = [] } = details?.unit ?? {};
  return [...variables, ...flags].flatMap((word) => /^(?:\w+_CONFIG_FILE|--config|-c)=(.+)/.exec(word)?.[1] ?? [])[0];
}

function dataDirFlag(server: ControlPlaneServer, rancher: RancherDistribution): string[] {
  const dataDir = dataDirOf(server, rancher);
  return dataDir === `/var/lib/rancher/${rancher.program}` ? [] : [`--data-dir=${dataDir}`];
}

/**
 * Reports missing bootstrap data or a wrong server token. The cluster's CAs and keys are stored in etcd, encrypted with
 * the server token, so the snapshot is useless without that token.
 */
function restorePrerequisites(
  { tokenHashes }: DeliveredSnapshot,
  { name, details }: ControlPlaneServer,
  rancher: RancherDistribution,
): string[] {
  if (tokenHashes.length === 0) {
    return [
      `the snapshot has no ${rancher.name} bootstrap data: it is from another kind of cluster, and cannot start here`,
    ];
  }
  if (details === undefined || (details.tokenHash !== undefined && tokenHashes.includes(details.tokenHash))) return [];
  return [
    `the server token from when the snapshot was taken: ${details.tokenHash === undefined ? `${name} has none` : `the token on ${name} is different`}. Write it into a file, and add --token-file=FILE to the restore; /etc/rancher/${rancher.program}/config.yaml must name no other`,
  ];
}

/** Stops all servers, resets the first to a one-member cluster, then has the others join without their data. */
function resetSteps(context: GuideContext, rancher: RancherDistribution, restoreFlags: string): Instruction[] {
  const { first: firstServer, others: otherServers } = context;
  const { name, program, unit } = rancher;
  const dataDir = dataDirOf(firstServer, rancher);
  const serverNames = serverNamesOf(allServers(context));
  return [
    {
      does: `Stop ${name} on every server, before anything else`,
      on: serverNames,
      run: [rancher.stop],
      expect: rancher.stopCheck,
      otherwise: `${quotedCommand`systemctl start ${unit}`} on each server restores the previous state of the cluster`,
    },
    {
      does: `${restoreFlags === '' ? 'Turn its data into a one-member cluster' : 'Restore the snapshot'}${firstServer.details?.unit === undefined ? `; add the flags that ${quotedCommand`systemctl cat ${unit}`} shows, except --server` : ''}`,
      on: [firstServer.name],
      run: [`${resetCommand(firstServer, rancher)}${restoreFlags}`],
      expect: 'it ends with "Managed etcd cluster membership has been reset, restart without --cluster-reset flag now"',
      otherwise:
        restoreFlags === ''
          ? `if it says that it was reset before: ${quotedCommand`rm ${dataDir}/server/db/reset-flag`}, then try again; leave the other servers stopped`
          : `leave the other servers as they are. The old data is in ${dataDir}/server/db/etcd-old-*: rename it to etcd to start as before`,
    },
    {
      does: `Start ${name} there`,
      on: [firstServer.name],
      run: [quotedCommand`systemctl start ${unit}`],
      expect: `kubectl get nodes answers, and ${firstServer.name} is Ready`,
      otherwise: advise`$ journalctl -u ${unit} -n 50; leave the other servers stopped`,
    },
    ...(otherServers.length === 0 ? [] : rejoinSteps(otherServers, firstServer, context, rancher)),
    {
      does: "Restart everything that has seen newer data: etcd's revisions start lower than before",
      on: ['every other node'],
      run: [quotedCommand`systemctl restart ${program}-agent`],
      expect: 'kubectl get nodes: all are Ready; also restart operators that watch objects',
    },
  ];
}

/**
 * The steps that rejoin servers without their old data. The db folder is moved aside instead of deleted, because it
 * also holds the server's own snapshots.
 */
function rejoinSteps(
  servers: readonly ControlPlaneServer[],
  seedServer: ControlPlaneServer,
  context: GuideContext,
  rancher: RancherDistribution,
): Instruction[] {
  const { name, unit, stop: stopCommand } = rancher;
  const [server = seedServer] = servers;
  const dbDir = `${dataDirOf(server, rancher)}/server/db`;
  const pronoun = servers.length === 1 ? 'its' : 'their';
  return [
    ...servers.flatMap((server) => pointAtSeedServer(seedServer, server, context, rancher)),
    {
      does: `Let ${servers.length === 1 ? server.name : 'the others'} join without ${pronoun} old data, one at a time`,
      on: serverNamesOf(servers),
      run: [
        stopCommand,
        quotedCommand`mv ${dbDir} ${dbDir}-old-${context.timestamp}`,
        quotedCommand`systemctl start ${unit}`,
      ],
      expect: advise`wait until it is a voter before the next one: $ kubectl etcd member list`,
      otherwise: advise`$ journalctl -u ${unit} -n 50; if "server:" in the configuration of ${name} is missing or does not point to ${seedServer.name}, it starts an empty cluster: stop it and correct the setting`,
    },
  ];
}

/**
 * The steps that configure `server` to join `seedServer`. A server without data starts its own cluster if it has no
 * server to join, and fails if it tries to join another empty server.
 */
function pointAtSeedServer(
  seedServer: ControlPlaneServer,
  server: ControlPlaneServer,
  context: GuideContext,
  rancher: RancherDistribution,
): Instruction[] {
  const { name, details } = server;
  if (details === undefined) return [];
  const { joins: joinSetting, dataDir } = details;
  const url = joinUrl(seedServer, rancher);
  const joinStep = (why: string, commands: readonly string[]) => [
    { does: `Tell ${name} to join ${seedServer.name}: ${why}`, on: [name], run: commands },
  ];
  if (joinSetting === undefined) {
    return joinStep(
      'its configuration names no server',
      writeDropInCommands(server, rancher, [`server: ${url}`, `token-file: ${dataDir}/server/token`]),
    );
  }
  // An address that belongs to no server is assumed to be a load balancer.
  const joinTarget = allServers(context).find((server) =>
    [server.name, ...server.addresses].includes(hostOf(joinSetting.url)),
  );
  if (joinTarget === undefined || joinTarget.name === seedServer.name) return [];
  // If the URL is set by a flag in the systemd unit, edit the unit, because the flag would override a drop-in file.
  const isFlag =
    details.unit?.flags.some((flag) => /^(?:--server|-s)=/.test(flag)) ?? joinSetting.file.endsWith('.service');
  const sedExpression = `s#${joinSetting.url.replace(/[[\].*^$#\\]/g, String.raw`\$&`)}#${url}#`;
  return joinStep(
    `it looks for ${joinSetting.url}`,
    isFlag
      ? [quotedCommand`sed -i ${sedExpression} ${joinSetting.file}`, 'systemctl daemon-reload']
      : writeDropInCommands(server, rancher, [`server: ${url}`]),
  );
}

/**
 * Overrides settings with a file that is read last. The existing files can't be edited line by line: Rancher writes
 * them as JSON.
 */
function writeDropInCommands(
  server: ControlPlaneServer,
  { program }: RancherDistribution,
  settings: readonly string[],
): string[] {
  const folder = `${customConfigPath(server) ?? `/etc/rancher/${program}/config.yaml`}.d`;
  return [quotedCommand`mkdir -p ${folder}`, quotedCommand`printf '%s\\n' ${settings} > ${folder}/zz-join.yaml`];
}

const joinUrl = (server: ControlPlaneServer, { port }: RancherDistribution): string =>
  `https://${urlHost(server)}:${port}`;

function urlHost({ addresses: [address = ''], name }: ControlPlaneServer): string {
  const host = address === '' ? name : address;
  return host.includes(':') ? `[${host}]` : host;
}

function removeNodeStep({ name }: ControlPlaneServer, { name: installer }: RancherDistribution): Instruction {
  return {
    does: `Take ${name} out: ${installer} removes its member with the node`,
    on: [],
    run: [`kubectl get node ${name} -o yaml > ${name}.yaml`, `kubectl delete node ${name}`],
    expect: advise`labels and taints set by hand are in ${name}.yaml; ${name} no longer has a member: $ kubectl etcd member list`,
    otherwise: 'stop here: it cannot join again until then',
  };
}

function stopServerStep({ name }: ControlPlaneServer, { stop, unit }: RancherDistribution): Instruction {
  return {
    does: 'Make sure that it does not come back',
    on: [name],
    run: [stop, quotedCommand`systemctl disable ${unit}`],
    expect: 'nothing, if the machine is gone',
  };
}

function addServerSteps(
  server: ControlPlaneServer,
  seedServer: ControlPlaneServer,
  rancher: RancherDistribution,
): Instruction[] {
  const { name, program, unit } = rancher;
  const tokenPath = `/etc/rancher/${program}/server-token`;
  return [
    {
      does: `Install ${name} on ${server.name}, in the same version as the others, and set the server to join`,
      on: [server.name],
      run: [
        quotedCommand`mkdir -p /etc/rancher/${program}`,
        quotedCommand`scp ${`${urlHost(seedServer)}:${dataDirOf(seedServer, rancher)}/server/token`} ${tokenPath}`,
        ...writeDropInCommands(server, rancher, [
          `server: ${joinUrl(seedServer, rancher)}`,
          `token-file: ${tokenPath}`,
        ]),
      ],
      expect: 'its config.yaml also has the network settings and disabled components of the other servers',
    },
    {
      does: 'Start it',
      on: [server.name],
      run: [quotedCommand`systemctl enable --now ${unit}`],
      expect: advise`it is listed as a voter: $ kubectl etcd member list; then install its agent: $ kubectl etcd install`,
      otherwise: advise`$ journalctl -u ${unit} -n 50`,
    },
  ];
}
