/** Adapts the rules' advice to the cluster as a whole, so that no step is refused or misleads. Pure. */
import {
  stepRunsAnyCommand,
  adviceText,
  asAlternative,
  otherwise,
  type AdviceStep,
  toAdviceStep,
  withCondition,
  joinAdvice,
  kubeadmPhaseStep,
} from '../../core/base/errors/advice.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { reachableNode, reachableNodes, type Cluster } from '../cluster/cluster.ts';
import { withEtcdFlag } from '../cluster/other-etcd.ts';
import { adaptAdviceToInstaller } from '../distributions/advice.ts';
import { detectEtcdInstaller } from '../distributions/servers.ts';
import { broaderRenewalAdvice } from '../repairs/certs/renew-advice.ts';
import { repairStep, type RepairStep, withoutRepair } from '../repairs/repair.ts';
import { objectionsTo } from '../safety/review.ts';
import { nodesWithBlockingDisk } from './disk-trouble.ts';
import { type ReportedFinding, withAdvice, type Finding, standingOf } from './finding.ts';
import type { RuleName } from './parts.ts';
import { withConditionIfOversized } from './repair-sizes.ts';
import { findExpulsion } from './rules/force-new-cluster.ts';
import { joinFlags, needsChoiceOfData, joinEffects } from './weigh-remedy.ts';

export function adaptAdviceToCluster(findings: readonly Finding[], cluster: Cluster): ReportedFinding[] {
  const installer = detectEtcdInstaller(reachableNodes(cluster).map(({ details }) => details.etcd));
  // If certificates other than etcd's need renewal too, a single renewal covers everything.
  const renewalAdvice = installer === undefined ? broaderRenewalAdvice(cluster) : undefined;
  const hasQuorum = cluster.quorum === 'kept' || findExpulsion(cluster) !== undefined;
  return findings
    .filter(({ rule }) => installer === undefined || !generatedFileRules.has(rule))
    .map((finding) => {
      const originalSteps = (standingOf(finding) === 'observation' ? [] : finding.commands)
        .map(toAdviceStep)
        .flatMap((step) => adaptJoinStep(step, cluster))
        .map((step) => deferUntilDiskRepair(step, cluster));
      const steps = originalSteps
        .flatMap((step, index) => {
          if (renewalAdvice === undefined || !isRenewal(step)) return step;
          if (index > originalSteps.findIndex(isRenewal)) return [];
          return step.when === otherwise ? asAlternative(renewalAdvice.steps) : renewalAdvice.steps;
        })
        .map((step) => withConditionIfOversized(step, cluster))
        .flatMap((step) =>
          installer === undefined ? withKubeadmConfiguration(step, cluster) : adaptAdviceToInstaller(installer, step),
        )
        .map((step) => (hasQuorum || !needsQuorum(step) ? step : withCondition('once quorum is back', step)))
        .map((step) => deferUntilMachineIsBack(step, cluster))
        .flatMap((step) => adaptToOpenOperation(step, cluster))
        .map((step) => adaptToOtherEtcd(step, cluster.etcd));
      const evidence = finding.evidence.concat(originalSteps.some(isRenewal) ? (renewalAdvice?.refusal ?? []) : []);
      return withAdvice({ ...finding, evidence }, steps);
    });
}

function isRenewal(step: AdviceStep): boolean {
  return (step.when ?? otherwise) === otherwise && stepRunsAnyCommand(step, 'certs renew');
}

/**
 * Precedes a `kubeadm init phase` step with steps that recreate kubeadm's configuration file. Few people keep that
 * file, but it can be read from etcd's database, even while etcd is down. We add the node's name and address, or
 * kubeadm would default to the host name and the address of the default route.
 */
function withKubeadmConfiguration(step: AdviceStep, cluster: Cluster): AdviceStep[] {
  const { on: nodeName = '', intent, subject: phase = '' } = step;
  const { details, configuration: { address } = {}, controlPlane } = reachableNode(cluster, nodeName) ?? {};
  const hasEtcd = controlPlane?.components.some(({ role }) => role === 'etcd') === true;
  if (intent !== 'run-kubeadm' || address === undefined || !hasEtcd) return [step];
  const file = 'stored-kubeadm.yaml';
  const port = URL.parse(details?.apiServer?.url ?? '')?.port ?? '6443';
  const nodeSettings = [
    'kind: InitConfiguration',
    `nodeRegistration: {name: "${nodeName}"}`,
    `localAPIEndpoint: {advertiseAddress: "${address}", bindPort: ${port || 443}}`,
  ];
  const dataDir = details?.etcd?.dataDir ?? '/var/lib/etcd';
  const sedScript = '/^ {2}ClusterConfiguration:/,/^ ? ?[^ ]/s/^ {4}//p';
  return [
    {
      ...omitUndefined({ when: step.when }),
      on: nodeName,
      note: "read kubeadm's configuration from etcd's data",
      run: quotedCommand`kubectl etcd snapshot get ${dataDir} configmap kubeadm-config -n kube-system | sed -En ${sedScript} > ${file}`,
    },
    {
      on: nodeName,
      note: "add this node's name and address",
      run: quotedCommand`printf ${'%s\\n'} --- "$(grep ^apiVersion ${file})" ${nodeSettings} >> ${file}`,
    },
    { ...step, ...kubeadmPhaseStep(phase, file) },
  ];
}

