/**
 * Rules for failed or slow dry-run writes. We never bypass a webhook automatically, because it may enforce a security
 * policy.
 */
import type { Advice } from '../../../../core/base/errors/advice.ts';
import { parseWebhookFailure, type TestWrite } from '../../../../core/base/protocol/kubernetes-health.ts';
import { webhookBypass, webhookPatchCommands } from '../../../../core/base/protocol/webhooks.ts';
import { quotedCommand } from '../../../../core/base/text/shell.ts';
import { type InspectedNode, type Cluster } from '../../../cluster/cluster.ts';
import type { Finding, Rule } from '../../finding.ts';
import { healthReports } from '../../../cluster/kubernetes-reports.ts';

type Write = TestWrite & { readonly node: string };

export const kubernetesWritesRule: Rule = (cluster) => {
  const failedWrites = healthReports(cluster).flatMap(({ node, writes }) =>
    writes.filter(({ result }) => result === 'failed' || result === 'slow').map((write) => ({ ...write, node })),
  );
  const writesByBackend = Map.groupBy(failedWrites, ({ webhooks }) =>
    distinct(webhooks.map(({ backend }) => backend)).join(),
  );
  return [...writesByBackend].map(([backend, writes]) =>
    backend === '' ? apiServerFinding(writes) : webhookFinding(writes),
  );
};

/**
 * Reports a broken webhook that also blocks our exec into the agents' pods, because it covers all subresources. Without
 * the agents, we know only the webhook's name.
 */
export const webhookBlocksExecRule: Rule = (cluster) => {
  const [failure] = cluster.nodes.flatMap((node) => findExecWebhookFailure(node) ?? []);
  if (failure === undefined || healthReports(cluster).length > 0) return [];
  const { name, cause } = failure;
  const template = `go-template={{range $c := .items}}{{range .webhooks}}{{if eq .name "${name}"}}{{$c.kind}}/{{$c.metadata.name}} {{end}}{{end}}{{end}}`;
  const patch = JSON.stringify({ webhooks: [{ name, ...webhookBypass }] });
  return {
    severity: 'critical',
    rule: 'webhook-down',
    what: `the admission webhook ${name} does not work, which also blocks the way to the agents`,
    where: [],
    evidence: [cause, 'etcd was not checked; an access file or --ssh would reach the nodes without the API server'],
    commands: [
      "repair the webhook's server",
      {
        when: 'if that has to wait',
        note: 'let requests pass without its checks',
        run: quotedCommand`kubectl patch $(kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations -o ${template}) -p ${patch}`,
      },
      { when: 'once it works again', note: 'put its failurePolicy and timeoutSeconds back' },
    ],
  };
};

export function isExecBlockedEverywhere({ nodes }: Cluster): boolean {
  return nodes.length > 0 && nodes.every((node) => findExecWebhookFailure(node) !== undefined);
}

function findExecWebhookFailure({ unread }: InspectedNode): ReturnType<typeof parseWebhookFailure> {
  return unread.details && parseWebhookFailure(unread.details.message);
}

export const kubernetesUncheckedRule: Rule = (cluster) => {
  const reports = healthReports(cluster);
  if (reports.length === 0 || reports.some(({ unchecked }) => unchecked === undefined)) return [];
  return {
    severity: 'info',
    rule: 'kubernetes-unchecked',
    what: 'not all of the webhooks, controllers and kubelets could be checked',
    where: reports.map(({ node }) => node),
    evidence: reports.map(({ node, unchecked = '' }) => `${node}: ${unchecked}`),
    commands: [{ run: 'kubectl get nodes' }],
  };
};

function apiServerFinding(writes: readonly Write[]): Finding {
  const nodeNames = distinct(writes.map(({ node }) => node));
  return {
    severity: writes.some(({ result }) => result === 'failed') ? 'critical' : 'warning',
    rule: 'kubernetes-writes-fail',
    what: `the API server on ${nodeNames.join(', ')} reports itself ready, but cannot write ${formatResourceList(writes)}`,
    where: nodeNames,
    evidence: evidenceOf(writes),
    commands: nodeNames.map((node) => ({ args: ['logs', node, 'kube-apiserver', '--tail', '30'] })),
  };
}

function webhookFinding(writes: readonly Write[]): Finding {
  const webhooks = [
    ...new Map(writes.flatMap((item) => item.webhooks).map((item) => [JSON.stringify(item), item])).values(),
  ];
  const [firstName = '', ...otherNames] = distinct(webhooks.map(({ name }) => name));
  const backends = distinct(webhooks.map(({ backend }) => backend));
  const isBlocking = webhooks.some(({ failurePolicy }) => failurePolicy === 'Fail');
  const subject = backends.length > 1 ? 'an admission webhook' : `the admission webhook ${firstName}`;
  const relatedText = backends.length > 1 ? `it is one of ${firstName},` : 'the same server has the webhooks';
  return {
    severity: isBlocking ? 'critical' : 'warning',
    rule: isBlocking ? 'webhook-down' : 'webhook-slow',
    what: `${subject} does not work, which ${isBlocking ? 'blocks' : 'delays'} writes of ${formatResourceList(writes)}`,
    where: distinct(writes.map(({ node }) => node)),
    evidence: [...evidenceOf(writes), ...(otherNames.length === 0 ? [] : [`${relatedText} ${otherNames.join(', ')}`])],
    commands: [
      `repair the webhook's server: ${backends.join(' or ')}`,
      ...webhookPatchCommands(webhooks, webhookBypass).map((run): Advice => ({
        when: 'if that has to wait',
        note: 'let writes pass without its checks',
        run,
      })),
      { when: 'if its controller undoes that, as Kyverno does', note: 'scale the controller to zero, and patch again' },
      ...webhookPatchCommands(webhooks).map((run): Advice => ({
        when: 'once it works again',
        note: 'put its settings back',
        run,
      })),
    ],
  };
}

function evidenceOf(writes: readonly Write[]): string[] {
  const { namespace = 'default', why = '' } = writes[0] ?? {};
  const namespaceText = namespace === 'default' ? '' : ` to the namespace ${namespace}`;
  return [`a dry-run write${namespaceText} on ${distinct(writes.map(({ node }) => node)).join(', ')}: ${why}`];
}

function formatResourceList(writes: readonly Write[]): string {
  const resources = distinct(writes.map(({ resource }) => resource));
  return resources.length > 3 ? `${resources.slice(0, 3).join(', ')} and more` : resources.join(', ');
}

function distinct(texts: readonly string[]): string[] {
  return [...new Set(texts)];
}
