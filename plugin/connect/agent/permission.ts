/** How somebody gets a right that the API server has just denied. Pure. */
import { shell } from '../../../core/shell.ts';

const role = 'kubectl-etcd-operator';
/** What the ClusterRole and the Role of that name allow (manifests/rbac.yaml). */
const ofClusterRole = /^(?:get namespaces|(?:get|list) nodes)$/;
const ofRole = /^(?:(?:get|list|watch) (?:pods|daemonsets)|(?:create|get) pods\/exec)$/;

/** What an administrator can do about it; undefined where it is not for want of a right. @param why in the API server's words. */
export function howToAllow(why: string): string | undefined {
  const denied = /\bUser "([^"]+)" cannot (\w+) resource "([^"]+)"/.exec(why);
  if (denied === null) return undefined;
  const [, user = '', verb = '', resource = ''] = denied;
  // People are called after web addresses, too; bindings are not.
  const name = user.replaceAll(/[/%]/g, '-');
  const bindRole = shell`kubectl -n kubectl-etcd create rolebinding ${name} --role=${role} --user=${user}`;
  if (ofRole.test(`${verb} ${resource}`)) return `an administrator can allow it: ${bindRole}`;
  if (!ofClusterRole.test(`${verb} ${resource}`))
    return `this needs cluster-admin; the role ${role} only allows status, logs, version and snapshot save`;
  const bindClusterRole = shell`kubectl create clusterrolebinding ${name} --clusterrole=${role} --user=${user}`;
  return [`an administrator can allow it: ${bindClusterRole}`, bindRole].join('\n');
}
