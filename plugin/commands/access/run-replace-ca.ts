import { createCertificateAuthority } from '../../../core/access/certificates.ts';
import { accessState, caTransferMessage, type CaTransferMessage } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { readCertificate } from '../../../core/access/read-certificate.ts';
import { emptyRegistry, mergeRegistries, type AgentRegistry } from '../../../core/access/register.ts';
import { advise, exitCode, Failure, refusalFailure, type ExitCode, nothingTouched } from '../../../core/failure.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterNodeInfo } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import { enrollNodesAndSaveAccessFile } from '../../deliver/enroll/enroll-and-save.ts';
import { parseLifetime, defaultLifetime } from '../../deliver/enroll/life-flag.ts';
import { withSshConnections } from '../../deliver/ssh-machines.ts';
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
  // Like the replacement itself, this is allowed only over the nodes' sockets.
  const answers = await askEachAgent(
    connection,
    { target: accessApiPaths.authority, schema: caTransferMessage },
    signal,
  );
  progress.end();
  const present = new Map<string, CaTransferMessage>();
  const missed = new Map<string, Failure>();
  for (const [node, answer] of answers)
    if (answer instanceof Failure) missed.set(node, answer);
    else present.set(node, answer);
  const overNetwork = [...missed.values()].find(({ reason }) => reason === 'socket-only');
  // When this runs on a node, only the local agent would get the new CA, and would be cut off from the other agents.
  if (overNetwork !== undefined && (present.size === 0 || connection.fromNode !== undefined))
    throw onlyThroughApiServer(overNetwork);
  const outside = connection.nodes.filter(
    ({ name, isOutside }) => isOutside === true && missed.get(name)?.reason === 'socket-only',
  );
  if (outside.length > 0) throw needLogin(outside, flags.ssh ?? []);
  if (present.size === 0) throw [...missed.values()][0] ?? new Error('a cluster without nodes');
  // These nodes get the new CA when they are enrolled.
  for (const [node, { reason }] of missed) if (reason === 'not-enrolled') missed.delete(node);

  const nodes = [...present.keys()].join(', ');
  terminal.note(
    `This replaces the CA on ${nodes}. All access files stop working; stores, schedules and fences stay. You get a new access file.`,
  );
  for (const [node, { what }] of missed) terminal.note(`warning: ${node} keeps the old CA: ${what}`);
  await confirmDestructiveAction(flags, { terminal, cluster: connection.cluster.name, signal });

  progress.wait('replacing the CA');
  const authority = createCertificateAuthority({ clusterName: connection.cluster.name });
  const register = withAllRevoked([...present.values()].map((each) => each.register));
  const replaced: string[] = [];
  // Sequential, so that nothing has changed if the first node refuses.
  for (const [node, { certificate }] of present)
    try {
      const json = { ...authority, register, replaces: readCertificate(certificate).fingerprint };
      const request = { target: accessApiPaths.authority, schema: accessState, send: { method: 'PUT', json } } as const;
      await askAgent(connection, getNodeByName(connection, node), request, signal);
      replaced.push(node);
    } catch (thrown) {
      if (!(thrown instanceof Failure) || signal.aborted) throw thrown;
      if (replaced.length === 0) throw thrown.reason === 'other-authority' ? tooOld(node, thrown) : thrown;
      missed.set(node, thrown);
    }
  const { file } = await enrollNodesAndSaveAccessFile({
    connection: { ...connection, nodes: connection.nodes.filter(({ name }) => replaced.includes(name)) },
    clusterName: connection.cluster.name,
    apiServer: connection.apiServer,
    lifeSeconds: parseLifetime(defaultLifetime),
    isWhole: false,
    signal,
  });
  progress.end();

  terminal.print(`Replaced the CA on ${replaced.join(', ')}\n`);
  terminal.note(
    advise`Wrote ${file.path}. Everyone else needs a new access file: $ kubectl etcd access save FILE --name NAME`,
  );
  terminal.note(
    advise`Backups so far are signed under the old CA, and restore only accepts them with --allow-unsigned. Take a new one: $ kubectl etcd schedule run NAME`,
  );
  terminal.note(
    advise`Check that nobody has changed where backups go: $ kubectl etcd store list; $ kubectl etcd schedule list`,
  );
  for (const [node, { what, why }] of missed)
    terminal.note(`warning: ${node} still has the old CA: ${[what, why].filter(Boolean).join(': ')}`);
  if (missed.size === 0) return exitCode.done;
  terminal.note(
    advise`When ${[...missed.keys()].join(', ')} can be reached, run it again: $ kubectl etcd access replace-ca; or if reinstalled by then: $ kubectl etcd install`,
  );
  return exitCode.degraded;
}

/**
 * Merges the registers and revokes every certificate, so that listings show them as revoked and their signatures are no
 * longer trusted.
 */
function withAllRevoked(registers: readonly AgentRegistry[]): AgentRegistry {
  const register = registers.reduce(mergeRegistries, emptyRegistry);
  const [revokedAt, by] = [new Date().toISOString(), defaultAccessFileOwner()];
  const revocations = register.certificates.map(({ serial, expiresAt }) => ({ serial, revokedAt, by, expiresAt }));
  return mergeRegistries(register, { ...emptyRegistry, revocations });
}

/** The failure for an older agent, which ignores the `replaces` field. */
function tooOld(node: string, cause: Failure): Failure {
  return refusalFailure({
    reason: 'protocol-mismatch',
    what: 'the agent is too old to replace the CA',
    node,
    next: advise`nothing was changed; update the agents first: $ kubectl etcd install`,
    cause,
  });
}

/**
 * The failure for etcd machines that need an SSH login. They must get the new CA too, or the installation would be
 * split in two.
 */
function needLogin(machines: readonly ClusterNodeInfo[], named: readonly string[]): Failure {
  return refusalFailure({
    reason: 'socket-only',
    what: `the CA on ${machines.map(({ name }) => name).join(', ')} can only be replaced through SSH`,
    why: "the CA's private key is never sent over the agents' port",
    next: advise`${nothingTouched}; $ kubectl etcd access replace-ca --ssh ${[...named, guessSshDestinations(machines)].join(',')}`,
  });
}

function onlyThroughApiServer(cause: Failure): Failure {
  return refusalFailure({
    reason: 'socket-only',
    what: 'the CA can only be replaced through the API server',
    why: "the CA's private key is never sent over the agents' port",
    next: advise`${nothingTouched}; when the API server answers, run it again without --access`,
    cause,
  });
}
