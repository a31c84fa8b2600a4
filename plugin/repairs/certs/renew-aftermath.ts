/** What is left to do after a renewal. Pure. */
import { advise } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { allCertificates, isCaRole, isEtcdCertificate, certificateProblems } from '../../cluster/judge-certificates.ts';
import { isFixedByRenewal, renewCommand } from '../../cluster/renew-command.ts';
import { guessSshDestination } from '../../connect/ssh/guess-destinations.ts';
import type { NodeRenewal, RenewPlanInput } from './renewed-nodes.ts';

type Aftermath = NonNullable<Plan['aftermath']>;

export function renewalFollowUps(facts: RenewPlanInput, nodes: readonly NodeRenewal[]): Aftermath {
  const { inspection, only } = facts;
  const missed = inspection.nodes.filter(
    ({ name }) => only === undefined && !nodes.some(({ node }) => node.name === name),
  );
  return [
    ...missed.map(({ name }) => ({
      what: `${name} was not reached, and still has its old certificates`,
      next: advise`when it is back: $ ${renewCommand({ all: facts.all, extendCa: facts.extendCa, only: name })}`,
    })),
    ...outOfScope(facts, nodes),
    ...nodes.flatMap(({ node, controlPlane }) =>
      (controlPlane?.left ?? []).map(({ file, why }) => ({ what: `${file} on ${node.name} is not renewed: ${why}` })),
    ),
    ...clients(facts, nodes),
  ];
}

/** Certificates on the renewed nodes that need attention, but that this renewal doesn't cover. */
function outOfScope({ all, inspection }: RenewPlanInput, nodes: readonly NodeRenewal[]): Aftermath {
  const found = nodes.flatMap(({ node, authorities }) =>
    allCertificates(node.details).flatMap((report) => {
      const { role, file } = report;
      const isCovered = isCaRole(role)
        ? authorities.some((each) => each.file === file)
        : all === true || isEtcdCertificate(role);
      const problem = certificateProblems(report, inspection.nowMs).find(({ trouble }) =>
        isFixedByRenewal(role, trouble),
      );
      return isCovered || problem === undefined ? [] : [{ role, ...problem }];
    }),
  );
  if (found.length === 0) return [];
  const listed = [...Map.groupBy(found, ({ role }) => role)].map(([role, [first]]) => `${role} ${first?.text ?? ''}`);
  const next = renewCommand({
    all: found.some(({ role }) => !isEtcdCertificate(role)),
    extendCa: found.some(({ role, trouble }) => isCaRole(role) && trouble === 'soon'),
    only: undefined,
  });
  return [{ what: `not renewed by this command: ${listed.join(', ')}`.slice(0, 2000), next }];
}

/** Advice for the API server's clients on other machines. */
function clients({ sshMachine }: RenewPlanInput, nodes: readonly NodeRenewal[]): Aftermath {
  if (!nodes.some(({ controlPlane }) => (controlPlane?.kubeconfigs.length ?? 0) > 0)) return [];
  const ssh = sshMachine === undefined ? [] : ['--ssh', sshMachine];
  const workers = advise`$ kubectl etcd certs workers --ssh ${[...ssh.slice(1), guessSshDestination('WORKER')].join()}`;
  const kubeconfig = {
    what: 'copies of admin.conf are not renewed; to get a new kubeconfig',
    next: advise`$ kubectl etcd ${['certs', 'kubeconfig', ...ssh]}`,
  };
  if (extendedKubernetesCa(nodes) === undefined)
    return [kubeconfig, { what: "if a worker's certificate has expired too", next: workers }];
  return [
    kubeconfig,
    { what: 'every worker needs the CA certificate with the new expiry date', next: workers },
    {
      what: 'running pods keep the old CA, so restart those that call the API server (except for kube-proxy and CoreDNS)',
      next: advise`$ kubectl -n NAMESPACE rollout restart daemonsets,deployments`,
    },
  ];
}

/** The new certificate of the Kubernetes CA, if this renewal extends it. */
export function extendedKubernetesCa(nodes: readonly NodeRenewal[]): string | undefined {
  return nodes.flatMap(({ node, authorities }) => {
    const ca = node.details.controlPlane?.find(({ role }) => role === 'kubernetes-ca');
    return authorities.filter(({ file }) => file === ca?.file);
  })[0]?.certificate;
}
