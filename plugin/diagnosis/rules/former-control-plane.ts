/** The rule for a cluster whose data was restored onto a control plane with other keys or another address. */
import type { PublicationReport } from '../../../core/protocol/certificates.ts';
import { cutOffWorkers, guessWorkerLogins } from '../../workers/reconnect.ts';
import type { Rule } from '../finding.ts';
import { repairStep, type Repair } from '../../repairs/repair.ts';

const evidenceOf: Readonly<Record<PublicationReport['outdated'][number], string>> = {
  ca: 'the new CA has not reached all objects; without it in cluster-info, kubeadm join fails',
  tokens: 'pods and Secrets may have service-account tokens that the API server rejects',
  endpoint: 'cluster-info or kube-proxy has an old address of the API server',
};

export const formerControlPlaneRule: Rule = ({ publication, ssh }) => {
  if (publication === undefined) return [];
  const { outdated, cutOff, logins, mayBeIntended = false } = publication;
  const workers = cutOffWorkers(publication);
  const where = workers.map(({ name }) => name);
  const named = (ssh?.workers ?? []).filter(({ node }) => where.includes(node ?? ''));
  const others = workers.filter(({ name }) => !named.some(({ node }) => node === name));
  const machines = named.map(({ machine }) => machine);
  const all = [...guessWorkerLogins(others, logins), ...machines];
  if (outdated.length > 0)
    return {
      severity: workers.length > 0 && !mayBeIntended ? 'critical' : 'warning',
      rule: 'former-control-plane',
      what: "the cluster's objects still describe a former control plane",
      where: [],
      evidence: [
        ...outdated.map((each) => evidenceOf[each]),
        ...(cutOff.length === 0 ? [] : [`not reporting: ${cutOff.map(({ name }) => name).join(', ')}`]),
      ],
      commands: [repairStep({ kind: 'publish', ssh: all.length === 0 ? undefined : all })],
      remedies: mayBeIntended ? [] : [{ kind: 'publish' }],
    };
  if (workers.length === 0 || !publication.wasReplaced) return [];
  const remedy: Repair = { kind: 'renew-workers', ssh: [...logins.slice(0, 1), ...machines] };
  return {
    severity: 'warning',
    rule: 'worker-cut-off',
    what: `the kubelet on ${where.join(', ')} has not connected since the control plane was replaced`,
    where,
    evidence: ['the new control plane has another CA or address'],
    commands: [
      repairStep({ ...remedy, ssh: all }),
      { when: 'if a machine is gone for good', run: 'kubectl delete node NAME' },
    ],
    remedies: named.length === 0 ? [] : [remedy],
  };
};
