import { describeApiServerView, waysToRun } from '../../cluster/not-installed.ts';
import type { Rule } from '../finding.ts';

/** The API server works, and there are no agents. That is no outage, but it doesn't show that etcd is healthy either. */
export const notInstalledRule: Rule = ({ apiServerView: view, nodes }) => {
  if (view === undefined) return [];
  return {
    severity: view.etcdCheckFails ? 'critical' : 'warning',
    rule: 'not-installed',
    what: 'etcd was not checked, because no agent is installed',
    where: [],
    evidence: describeApiServerView(view),
    commands: waysToRun(['doctor'], view, nodes),
  };
};
