import { X509Certificate } from 'node:crypto';
import { autoRenewalRequesterName } from '../../../core/access/auto-renewal.ts';
import { type Message, inLines } from '../../../core/advice.ts';
import { newCertificateExpiryMs, type Validity } from '../../../core/certificates/issue-pair.ts';
import { exitCode, advise } from '../../../core/failure.ts';
import { allSteps, type Plan } from '../../../core/operation/plan.ts';
import type { Step } from '../../../core/operation/steps.ts';
import { caCertificateReply, certificatesPath } from '../../../core/protocol/certificates.ts';
import { type Cluster, type InspectedNode, reachableNodes } from '../../cluster/cluster.ts';
import { healthFacts, inspect } from '../../cluster/inspect.ts';
import type { RenewScope } from '../../cluster/renew-command.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import {
  type Propose,
  proposing,
  type Sources,
  type Draft,
  type OperationDraft,
  type Refusal,
  type RunContext,
  type ActionDraft,
} from '../../operation/propose.ts';
import { formatCount } from '../../report/counted.ts';
import { formatTime } from '../../report/units.ts';
import { connectToInspect, newPlanOrigin, nothingToDo } from '../drafts.ts';
import { assertClusterHealthy, isRenewalDue, withoutKeyCopies } from './automatic.ts';
import { type CertificateRow, type CertificatesDocument, buildCertificatesDocument } from './certificate-rows.ts';
import {
  agentTooOldRefusal,
  planCaValidityExtensions,
  type ExtendedCaCertificate,
  type CaValidityExtension,
} from './extended-authorities.ts';
import { planRenew } from './plan-renew.ts';
import { renewalFacts } from './preconditions.ts';
import { renewAndCheckWorkerCerts } from './workers.ts';

export interface RenewRequest extends RenewScope {
  /** Set when the agent of the node `only` starts the renewal. */
  readonly automatic?: boolean | undefined;
}

interface Inspected {
  readonly connection: ClusterConnection;
  readonly cluster: Cluster;
  /** As in `RenewPlanInput`. */
  readonly health: Cluster;
}

/** `certs renew`: renews etcd's certificates, or all of the control plane's. */
export const proposeRenew: Propose<RenewRequest> = proposing(draftRenew);

async function draftRenew(request: RenewRequest, sources: Sources): Promise<Draft> {
  const inspected = await inspectForRenewal(sources);
  const { automatic, only } = request;
  const instead =
    automatic === true && only !== undefined
      ? await insteadOfAutomaticRenewal(only, inspected, sources.signal)
      : undefined;
  return instead ?? (await draftRenewalOf(inspected, request, sources.signal));
}

export async function inspectForRenewal(
  sources: Pick<Sources, 'open' | 'progress' | 'signal' | 'alreadyRead'>,
): Promise<Inspected> {
  const connection = await connectToInspect(sources);
  const [health, states] = await Promise.all([
    inspect(connection, healthFacts, sources),
    inspect(connection, ['state'], sources),
  ]);
  const clockOn = (node: string) => health.nodes.find(({ name }) => name === node)?.clock;
  const cluster = { ...states, nodes: states.nodes.map((node) => ({ ...node, clock: clockOn(node.name) })) };
  const doAllAnswer = cluster.nodeStates.every(({ etcd, status }) => etcd === undefined || status !== undefined);
  if (doAllAnswer && health.quorum === 'kept') return { connection, cluster, health };
  // Only the disks can show whether members that are down still belong to the cluster.
  return { connection, health, cluster: await inspect(connection, ['data'], { ...sources, addTo: cluster }) };
}

