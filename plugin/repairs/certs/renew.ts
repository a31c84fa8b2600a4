import { X509Certificate } from 'node:crypto';
import { autoRenewalRequesterName } from '../../../core/cluster/access/auto-renewal.ts';
import { type Message, inLines } from '../../../core/base/errors/advice.ts';
import { newCertificateExpiryMs, type Validity } from '../../../core/cluster/certificates/issue-pair.ts';
import { certificateApi } from '../../../core/api/routes/certificates.ts';
import { exitCode, advise } from '../../../core/base/errors/failure.ts';
import { allSteps, type Plan } from '../../../core/cluster/operation/plan.ts';
import type { Step } from '../../../core/cluster/operation/steps.ts';
import { type Cluster, type InspectedNode, reachableNodes } from '../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import { assertWorkersAnswer } from '../../cluster/inspect-workers.ts';
import { healthFacts, inspect } from '../../cluster/inspect.ts';
import { shouldKubernetesWork } from '../../cluster/kubernetes-reports.ts';
import type { RenewScope } from '../../cluster/renew-command.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import {
  type Propose,
  defineRepair,
  type RepairSources,
  type Draft,
  type OperationDraft,
  type Refusal,
  type RunContext,
  type ActionDraft,
} from '../../operation/propose.ts';
import { formatCount } from '../../report/format-count.ts';
import { formatTime } from '../../report/units.ts';
import { connectToInspect, newPlanOrigin, nothingToDo } from '../drafts.ts';
import { assertClusterHealthy, isRenewalDue, withoutKeyCopies } from './automatic.ts';
import { type CertificateRow, type CertificatesDocument, buildCertificatesDocument } from './certificate-rows.ts';
import {
  planCaValidityExtensions,
  type ExtendedCaCertificate,
  type CaValidityExtension,
} from './extended-authorities.ts';
import { planRenew } from './plan-renew.ts';
import { renewalFacts } from './preconditions.ts';
import { renewAndCheckWorkerCerts } from './workers.ts';

export interface RenewRequest extends RenewScope {
  /** True for an automatic renewal, which is started by the agent on the node named in `only`. */
  readonly automatic?: boolean | undefined;
}

interface RenewalInspection {
  readonly connection: ClusterConnection;
  readonly cluster: Cluster;
  /** The same nodes, inspected for their health; see `RenewPlanInput.inspection`. */
  readonly health: Cluster;
}

/** `certs renew`: renews etcd's certificates, or all of the control plane's. */
export const proposeRenew: Propose<RenewRequest> = defineRepair(draftRenew);

async function draftRenew(request: RenewRequest, sources: RepairSources): Promise<Draft> {
  const { all, automatic, only: requestedNode } = request;
  const inspection = await inspectForRenewal(sources);
  if (all === true) assertWorkersAnswer(inspection.connection);
  const noOpDraft =
    automatic === true && requestedNode !== undefined
      ? await draftIfNotDue(requestedNode, inspection, sources.signal)
      : undefined;
  if (noOpDraft !== undefined) return noOpDraft;
  const health = all === true && automatic !== true ? await withLoginChecks(inspection, sources) : inspection.health;
  return await draftRenewalOf({ ...inspection, health }, request, sources.signal);
}

/** The nodes' logins show which names the API servers' certificates lack. */
async function withLoginChecks({ connection, health }: RenewalInspection, sources: RepairSources): Promise<Cluster> {
  if (!shouldKubernetesWork(health)) return health;
  const factsFor = (node: InspectedNode) => (hasReadyApiServer(node) ? (['kubernetes'] as const) : []);
  return (
    sources.cachedCluster ?? (await inspect(connection, factsFor, { signal: sources.signal, baseCluster: health }))
  );
}

export async function inspectForRenewal(
  sources: Pick<RepairSources, 'open' | 'progress' | 'signal' | 'cachedCluster'>,
): Promise<RenewalInspection> {
  const connection = await connectToInspect(sources);
  const [health, stateInspection] = await Promise.all([
    inspect(connection, healthFacts, sources),
    inspect(connection, ['state'], sources),
  ]);
  const clockOn = (node: string) => health.nodes.find(({ name }) => name === node)?.clock;
  const cluster = {
    ...stateInspection,
    nodes: stateInspection.nodes.map((node) => ({ ...node, clock: clockOn(node.name) })),
  };
  const allMembersRespond = cluster.nodeStates.every(({ etcd, status }) => etcd === undefined || status !== undefined);
  if (allMembersRespond && health.quorum === 'kept') return { connection, cluster, health };
  // Also inspect the data on disk, which is the only way to tell whether members that are down still belong to the
  // cluster.
  return { connection, health, cluster: await inspect(connection, ['data'], { ...sources, baseCluster: cluster }) };
}

