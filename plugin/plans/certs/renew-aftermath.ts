/** What is left to do after a renewal. Pure. */
import type { Plan } from '../../../core/operation/plan.ts';
import { allCertificates, isAuthority, isEtcds, judge } from '../../inspect/judge-certificates.ts';
import { isCuredByRenewal, renewCommand } from '../../inspect/renew-command.ts';
import type { Renewed, RenewFacts } from './renewed-nodes.ts';

type Aftermath = NonNullable<Plan['aftermath']>;

export function renewAftermath(facts: RenewFacts, nodes: readonly Renewed[]): Aftermath {
  const { inspection, only } = facts;
  const missed = inspection.nodes.filter(
    ({ name }) => only === undefined && !nodes.some(({ node }) => node.name === name),
  );
  return [
    ...missed.map(({ name }) => ({
      what: `${name} was not reached, and still has its old certificates`,
      next: `when it is back: ${renewCommand({ all: facts.all, extendCa: facts.extendCa, only: name })}`,
    })),
    ...outOfScope(facts, nodes),
    ...nodes.flatMap(({ node, controlPlane }) =>
      (controlPlane?.left ?? []).map(({ file, why }) => ({ what: `${file} on ${node.name} is not renewed: ${why}` })),
    ),
    ...clients(nodes),
  ];
}

/** Certificates on the renewed nodes that need attention, but that this renewal doesn't cover. */
function outOfScope({ all, inspection }: RenewFacts, nodes: readonly Renewed[]): Aftermath {
  const found = nodes.flatMap(({ node, authorities }) =>
    allCertificates(node.details).flatMap((report) => {
      const { role, file } = report;
      const isCovered = isAuthority(role)
        ? authorities.some((each) => each.file === file)
        : all === true || isEtcds(role);
      const problem = judge(report, inspection.nowMs).find(({ trouble }) => isCuredByRenewal(role, trouble));
      return isCovered || problem === undefined ? [] : [{ role, ...problem }];
    }),
  );
  if (found.length === 0) return [];
  const listed = [...Map.groupBy(found, ({ role }) => role)].map(([role, [first]]) => `${role} ${first?.text ?? ''}`);
  const next = renewCommand({
    all: found.some(({ role }) => !isEtcds(role)),
    extendCa: found.some(({ role, trouble }) => isAuthority(role) && trouble === 'soon'),
    only: undefined,
  });
  return [{ what: `not renewed by this command: ${listed.join(', ')}`.slice(0, 2000), next }];
}

/** Advice for the API server's clients on other machines. */
function clients(nodes: readonly Renewed[]): Aftermath {
  if (!nodes.some(({ controlPlane }) => (controlPlane?.kubeconfigs.length ?? 0) > 0)) return [];
  const kubeconfig = {
    what: 'copies of admin.conf are not renewed; for a new one',
    next: 'kubectl etcd certs kubeconfig',
  };
  if (extendedKubernetesCa(nodes) === undefined) return [kubeconfig];
  return [
    kubeconfig,
    { what: 'every worker needs the extended CA', next: 'kubectl etcd certs workers --ssh root@WORKER,root@WORKER' },
    {
      what: 'running pods that call the API server keep the old CA; restart them, starting with the system pods',
      next: 'kubectl -n kube-system rollout restart daemonsets,deployments',
    },
  ];
}

/** The new certificate of the Kubernetes CA, if this renewal extends it. */
export function extendedKubernetesCa(nodes: readonly Renewed[]): string | undefined {
  return nodes.flatMap(({ node, authorities }) => {
    const ca = node.details.controlPlane?.find(({ role }) => role === 'kubernetes-ca');
    return authorities.filter(({ file }) => file === ca?.file);
  })[0]?.certificate;
}
