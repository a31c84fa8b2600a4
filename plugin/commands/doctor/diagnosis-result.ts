import type { Cluster } from '../../cluster/cluster.ts';
import type { ReportedFinding } from '../../diagnosis/finding.ts';

export interface DiagnosisResult {
  readonly inspection: Cluster;
  readonly findings: readonly ReportedFinding[];
}