/** Plans the renewal without changing anything on the nodes. @throws {Failure} if the renewal is refused. */
export async function draftRenewalOf(
  { connection, cluster, health }: RenewalInspection,
  { all = false, extendCa, only: requestedNode, automatic = false }: RenewRequest,
  signal: AbortSignal,
): Promise<OperationDraft | Refusal> {
  const { nodeStates } = cluster;
  const refusal = installerRefusal({ does: 'renew', node: requestedNode }, { connection, nodeStates });
  if (refusal !== undefined) return refusal;
  const scope = { all, extendCa, only: requestedNode };
  const inspection = automatic ? withoutKeyCopies(health) : health;
  const extensions = planCaValidityExtensions(inspection, scope);
  const extendedCas = await Promise.all(extensions.map((extension) => fetchExtendedCa(extension, connection, signal)));
  const origin = newPlanOrigin('certs-renew', connection);
  const requestedBy = automatic && requestedNode !== undefined ? autoRenewalRequesterName(requestedNode) : origin.by;
  const plan = planRenew({
    ...cluster,
    ...origin,
    ...scope,
    by: requestedBy,
    inspection,
    extendedCas,
    sshMachine: connection.ssh?.nodes[0],
  });
  const notes: string[] = [];
  if (extendedCas.some(({ validByMs }) => validByMs !== undefined)) {
    notes.push(
      `A CA is not valid yet, and will be backdated. If the time is not ${formatTime(new Date(health.nowMs))}, correct the clocks instead.`,
    );
  }
  if (extendCa === true && extendedCas.length === 0) {
    notes.push('No CA is extended: each is still valid for more than nine years.');
  }
  if (!all && (connection.ssh?.workers.length ?? 0) > 0) notes.push('The workers are renewed only with --all.');
  const afterSuccess = async ({ context }: RunContext) => {
    const hasApiServer = nodeStates.some(({ apiServer }) => apiServer !== undefined);
    if (all && hasApiServer && !automatic) await renewAndCheckWorkerCerts(connection, context);
    return exitCode.done;
  };
  const lines = renewalPlanLines(plan, health, all);
  return { is: 'operation', connection, plan, cluster, lines, notes, afterSuccess };
}

/**
 * For an automatic renewal: returns a no-op draft if no certificate is due, or undefined if the renewal may start.
 * @throws {Failure} if the cluster isn't healthy.
 */
async function draftIfNotDue(
  node: string,
  { connection, health }: RenewalInspection,
  signal: AbortSignal,
): Promise<ActionDraft | undefined> {
  const localNode = reachableNodes(health).find(({ name }) => name === node);
  if (localNode !== undefined && !isRenewalDue(localNode.details, health.nowMs)) {
    return nothingToDo(`No certificate on ${node} is due\n`);
  }
  // Check the facts that we already have first. Agents retry often, so we fetch the expensive facts only if that check
  // passes.
  assertClusterHealthy(health);
  const factsFor = ({ name }: InspectedNode) =>
    renewalFacts.filter((fact) => name === node || fact !== 'unreadableObjects');
  assertClusterHealthy(await inspect(connection, factsFor, { signal, baseCluster: health, tryWrite: true }));
  return undefined;
}

