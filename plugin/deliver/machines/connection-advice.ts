/** Advice on how to reach a cluster that has no agents. The advice depends on which machine the user is on. */
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import { advise, type Failure } from '../../../core/base/errors/failure.ts';
import { quotedCommand, userCommand } from '../../../core/base/text/shell.ts';
import { hostOf, isLoopback } from '../../../core/base/network/url.ts';
import { isHostSilent } from '../../connect/kubeconfig/api-failure.ts';
import { guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import { pluginFolder } from '../program/node-program.ts';
import type { FoundMachines } from './find-machines.ts';
import { isControlPlaneNode, isRoot } from './this-machine.ts';

/** Appends an --ssh flag with every known node to a command. */
export function suggestedSshFlag(
  { nodes, unknownNodes }: Pick<FoundMachines, 'nodes' | 'unknownNodes'>,
  ...command: string[]
): string {
  return userCommand`${[...command, '--ssh']} ${[...nodes, ...unknownNodes].map(({ destination }) => destination).join(',')}`;
}

/**
 * If kubectl or this plugin isn't on the PATH, tells the user what to type instead of "kubectl etcd" in the commands
 * that we suggest.
 */
export async function programNameHint(): Promise<string | undefined> {
  if (isOnPath('kubectl') && isOnPath('kubectl-etcd')) return undefined;
  return `In these commands, type ${await pluginCommand()} for "kubectl etcd"`;
}

/**
 * Explains how to connect when neither the API server nor the agents are reachable.
 * @param apiServer the kubeconfig's URL, and why it failed. Its host is often a control-plane node, so it is suggested
 * for SSH, unless nothing answers there.
 */
export async function connectionAdvice(
  apiServer: { readonly url: string; readonly failure: Failure } | undefined,
  command = 'doctor --fix',
): Promise<Message> {
  if (isControlPlaneNode() && !isRoot()) {
    return advise`this machine is a control-plane node, so run the command as root:\n$ ${`sudo ${await pluginCommand()} ${command}`}`;
  }
  const { url = '', failure } = apiServer ?? {};
  const knownHost = URL.canParse(url) && !isLoopback(url) ? hostOf(url) : undefined;
  const isSilent = knownHost !== undefined && isHostSilent(failure);
  const host = isSilent ? 'NODE' : (knownHost ?? 'NODE');
  return inLines([
    isSilent
      ? `nothing answers at ${knownHost}, so connect over SSH to a control-plane node that is up (nothing has to be installed there):`
      : 'if the cluster is down, connect to a control-plane node over SSH (nothing has to be installed there):',
    advise`$ ${`kubectl etcd ${command} ${quotedCommand`--ssh ${guessSshDestinations([{ name: host, addresses: [] }])}`}`}`,
    'without SSH, unpack the Linux archive on a control-plane node, and run there:',
    advise`$ ${`sudo ./kubectl-etcd ${command}`}`,
  ]);
}

/** The command that runs this plugin. It uses the full path, because sudo has its own PATH. */
async function pluginCommand(): Promise<string> {
  const folder = await pluginFolder();
  const launcher = join(folder, '..', 'kubectl-etcd');
  return userCommand`${existsSync(launcher) ? launcher : join(folder, 'kubectl-etcd')}`;
}

function isOnPath(program: string): boolean {
  const extensions = process.platform === 'win32' ? ['.exe', '.cmd'] : [''];
  return (process.env['PATH'] ?? '')
    .split(delimiter)
    .some((folder) => extensions.some((extension) => existsSync(join(folder, `${program}${extension}`))));
}
