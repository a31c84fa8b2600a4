import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import type { CaTransferMessage } from '../../../core/cluster/access/messages.ts';
import { readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { emptyRegistry, mergeRegistries, type AgentRegistry } from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import type { BodyOf } from '../../../core/api/routes/endpoint.ts';
import {
  advise,
  exitCode,
  Failure,
  refusalFailure,
  type ExitCode,
  nothingTouched,
  formatFailureSummary,
} from '../../../core/base/errors/failure.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAgent, askEachAgent, assertAgentsMatch } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterNodeInfo } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import { enrollNodesAndSaveAccessFile } from './enroll-and-save.ts';
import { withSshConnections } from '../ssh-machines.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';
import { Progress } from '../../report/progress.ts';

/**
 * Replaces a possibly compromised CA on all agents. Stores, schedules and fences are kept; all earlier certificates
 * become invalid. Each node switches atomically. If the command is interrupted, running it again gives all nodes
 * another new CA.
 */
export async function runReplaceCa(
  options: CommandInput<ConfirmationFlags & { readonly ssh?: readonly string[] }>,
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await withSshConnections(await options.open(), flags.ssh, context);
  // Reading the CA, like replacing it, is allowed only over a node's local socket.
  const replies = await askEachAgent(connection, accessApi.getAuthority.request(), signal);
  progress.end();
  const currentCaByNode = new Map<string, CaTransferMessage>();
  const failures = new Map<string, Failure>();
  for (const [node, reply] of replies) {
    if (reply instanceof Failure) failures.set(node, reply);
    else currentCaByNode.set(node, reply);
  }
  const socketOnlyFailure = [...failures.values()].find(({ reason }) => reason === 'socket-only');
  // Refuse if no agent's socket is reachable, or if we run on a node. There, only the local agent would get the new CA,
  // which would cut it off from the others.
  if (socketOnlyFailure !== undefined && (currentCaByNode.size === 0 || connection.fromNode !== undefined)) {
    throw apiServerRequiredFailure(socketOnlyFailure);
  }
  const externalMachines = connection.nodes.filter(
    ({ name, isExternal }) => isExternal === true && failures.get(name)?.reason === 'socket-only',
  );
  if (externalMachines.length > 0) throw sshRequiredFailure(externalMachines, flags.ssh ?? []);
  if (currentCaByNode.size === 0) throw [...failures.values()][0] ?? new Error('a cluster without nodes');
  // A node that isn't enrolled is no failure: it gets the new CA when it is enrolled.
  for (const [node, { reason }] of failures) if (reason === 'not-enrolled') failures.delete(node);

  await assertAgentsMatch(connection, signal);

  const nodeList = [...currentCaByNode.keys()].join(', ');
  terminal.note(
    `This replaces the CA on ${nodeList}. All access files stop working; stores, schedules and fences stay. You get a new access file.`,
  );
  for (const [node, { what }] of failures) terminal.note(`warning: ${node} keeps the old CA: ${what}`);
  await confirmDestructiveAction(flags, { terminal, cluster: connection.cluster.name, signal });

  progress.wait('replacing the CA');
  const authority = createCertificateAuthority({ clusterName: connection.cluster.name });
  const registry = withAllRevoked([...currentCaByNode.values()].map((ca) => ca.register));
  const updatedNodes: string[] = [];
  // Update one node at a time, so that nothing has changed if the first node refuses.
  for (const [node, { certificate }] of currentCaByNode) {
    try {
      const body: BodyOf<typeof accessApi.setAuthority> = {
        ...authority,
        register: registry,
        replaces: readCertificate(certificate).fingerprint,
      };
      const request = accessApi.setAuthority.request({ body });
      await askAgent(connection, getNodeByName(connection, node), request, signal);
      updatedNodes.push(node);
    } catch (error) {
      if (!(error instanceof Failure) || signal.aborted) throw error;
      if (updatedNodes.length === 0) throw error;
      failures.set(node, error);
    }
  }
  const { file } = await enrollNodesAndSaveAccessFile({
    connection: { ...connection, nodes: connection.nodes.filter(({ name }) => updatedNodes.includes(name)) },
    clusterName: connection.cluster.name,
    apiServer: connection.apiServer,
    coversAllNodes: false,
    signal,
  });
  progress.end();

  terminal.print(`Replaced the CA on ${updatedNodes.join(', ')}\n`);
  terminal.note(
    advise`Wrote ${file.path}. Everyone else needs a new access file: $ kubectl etcd access save FILE --name NAME`,
  );
  terminal.note(
    advise`Backups so far are signed under the old CA, and restore only accepts them with --allow-unsigned. Take a new one: $ kubectl etcd schedule run NAME`,
  );
  terminal.note(
    advise`Check that nobody has changed where backups go: $ kubectl etcd store list; $ kubectl etcd schedule list`,
  );
  for (const [node, { what, why }] of failures) {
    terminal.doubt(`${node} still has the old CA: ${formatFailureSummary({ what, why })}`);
  }
  if (failures.size === 0) return exitCode.done;
  terminal.note(
    advise`When ${[...failures.keys()].join(', ')} can be reached, run it again: $ kubectl etcd access replace-ca; or if reinstalled by then: $ kubectl etcd install`,
  );
  return exitCode.degraded;
}

/**
 * Merges the registries and revokes every certificate, so that listings show them as revoked and their signatures are
 * no longer trusted.
 */
function withAllRevoked(registries: readonly AgentRegistry[]): AgentRegistry {
  const registry = registries.reduce(mergeRegistries, emptyRegistry);
  const [revokedAt, revokedBy] = [new Date().toISOString(), defaultAccessFileOwner()];
  const revocations = registry.certificates.map(({ serial, expiresAt }) => ({
    serial,
    revokedAt,
    by: revokedBy,
    expiresAt,
  }));
  return mergeRegistries(registry, { ...emptyRegistry, revocations });
}

/**
 * The failure for etcd machines that need an SSH login. They must get the new CA too, or the installation would be
 * split in two.
 */
function sshRequiredFailure(machines: readonly ClusterNodeInfo[], sshDestinations: readonly string[]): Failure {
  return refusalFailure({
    reason: 'socket-only',
    what: `the CA on ${machines.map(({ name }) => name).join(', ')} can only be replaced through SSH`,
    why: "the CA's private key is never sent over the agents' port",
    next: advise`${nothingTouched}; $ kubectl etcd access replace-ca --ssh ${[...sshDestinations, guessSshDestinations(machines)].join(',')}`,
  });
}

function apiServerRequiredFailure(cause: Failure): Failure {
  return refusalFailure({
    reason: 'socket-only',
    what: 'the CA can only be replaced through the API server',
    why: "the CA's private key is never sent over the agents' port",
    next: advise`${nothingTouched}; when the API server answers, run it again without --access`,
    cause,
  });
}
