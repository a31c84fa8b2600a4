import type { Inspection } from '../../cluster/inspection.ts';
import type { ReportedFinding } from '../../diagnosis/finding.ts';

export interface DiagnosisResult {
  readonly inspection: Inspection;
  readonly findings: readonly ReportedFinding[];
}
