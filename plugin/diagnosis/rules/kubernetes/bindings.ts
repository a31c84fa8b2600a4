import { quotedCommand } from '../../../../core/shell.ts';
import { componentDisplayName } from '../../../cluster/control-plane.ts';
import type { Rule } from '../../finding.ts';
import { healthReports } from './reports.ts';

/** Has no remedy, because only a person decides to grant permissions. */
export const roleBindingMissingRule: Rule = (cluster) =>
  [...new Set(healthReports(cluster).flatMap(({ lostBindings = [] }) => lostBindings))].map((role) => {
    const name = `system:${role}`;
    return {
      severity: 'warning',
      rule: 'role-binding-missing',
      what: `${componentDisplayName({ name: role, role })} has lost its permissions, so it cannot do its work`,
      where: [],
      component: role,
      evidence: [`the ClusterRoleBinding ${name} is missing, and that user may not watch pods`],
      commands: [
        { run: quotedCommand`kubectl create clusterrolebinding ${name} --clusterrole ${name} --user ${name}` },
      ],
    };
  });
