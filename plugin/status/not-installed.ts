import { advise } from '../../core/failure.ts';
import { describeApiServerView, waysToRun } from '../cluster/not-installed.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { StatusAssessment } from './assess.ts';

/** Without agents, reports what the API server shows. The health stays unknown. */
export function withApiServerView(assessed: StatusAssessment, connection: ClusterConnection): StatusAssessment {
  const { apiServerView, nodes } = connection;
  if (apiServerView === undefined) return assessed;
  const facts = ['there is no agent on any control-plane node', ...describeApiServerView(apiServerView)];
  const problems = [
    ...facts.map((what) => ({ node: null, what, next: null })),
    ...waysToRun(['status'], apiServerView, nodes).map((way) => ({
      node: null,
      what: way.note,
      next: advise`$ kubectl etcd ${way.args}`,
    })),
  ];
  return { ...assessed, document: { ...assessed.document, apiServerView, problems } };
}