/** Plans the renewal without changing anything on the nodes. @throws {Failure} if the renewal is refused. */
export async function draftRenewalOf(
  { connection, cluster, health }: Inspected,
  { all = false, extendCa, only, automatic = false }: RenewRequest,
  signal: AbortSignal,
): Promise<OperationDraft | Refusal> {
  const { nodeStates } = cluster;
  const managed = installerRefusal({ does: 'renew', node: only }, { connection, nodeStates });
  if (managed !== undefined) return managed;
  const scope = { all, extendCa, only };
  const inspection = automatic ? withoutKeyCopies(health) : health;
  const extensions = planCaValidityExtensions(inspection, scope);
  const extended = await Promise.all(extensions.map((each) => fetchExtended(each, connection, signal)));
  const origin = newPlanOrigin('certs-renew', connection);
  const by = automatic && only !== undefined ? autoRenewalRequesterName(only) : origin.by;
  const plan = planRenew({
    ...cluster,
    ...origin,
    ...scope,
    by,
    inspection,
    extended,
    sshMachine: connection.ssh?.nodes[0],
  });
  const notes: string[] = [];
  if (extended.some(({ validByMs }) => validByMs !== undefined))
    notes.push(
      `A CA is not valid yet, and will be backdated. If the time is not ${formatTime(new Date(health.nowMs))}, correct the clocks instead.`,
    );
  if (extendCa === true && extended.length === 0)
    notes.push('No CA is extended: each is still valid for more than nine years.');
  if (!all && (connection.ssh?.workers.length ?? 0) > 0) notes.push('The workers are renewed only with --all.');
  const afterwards = async ({ context }: RunContext) => {
    const hasApiServer = nodeStates.some(({ apiServer }) => apiServer !== undefined);
    if (all && hasApiServer && !automatic) await renewAndCheckWorkerCerts(connection, context);
    return exitCode.done;
  };
  const lines = renewalPlanLines(plan, health, all);
  return { is: 'operation', connection, plan, cluster, lines, notes, afterwards };
}

/**
 * What an agent does if no renewal is due. Undefined if it may start one.
 * @throws {Failure} if the cluster isn't healthy.
 */
async function insteadOfAutomaticRenewal(
  node: string,
  { connection, health }: Inspected,
  signal: AbortSignal,
): Promise<ActionDraft | undefined> {
  const own = reachableNodes(health).find(({ name }) => name === node);
  if (own !== undefined && !isRenewalDue(own.details, health.nowMs))
    return nothingToDo(`No certificate on ${node} is due\n`);
  // The retries are frequent, so ask for the costly facts only if nothing else is in the way.
  assertClusterHealthy(health);
  const wanted = ({ name }: InspectedNode) =>
    renewalFacts.filter((fact) => name === node || fact !== 'unreadableObjects');
  assertClusterHealthy(await inspect(connection, wanted, { signal, addTo: health, tryWrite: true }));
  return undefined;
}

