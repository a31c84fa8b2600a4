/** Shows a renewal's plan: the certificates that it will issue, and when each will expire. Pure. */
import { X509Certificate } from 'node:crypto';
import { newCertificateExpiryMs } from '../../../core/certificates/issue-pair.ts';
import { allSteps, type Plan } from '../../../core/operation/plan.ts';
import type { Step } from '../../../core/operation/steps.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { formatCount } from '../../report/counted.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { type CertificateRow, type CertificatesDocument, buildCertificatesDocument } from './certificate-rows.ts';

export interface RenewedCaFile {
  readonly node: string;
  readonly file: string;
  readonly expiryMs: number;
}

export interface IssuedCertificate extends RenewedCaFile {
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
      const caExpiry = rowOf(issuer, caFile)?.notAfter ?? null;
      const caExpiryMs = staged?.expiryMs ?? (caExpiry === null ? Infinity : Date.parse(caExpiry));
      const expiryMs = newCertificateExpiryMs({
        oldLifeMs: lifeMsOf(old),
        fullYear: staged !== undefined,
        caExpiryMs,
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

function lifeMsOf(row: CertificateRow | undefined): number | undefined {
  if (row === undefined || row.notBefore === null || row.notAfter === null) return undefined;
  return Date.parse(row.notAfter) - Date.parse(row.notBefore);
}

/** The plan as shown before confirmation. */
export function renewalPlanLines(plan: Plan, inspection: Cluster, all: boolean): string {
  const issued = issuedCertificates(plan, buildCertificatesDocument(inspection));
  const nodes = [...new Set(issued.map(({ node }) => node))].sort();
  const days = [...Map.groupBy(issued, ({ expiryMs }) => dayOf(expiryMs))];
  const [usualDay = ''] = days.toSorted(([, one], [, other]) => other.length - one.length)[0] ?? [];
  const until = days.length > 1 ? `${usualDay} unless noted` : usualDay;
  const rolling = plan.phases.some(({ name }) => name === 'renew-1');
  return joinWithNewlines([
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
    rolling && inspection.voters > 2
      ? '  one node at a time: etcd keeps its quorum, and each API server is down for a few seconds'
      : '  etcd and the API servers are down for a few seconds; the new certificates are ready before anything stops',
    '',
    ...nodes.map((node) => nodeLine(node, issued)),
    ...exceptionLines(issued, usualDay),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    '  The old certificates and keys stay on the nodes until you delete them.',
    ...(plan.aftermath ?? []).map(({ what, next }) => `  ${what}${next === undefined ? '' : `: ${next}`}`),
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
    const problem = old?.problems.find(({ trouble }) => trouble !== 'expired' && trouble !== 'soon');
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
