/** Decides when `doctor` falls back on `rebuild --in-place`, which needs no cause. */
import { otherwise, withCondition } from '../../../core/base/errors/advice.ts';
import { isOneOf } from '../../../core/base/errors/failure.ts';
import { rebuildInPlaceFor } from '../../repairs/in-place/applies.ts';
import { repairStep } from '../../repairs/repair.ts';
import { type Finding, isCause, type ReportedFinding, withAdvice } from '../finding.ts';
import { type DiagnosisResult, runnableRemedies } from '../offered-remedies.ts';
import { isRule, partOfFinding } from '../parts.ts';
import type { Remedy } from '../remedy.ts';
import type { Repairer } from './repairer.ts';

/** Whether the finding shows that the cluster is still changing, or a fault that no new configuration cures. */
function standsInTheWay(finding: Finding): boolean {
  const { rule, severity } = finding;
  if (isRule(rule, 'operation-open', 'kubeadm-running', 'rebuild-unfinished', 'component-starting')) return true;
  if (isRule(rule, 'mount-missing', 'peers-unreachable', 'cluster-unclear')) return true;
  const part = partOfFinding(finding);
  return severity === 'critical' && (part === 'runtime' || (part === 'disk' && isCause(finding)));
}

/** The last resort, if no API server of a kubeadm cluster serves, and the nodes have a copy of the data to start from. */
export async function findLastResort(
  { inspection, findings }: DiagnosisResult,
  repairer: Pick<Repairer, 'ask'>,
  { allowDataLoss }: { readonly allowDataLoss?: boolean } = {},
): Promise<Remedy | undefined> {
  const rebuild = rebuildInPlaceFor(inspection);
  const isOutage = findings.some(({ severity }) => severity === 'critical');
  if (rebuild === undefined || !isOutage || findings.some(standsInTheWay)) return undefined;
  const remedy = { ...rebuild, ...(allowDataLoss === true && { allowDataLoss }) };
  const { failure } = await repairer.ask(remedy, inspection);
  // If the copies differ, the command itself lists them.
  return failure === undefined || isOneOf(failure.reason, 'copies-differ') ? remedy : undefined;
}

/** Ends the first problem's steps with the last resort, if no smaller repair is proven. */
export async function withLastResort(diagnosis: DiagnosisResult, repairer: Repairer): Promise<ReportedFinding[]> {
  const { findings } = diagnosis;
  const remedy = runnableRemedies(findings).length > 0 ? undefined : await findLastResort(diagnosis, repairer);
  const first = findings.find(({ severity, causedBy }) => severity === 'critical' && causedBy === undefined);
  if (remedy === undefined || first === undefined) return [...findings];
  const note = 'write the configuration anew, and start from the best copy of the data, after a rehearsal';
  const step = { ...repairStep(remedy), note };
  const isAdvised = first.advice.some(({ repair }) => repair?.kind === 'rebuild');
  const lastSteps = isAdvised ? [] : [first.advice.length === 0 ? step : withCondition(otherwise, step)];
  const remedies = [{ ...remedy, loses: 'only what its plan names' }];
  return findings.map((finding) =>
    finding === first ? withAdvice({ ...first, remedies }, [...first.advice, ...lastSteps]) : finding,
  );
}
