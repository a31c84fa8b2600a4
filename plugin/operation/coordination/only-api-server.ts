/** Works out whether a plan could lock out a user who reaches the nodes only through the API server. Pure. */
import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import { advise, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { Plan, StepKind } from '../../../core/cluster/operation/plan.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { runOnNodeAdvice } from '../../connect/container-nodes.ts';
import { nodesLosingApiServer } from '../../safety/effects.ts';

/** These steps may pause etcd, but everything runs again when they end. */
const nonDisruptiveSteps = new Set<StepKind>(['settle', 'compact', 'defragment', 'disarm']);

/** Whether stopping between two steps could lock the user out. */
export function mustFinish({ phases }: Plan, { hasOnlyApiServer }: ClusterConnection): boolean {
  const steps = phases.flatMap((phase) => (phase.touches === true ? phase.steps : []));
  return hasOnlyApiServer === true && steps.some(({ does }) => !nonDisruptiveSteps.has(does.kind));
}

/** @throws {Failure} `no-way-past-api-server` if the kubeconfig names an API server that would never come back. */
export function assertOwnApiServerReturns(plan: Plan, connection: ClusterConnection): void {
  const host = connection.apiServer && hostOf(connection.apiServer.url);
  const kubeconfigNode = connection.nodes.find(({ name, addresses }) =>
    [name, ...addresses].some((candidate) => candidate === host),
  );
  if (kubeconfigNode === undefined || !nodesLosingApiServer(plan).includes(kubeconfigNode.name)) return;
  throw lockOutRefusal(
    connection,
    `your kubeconfig uses the API server on ${kubeconfigNode.name}, which would stay stopped`,
  );
}

export function lockOutRefusal(connection: ClusterConnection, why: string): Failure {
  return refusalFailure({
    reason: 'no-way-past-api-server',
    what: 'this operation would interrupt the API server, which is your only connection to the nodes',
    why,
    next: inLines([
      advise`run this command ${runOnNodeAdvice(connection, ['COMMAND'])}`,
      connection.containerEngine === undefined
        ? advise`or add --ssh with the nodes' addresses\nif this machine can reach the agents' port, get an access file:\n$ kubectl etcd access save`
        : undefined,
    ]),
  });
}

/** The lock-out warning that is printed after the plan. Empty if the user can't be locked out. */
export function lockOutLines(plan: Plan, connection: ClusterConnection): Message {
  if (!mustFinish(plan, connection)) return '';
  return inLines([
    'This machine reaches the nodes only through the API server. Once anything is stopped, a node finishes the operation, and Ctrl-C cannot stop it.',
    ...nodesLosingApiServer(plan).map(
      (node) => `The API server on ${node} stays stopped, so this machine may lose its connection to that node.`,
    ),
    advise`If the API server does not come back, resume or roll back ${runOnNodeAdvice(connection, ['operation', 'list'])}`,
    '',
  ]);
}