/** Rules about flags in files that the installer regenerates at every start. Users can't act on these findings. */
const generatedFileRules = new Set<RuleName>([
  'initial-cluster-alone',
  'initial-cluster-stale',
  'force-new-cluster-left',
  'peer-urls-differ',
]);

const operationCommands = ['member add', 'member rejoin', 'member remove', 'member replace', 'defrag'];

/**
 * Adds a note to a step that joins a node, if the join would lose writes. Drops the step if the node has better data
 * than the cluster, because another finding then lets the user choose which data to keep.
 */
function adaptJoinStep(step: RepairStep, cluster: Cluster): RepairStep[] {
  const { repair } = step;
  if (repair?.kind !== 'rejoin' && repair?.kind !== 'add') return [step];
  const { node } = repair;
  const objections = objectionsTo(joinEffects(node, cluster), cluster);
  const isDataLossAllowed = repair.allowDataLoss === true;
  const losesWrites = !isDataLossAllowed && objections.some((objection) => 'loses' in objection);
  const command = repairStep({ ...repair, ...joinFlags(node, cluster) });
  if (
    !isDataLossAllowed &&
    (objections.some(({ level }) => level === 'consent') || needsChoiceOfData(repair, cluster))
  ) {
    return [];
  }
  return [{ ...step, ...command, ...(losesWrites && { note: `give up the writes that only ${node} has` }) }];
}

function deferUntilDiskRepair(step: AdviceStep, cluster: Cluster): AdviceStep {
  const nodes = nodesWithBlockingDisk(step, cluster);
  return nodes.length === 0 ? step : { when: `once the disk on ${nodes.join(', ')} works again`, args: ['doctor'] };
}

/** Adds a condition to a step that needs a machine on which neither the agent nor etcd answers. */
function deferUntilMachineIsBack(step: AdviceStep, { nodes, members }: Cluster): AdviceStep {
  const { on, when, args = [] } = step;
  const nodeArgument = args.find((_, index) => args[index - 1] === '--node' || (index === 1 && args[0] === 'logs'));
  const target = nodes.find(({ name }) => name === (on ?? nodeArgument));
  const member = members.find(({ node }) => node === target?.name);
  const isDown = target !== undefined && target.details === undefined && member?.standing !== undefined;
  return isDown && member.status === undefined && when === undefined
    ? withCondition(`once you can reach ${target.name}`, step)
    : step;
}

function needsQuorum(step: AdviceStep): boolean {
  return stepRunsAnyCommand(step, ...operationCommands, 'member promote');
}

/**
 * Adapts a step to an unfinished operation. Drops a rollback step if it is too late to roll back, and postpones any
 * step that the operation would block.
 */
function adaptToOpenOperation(step: AdviceStep, cluster: Cluster): AdviceStep[] {
  const openOperations = reachableNodes(cluster).flatMap(({ details }) => details.openOperation ?? []);
  const [openOperation] = openOperations;
  if (openOperation === undefined) return [step];
  // Check every node's record, because only the node that ran the irreversible step knows that it has run.
  const isTooLate = openOperations.some(
    ({ id, served }) => served === true && stepRunsAnyCommand(step, `operation rollback ${id}`),
  );
  if (isTooLate && !openOperations.some(({ undoing }) => undoing)) return [];
  const isBlocked = step.when === undefined && stepRunsAnyCommand(step, ...operationCommands);
  return [isBlocked ? withCondition(`if still needed once ${openOperation.id} is finished`, step) : step];
}

function adaptToOtherEtcd(step: RepairStep, etcd: string | undefined): AdviceStep {
  if (etcd === undefined || step.run !== undefined) return step;
  const { args, ...rest } = withoutRepair(step);
  return args === undefined
    ? { note: withEtcdFlag(joinAdvice([step]), etcd), ...(step.because && { because: step.because }) }
    : { ...rest, run: String(withEtcdFlag(adviceText({ args }), etcd)) };
}