async function fetchExtended(
  extension: CaValidityExtension,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<ExtendedCaCertificate> {
  const { node, ...json } = extension.source;
  const request = {
    target: certificatesPath.authority,
    schema: caCertificateReply,
    send: { method: 'POST', json } as const,
  };
  const { certificate } = await askAgent(connection, getNodeByName(connection, node), request, signal);
  // Older agents move only the expiry date.
  if (new X509Certificate(certificate).validFromDate.getTime() > (extension.validByMs ?? Infinity))
    throw agentTooOldRefusal(node, 'its agent cannot backdate a CA');
  return { ...extension, certificate };
}

// Shows a renewal's plan: the certificates that it will issue, and when each will expire.

interface RenewedCaFile {
  readonly node: string;
  readonly file: string;
  readonly expiryMs: number;
}

interface IssuedCertificate extends RenewedCaFile {
  readonly old: CertificateRow | undefined;
  /** The CA's file, if the certificate ends early because the CA does. */
  readonly limitedBy: string | undefined;
}

function renewedCaFilesInPlan(plan: Plan): RenewedCaFile[] {
  return allSteps(plan).flatMap(({ node, does }) =>
    (does.kind === 'stage-authorities' ? does.authorities : []).map(({ file, certificate }) => ({
      node,
      file,
      expiryMs: new X509Certificate(certificate).validToDate.getTime(),
    })),
  );
}

/** The expiry times hold for a plan that runs right after it was made. */
export function issuedCertificates(plan: Plan, before: CertificatesDocument): IssuedCertificate[] {
  const extended = renewedCaFilesInPlan(plan);
  const rowOf = (node: string, file: string) =>
    before.certificates.find((each) => each.node === node && each.file === file);
  return allSteps(plan).flatMap(({ node, does }) =>
    issuedBy(does, node).map(({ file, issuer, caFile }) => {
      const old = rowOf(node, file);
      const staged = extended.find((each) => each.node === issuer && each.file === caFile);
      const ca = validityOf(rowOf(issuer, caFile)) ?? { startMs: -Infinity, endMs: Infinity };
      const caExpiryMs = staged?.expiryMs ?? ca.endMs;
      const expiryMs = newCertificateExpiryMs({
        old: validityOf(old),
        ca: { ...ca, endMs: caExpiryMs },
        fullYear: staged !== undefined,
        nowMs: Date.parse(plan.createdAt),
      });
      return { node, file, old, expiryMs, limitedBy: expiryMs === caExpiryMs ? caFile : undefined };
    }),
  );
}

function issuedBy(step: Step, node: string): { file: string; issuer: string; caFile: string }[] {
  if (step.kind === 'issue-certificates')
    return step.pairs.map(({ certFile, issuedOn = node, authority }) => ({
      file: certFile,
      issuer: issuedOn,
      caFile: authority.certFile,
    }));
  if (step.kind !== 'issue-kubeconfigs') return [];
  return step.kubeconfigs.flatMap(({ file, signedBy }) =>
    signedBy === undefined ? [] : [{ file, issuer: node, caFile: signedBy.certFile }],
  );
}

function validityOf(row: CertificateRow | undefined): Validity | undefined {
  if (row === undefined || row.notBefore === null || row.notAfter === null) return undefined;
  return { startMs: Date.parse(row.notBefore), endMs: Date.parse(row.notAfter) };
}

/** The plan as shown before confirmation. */
export function renewalPlanLines(plan: Plan, cluster: Cluster, all: boolean): Message {
  const issued = issuedCertificates(plan, buildCertificatesDocument(cluster));
  const nodes = [...new Set(issued.map(({ node }) => node))].sort();
  const days = [...Map.groupBy(issued, ({ expiryMs }) => dayOf(expiryMs))];
  const [usualDay = ''] = days.toSorted(([, one], [, other]) => other.length - one.length)[0] ?? [];
  const until = days.length > 1 ? `${usualDay} unless noted` : usualDay;
  const rolling = plan.phases.some(({ name }) => name === 'renew-1');
  return inLines([
    `Renew ${issued.length} ${all ? '' : 'etcd '}certificates on ${nodes.join(', ')} of ${plan.cluster.name}, each with a new key, valid until ${until}`,
    ...allSteps(plan).flatMap(({ node, does }) =>
      does.kind === 'fetch-authority'
        ? does.authorities.map(
            ({ certFile }) =>
              `  first copy ${certFile} and its private key from ${does.from} to ${node}, where missing`,
          )
        : [],
    ),
    ...[...Map.groupBy(renewedCaFilesInPlan(plan), ({ file, expiryMs }) => `${file} until ${dayOf(expiryMs)}`)].map(
      ([what, copies]) =>
        `  first extend the CA ${what}, with the same key and subject, on ${copies.map(({ node }) => node).join(', ')}`,
    ),
    ...[...new Set(issued.flatMap(({ limitedBy }) => limitedBy ?? []))].map(
      (file) => `  the CA ${file} expires first, and cuts its certificates short; --extend-ca extends it`,
    ),
    rolling && cluster.voters > 2
      ? '  one node at a time: etcd keeps its quorum, and each API server is down for a few seconds'
      : '  etcd and the API servers are down for a few seconds; the new certificates are ready before anything stops',
    '',
    ...nodes.map((node) => nodeLine(node, issued)),
    ...exceptionLines(issued, usualDay),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    '  The old certificates and keys stay on the nodes until you delete them.',
    ...(plan.aftermath ?? []).map(({ what, next }) => advise`  ${what}${next === undefined ? '' : advise`: ${next}`}`),
    '',
    '',
  ]);
}

function nodeLine(node: string, issued: readonly IssuedCertificate[]): string {
  const own = issued.filter((each) => each.node === node);
  const expired = own.filter(({ old }) => old?.problems.some(({ trouble }) => trouble === 'expired')).length;
  const daysLeft = Math.min(...own.flatMap(({ old }) => old?.daysLeft ?? []));
  const line = `  ${node}  ${formatCount(own.length, 'certificate')}`;
  if (expired > 0) return `${line}, ${expired} expired`;
  return Number.isFinite(daysLeft) ? `${line}, the first expires in ${formatCount(daysLeft, 'day')}` : line;
}

/** Names the files that have a problem other than their age, or that get another expiry date than most. */
function exceptionLines(issued: readonly IssuedCertificate[], usualDay: string): string[] {
  const exceptions = issued.flatMap(({ node, file, old, expiryMs }) => {
    const problem = old?.problems.find(({ trouble }) => !['expired', 'soon', 'not-yet-valid'].includes(trouble));
    const day = dayOf(expiryMs);
    const remarks = [problem?.text ?? [], day === usualDay ? [] : `will be valid until ${day}`].flat();
    return remarks.length === 0 ? [] : { node, text: `${file} ${remarks.join(', and ')}` };
  });
  return [...Map.groupBy(exceptions, ({ text }) => text)].map(
    ([text, copies]) => `  ${copies.map(({ node }) => node).join(', ')}  ${text}`,
  );
}

function dayOf(timeMs: number): string {
  return new Date(timeMs).toISOString().slice(0, 10);
}
