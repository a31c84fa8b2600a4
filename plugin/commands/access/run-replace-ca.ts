import { makeAuthority } from '../../../core/access/certificates.ts';
import { accessState, authorityMessage, type AuthorityMessage } from '../../../core/access/messages.ts';
import { accessPath } from '../../../core/access/paths.ts';
import { readCertificate } from '../../../core/access/read-certificate.ts';
import { emptyRegister, mergeRegisters, type Register } from '../../../core/access/register.ts';
import { exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { usualHolder } from '../../connect/agent/access-directory.ts';
import { askAgent, askEach } from '../../connect/agent/ask-agents.ts';
import { nodeNamed } from '../../connect/agent/reach.ts';
import type { CommandInput } from '../../connect/context.ts';
import { consent, type ConsentFlags } from '../../report/ask.ts';
import { Progress } from '../../report/progress.ts';
import { enrolAndSave } from './enrol-and-save.ts';
import { lifeFlag, usualLife } from './life-flag.ts';

/**
 * Gives all agents a new authority in place of one whose key somebody else may have. Stores, schedules and fences stay on each node; every certificate of before is worth
 * nothing. Each node has either the old one or the new one at any time; where this is interrupted, doing it again gives all of them yet another.
 */
export async function runReplaceCa(options: CommandInput<ConsentFlags>): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'connecting to the cluster');
  const reach = await options.open();
  // Only answered on the nodes' sockets, as the replacement is.
  const answers = await askEach(reach, { target: accessPath.authority, schema: authorityMessage }, signal);
  progress.end();
  const present = new Map<string, AuthorityMessage>();
  const missed = new Map<string, Failure>();
  for (const [node, answer] of answers)
    if (answer instanceof Failure) missed.set(node, answer);
    else present.set(node, answer);
  const overNetwork = [...missed.values()].find(({ reason }) => reason === 'socket-only');
  // From a node its own agent alone would get the new one, and be cut off from the others.
  if (overNetwork !== undefined && (present.size === 0 || reach.fromNode !== undefined))
    throw onlyThroughApiServer(overNetwork);
  if (present.size === 0) throw [...missed.values()][0] ?? new Error('a cluster without nodes');
  // These get the new one when they are enrolled.
  for (const [node, { reason }] of missed) if (reason === 'not-enrolled') missed.delete(node);

  const nodes = [...present.keys()].join(', ');
  terminal.note(
    `This replaces the CA on ${nodes}. All access files stop working; stores, schedules and fences stay. You get a new access file.`,
  );
  for (const [node, { what }] of missed) terminal.note(`warning: ${node} keeps the old CA: ${what}`);
  await consent(flags, { terminal, cluster: reach.cluster.name, signal });

  progress.wait('replacing the CA');
  const authority = makeAuthority({ clusterName: reach.cluster.name });
  const register = withAllRevoked([...present.values()].map((each) => each.register));
  const replaced: string[] = [];
  // One after the other: where the first refuses, nothing has changed.
  for (const [node, { certificate }] of present)
    try {
      const json = { ...authority, register, replaces: readCertificate(certificate).fingerprint };
      const request = { target: accessPath.authority, schema: accessState, send: { method: 'PUT', json } } as const;
      await askAgent(reach, nodeNamed(reach, node), request, signal);
      replaced.push(node);
    } catch (thrown) {
      if (!(thrown instanceof Failure) || signal.aborted) throw thrown;
      if (replaced.length === 0) throw thrown.reason === 'other-authority' ? tooOld(node, thrown) : thrown;
      missed.set(node, thrown);
    }
  const { file } = await enrolAndSave({
    reach: { ...reach, nodes: reach.nodes.filter(({ name }) => replaced.includes(name)) },
    clusterName: reach.cluster.name,
    apiServer: reach.apiServer,
    lifeSeconds: lifeFlag(usualLife),
    isWhole: false,
    signal,
  });
  progress.end();

  terminal.print(`Replaced the CA on ${replaced.join(', ')}\n`);
  terminal.note(`Wrote ${file.path}. Everyone else needs a new access file: kubectl etcd access save FILE --name NAME`);
  terminal.note(
    'Backups so far are signed under the old CA, and restore only accepts them with --allow-unsigned. Take a new one: kubectl etcd schedule run NAME',
  );
  terminal.note('Check that nobody has changed where backups go: kubectl etcd store list; kubectl etcd schedule list');
  for (const [node, { what, why }] of missed)
    terminal.note(`warning: ${node} still has the old CA: ${[what, why].filter(Boolean).join(': ')}`);
  if (missed.size === 0) return exitCode.done;
  terminal.note(
    `When ${[...missed.keys()].join(', ')} can be reached, run it again: kubectl etcd access replace-ca; or if reinstalled by then: kubectl etcd install`,
  );
  return exitCode.degraded;
}

/** What all of them know, and nobody's certificate good any more: a listing is to say so, and what was signed with it is not to count. */
function withAllRevoked(registers: readonly Register[]): Register {
  const register = registers.reduce(mergeRegisters, emptyRegister);
  const [revokedAt, by] = [new Date().toISOString(), usualHolder()];
  const revocations = register.certificates.map(({ serial, expiresAt }) => ({ serial, revokedAt, by, expiresAt }));
  return mergeRegisters(register, { ...emptyRegister, revocations });
}

/** One of an earlier version does not hear which authority is to be replaced. */
function tooOld(node: string, cause: Failure): Failure {
  return new Failure({
    reason: 'protocol-mismatch',
    what: 'the agent is too old for this',
    node,
    next: 'nothing was changed; update the agents first: kubectl etcd install',
    exit: exitCode.refused,
    cause,
  });
}

function onlyThroughApiServer(cause: Failure): Failure {
  return new Failure({
    reason: 'socket-only',
    what: 'the CA can only be replaced through the API server',
    why: 'its key is never sent over the port of the agents',
    next: 'nothing was touched; when the API server answers, run it again without --access',
    exit: exitCode.refused,
    cause,
  });
}