async function fetchExtendedCa(
  extension: CaValidityExtension,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<ExtendedCaCertificate> {
  const { node, ...body } = extension.source;
  const request = certificateApi.authority.request({ body });
  const { certificate } = await askAgent(connection, getNodeByName(connection, node), request, signal);
  return { ...extension, certificate };
}

interface RenewedCaFile {
  readonly node: string;
  readonly file: string;
  readonly expiryMs: number;
}

interface IssuedCertificate extends RenewedCaFile {
  readonly oldRow: CertificateRow | undefined;
  /** The CA's file, if the CA's own expiry shortens this certificate's validity. */
  readonly limitedBy: string | undefined;
}

function renewedCaFilesInPlan(plan: Plan): RenewedCaFile[] {
  return allSteps(plan).flatMap(({ node, does: step }) =>
    (step.kind === 'stage-authorities' ? step.authorities : []).map(({ file, certificate }) => ({
      node,
      file,
      expiryMs: new X509Certificate(certificate).validToDate.getTime(),
    })),
  );
}

/** The certificates that the plan will issue. Their expiry times assume that the plan runs right after it was made. */
export function issuedCertificates(plan: Plan, document: CertificatesDocument): IssuedCertificate[] {
  const extendedCas = renewedCaFilesInPlan(plan);
  const findCertificateRow = (node: string, file: string) =>
    document.certificates.find((certificate) => certificate.node === node && certificate.file === file);
  return allSteps(plan).flatMap(({ node, does: step }) =>
    filesIssuedBy(step, node).map(({ file, issuer, caFile }) => {
      const oldRow = findCertificateRow(node, file);
      const stagedCa = extendedCas.find((ca) => ca.node === issuer && ca.file === caFile);
      const caValidity = validityOf(findCertificateRow(issuer, caFile)) ?? { startMs: -Infinity, endMs: Infinity };
      const caExpiryMs = stagedCa?.expiryMs ?? caValidity.endMs;
      const expiryMs = newCertificateExpiryMs({
        old: validityOf(oldRow),
        ca: { ...caValidity, endMs: caExpiryMs },
        fullYear: stagedCa !== undefined,
        nowMs: Date.parse(plan.createdAt),
      });
      return { node, file, oldRow, expiryMs, limitedBy: expiryMs === caExpiryMs ? caFile : undefined };
    }),
  );
}

function filesIssuedBy(step: Step, node: string): { file: string; issuer: string; caFile: string }[] {
  if (step.kind === 'issue-certificates') {
    return step.pairs.map(({ certFile, issuedOn = node, authority }) => ({
      file: certFile,
      issuer: issuedOn,
      caFile: authority.certFile,
    }));
  }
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
  const certificates = issuedCertificates(plan, buildCertificatesDocument(cluster));
  const nodes = [...new Set(certificates.map(({ node }) => node))].sort();
  const certificatesByExpiryDay = [...Map.groupBy(certificates, ({ expiryMs }) => formatIsoDate(expiryMs))];
  const [commonExpiryDay = ''] = certificatesByExpiryDay.toSorted(([, a], [, b]) => b.length - a.length)[0] ?? [];
  const expiryText = certificatesByExpiryDay.length > 1 ? `${commonExpiryDay} unless noted` : commonExpiryDay;
  const isRolling = plan.phases.some(({ name }) => name === 'renew-1');
  return inLines([
    `Renew ${certificates.length} ${all ? '' : 'etcd '}certificates on ${nodes.join(', ')} of ${plan.cluster.name}, each with a new key, valid until ${expiryText}`,
    ...allSteps(plan).flatMap(({ node, does: step }) =>
      step.kind === 'fetch-authority'
        ? step.authorities.map(
            ({ certFile }) =>
              `  first copy ${certFile} and its private key from ${step.from} to ${node}, where missing`,
          )
        : [],
    ),
    ...[
      ...Map.groupBy(renewedCaFilesInPlan(plan), ({ file, expiryMs }) => `${file} until ${formatIsoDate(expiryMs)}`),
    ].map(
      ([what, copies]) =>
        `  first extend the CA ${what}, with the same key and subject, on ${copies.map(({ node }) => node).join(', ')}`,
    ),
    ...[...new Set(certificates.flatMap(({ limitedBy }) => limitedBy ?? []))].map(
      (file) => `  the CA ${file} expires first, and cuts its certificates short; --extend-ca extends it`,
    ),
    isRolling && cluster.voters > 2
      ? '  one node at a time: etcd keeps its quorum, and each API server is down for a few seconds'
      : '  etcd and the API servers are down for a few seconds; the new certificates are ready before anything stops',
    '',
    ...nodes.map((node) => nodeLine(node, certificates)),
    ...fileNoteLines(certificates, commonExpiryDay),
    ...allSteps(plan).flatMap(({ node, does: step }) =>
      (step.kind === 'issue-certificates' ? step.pairs : []).flatMap(({ certFile, names }) =>
        names === undefined ? [] : `  ${node}  ${certFile} gets ${names.add.join(', ')} added to its names`,
      ),
    ),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    '  The old certificates and keys stay on the nodes until you delete them.',
    ...(plan.aftermath ?? []).map(({ what, next }) => advise`  ${what}${next === undefined ? '' : advise`: ${next}`}`),
    '',
    '',
  ]);
}

function nodeLine(node: string, certificates: readonly IssuedCertificate[]): string {
  const nodeCertificates = certificates.filter((certificate) => certificate.node === node);
  const expiredCount = nodeCertificates.filter(({ oldRow }) =>
    oldRow?.problems.some(({ trouble }) => trouble === 'expired'),
  ).length;
  const daysLeft = Math.min(...nodeCertificates.flatMap(({ oldRow }) => oldRow?.daysLeft ?? []));
  const line = `  ${node}  ${formatCount(nodeCertificates.length, 'certificate')}`;
  if (expiredCount > 0) return `${line}, ${expiredCount} expired`;
  return Number.isFinite(daysLeft) ? `${line}, the first expires in ${formatCount(daysLeft, 'day')}` : line;
}

/**
 * Lists the files that have a problem other than their validity period or names, or whose new expiry date differs from
 * `commonExpiryDay`.
 */
function fileNoteLines(certificates: readonly IssuedCertificate[], commonExpiryDay: string): string[] {
  const fileNotes = certificates.flatMap(({ node, file, oldRow, expiryMs }) => {
    const problem = oldRow?.problems.find(
      ({ trouble }) => !['expired', 'soon', 'not-yet-valid', 'names'].includes(trouble),
    );
    const day = formatIsoDate(expiryMs);
    const remarks = [problem?.text ?? [], day === commonExpiryDay ? [] : `will be valid until ${day}`].flat();
    return remarks.length === 0 ? [] : { node, text: `${file} ${remarks.join(', and ')}` };
  });
  return [...Map.groupBy(fileNotes, ({ text }) => text)].map(
    ([text, copies]) => `  ${copies.map(({ node }) => node).join(', ')}  ${text}`,
  );
}

function formatIsoDate(timeMs: number): string {
  return new Date(timeMs).toISOString().slice(0, 10);
}
