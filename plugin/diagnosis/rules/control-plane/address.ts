/** Rules for when `kubectl` can't reach API servers that work: the load balancer, and the user's kubeconfig. */
import { isIP } from 'node:net';
import { activeFences, type FenceRecord } from '../../../../core/cluster/access/register.ts';
import { formatFailureSummary } from '../../../../core/base/errors/failure.ts';
import { isUnresolved } from '../../../../core/base/protocol/node-data.ts';
import { quotedCommand } from '../../../../core/base/text/shell.ts';
import { hostAndPort, hostOf, isLoopback } from '../../../../core/base/network/url.ts';
import { type Cluster, reachableNodes, type InspectedNode } from '../../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../../cluster/control-plane.ts';
import { repairStep } from '../../../repairs/repair.ts';
import { resolveNameAdvice } from '../../clues.ts';
import { provenBy, type Rule } from '../../finding.ts';
import { findBrokenComponents } from './broken-components.ts';

export const apiEndpointDownRule: Rule = (cluster) => {
  const nodes = reachableNodes(cluster);
  const readyNodes = nodes.filter(hasReadyApiServer);
  const { url, why } = readyNodes[0]?.controlPlane?.endpoint ?? {};
  if (
    url === undefined ||
    why === undefined ||
    readyNodes.some(({ controlPlane }) => controlPlane?.endpoint?.why === undefined)
  ) {
    return [];
  }
  const isNodeAddress = cluster.nodes.some(
    ({ addresses }) => addresses.includes(URL.parse(url)?.hostname ?? '') && url.endsWith(':6443'),
  );
  const isExplained = nodes.some(
    (node) =>
      node.details.apiServer?.url === url ||
      findBrokenComponents(node, cluster).some(({ role }) => role === 'load-balancer'),
  );
  if (isNodeAddress || isExplained) return [];
  const servers = readyNodes.map(({ details }) => hostAndPort(details.apiServer?.url ?? '')).join(', ');
  const { name: node = '', controlPlane } = readyNodes[0] ?? {};
  const leftOut = findLeftOutNodeAt(hostOf(url), cluster);
  // The address may be the name of one node, with no load balancer in front of it.
  const absentNode =
    leftOut?.node ?? cluster.nodes.find((other) => other.name === hostOf(url) && !hasReadyApiServer(other))?.name;
  const causes = explainSilentAddress(url, cluster);
  const redirection = `${hostAndPort(url)} leads to ${servers}`;
  const balancers = (controlPlane?.components ?? []).filter(({ role }) => role === 'load-balancer');
  return {
    severity: 'critical',
    rule: 'endpoint-down',
    what: `the API servers work, but the cluster's address ${url} does not answer`,
    where: [],
    ...provenBy(causes),
    evidence: [why, "it is the server in the nodes' admin.conf; kubelets that use it are cut off too", ...causes],
    commands: [
      ...(isUnresolved({ why }) ? [resolveNameAdvice(hostOf(url), node)] : []),
      ...(absentNode === undefined ? balancers : []).map(({ name }) => ({
        note: `see why ${name} does not serve it`,
        args: ['logs', node, name, '--tail', '30'],
      })),
      absentNode === undefined
        ? `repair the load balancer, virtual IP or DNS name, so that ${redirection}`
        : `bring ${absentNode} back into the cluster; if it is gone for good, make sure that ${redirection}`,
    ],
  };
};

/** Why no API server answers at this URL, if the nodes show it. */
function explainSilentAddress(url: string, cluster: Cluster): string[] {
  if (!URL.canParse(url) || isLoopback(url)) return [];
  const host = hostOf(url);
  const leftOut = findLeftOutNodeAt(host, cluster);
  if (leftOut !== undefined) return [`it names ${leftOut.node}, which operation ${leftOut.operation} left out`];
  const owner = cluster.nodes.find(({ name, addresses }) => [name, ...addresses].includes(host));
  if (owner !== undefined && owner.details === undefined) return [`it names ${owner.name}, which does not answer`];
  // Without a load balancer, the nodes' own kubeconfigs name one of the API servers.
  const nodes = reachableNodes(cluster);
  const servers = nodes.flatMap(({ details }) => details.apiServer?.url ?? []);
  const endpoint = nodes
    .map(({ controlPlane }) => controlPlane?.endpoint?.url ?? '')
    .find((it) => servers.includes(it));
  const hasMoved = endpoint !== undefined && isIP(host) !== 0 && !servers.some((server) => hostOf(server) === host);
  return hasMoved && nodes.length === cluster.nodes.length
    ? [`no API server has the address ${host}; the nodes use ${endpoint}`]
    : [];
}

/** Finds the node with this name or address that an operation has left out, unless the node has rejoined since. */
function findLeftOutNodeAt(host: string, cluster: Cluster): Pick<FenceRecord, 'node' | 'operation'> | undefined {
  const registries = cluster.nodes.flatMap(({ access }) => access?.register ?? []);
  const formerMembers = registries
    .flatMap(({ formerMembers = [] }) => formerMembers)
    .filter(({ isWithdrawn }) => isWithdrawn !== true);
  const isAtHost = ({ node, peerUrls = [] }: { readonly node: string; readonly peerUrls?: readonly string[] }) =>
    node === host || peerUrls.some((url) => URL.canParse(url) && hostOf(url) === host);
  if (cluster.members.some(({ node, name, peerUrls }) => isAtHost({ node: node ?? name, peerUrls }))) return undefined;
  return [...registries.flatMap(activeFences), ...formerMembers].find(isAtHost);
}

const adminConfPath = '/etc/kubernetes/admin.conf';

function hasWorkingAdminConf({ controlPlane, kubernetes }: InspectedNode): boolean {
  const passedChecks = (kubernetes?.checks ?? []).filter(
    (check) => check.problems.length === 0 && check.unchecked === undefined,
  );
  return (
    controlPlane?.endpoint !== undefined &&
    ['logins', 'permissions'].every((checkName) => passedChecks.some(({ name }) => name === checkName))
  );
}

export const kubeconfigMisdirectedRule: Rule = (inspection) => {
  const { ownKubeconfig: kubeconfig, nodes, expiredLogin } = inspection;
  if (kubeconfig === undefined || kubeconfig.trouble === 'none') return [];
  if (kubeconfig.trouble === 'missing') {
    return {
      severity: 'info',
      rule: 'kubeconfig-missing',
      what: 'this user has no kubeconfig, so kubectl tries localhost:8080',
      where: [],
      evidence: [],
      commands: [{ run: `export KUBECONFIG=${adminConfPath}` }],
    };
  }
  if (kubeconfig.trouble === 'unusable') {
    return expiredLogin !== undefined
      ? []
      : {
          severity: 'warning',
          rule: 'kubeconfig-unusable',
          what: `kubectl does not work with ${kubeconfig.files.join(', ') || 'your kubeconfig'}, although an API server works`,
          where: [],
          evidence: [formatFailureSummary(kubeconfig.failure)],
          commands: [
            ...(kubeconfig.isOnNode === true &&
            !kubeconfig.files.includes(adminConfPath) &&
            nodes.filter(hasReadyApiServer).every(hasWorkingAdminConf)
              ? [{ note: "for now, use this node's admin.conf", run: `export KUBECONFIG=${adminConfPath}` }]
              : []),
            {
              note: "write a new administrator's kubeconfig",
              ...repairStep({ kind: 'renew-kubeconfig', file: undefined }),
            },
          ],
        };
  }
  const { server, why, workingServer, cluster, file } = kubeconfig;
  const causes = explainSilentAddress(server, inspection);
  const isDownForNodesToo = nodes.some(
    ({ controlPlane }) => controlPlane?.endpoint?.url === server && controlPlane.endpoint.why !== undefined,
  );
  return {
    severity: 'warning',
    rule: 'kubeconfig-server-down',
    what: `kubectl cannot reach ${server}, the server in your kubeconfig, although an API server works`,
    where: [],
    ...provenBy(causes),
    evidence: [why, ...causes],
    commands: [
      workingServer === undefined
        ? 'no API server answers from this machine: check the firewall, VPN or proxy in between'
        : {
            ...(isDownForNodesToo ? { when: 'until that address works again' } : {}),
            run: quotedCommand`kubectl ${[...(file === undefined ? [] : ['--kubeconfig', file]), 'config', 'set-cluster', cluster]} --server ${workingServer}`,
          },
    ],
  };
};

/**
 * Reports an expired certificate in the user's kubeconfig. That file is usually a copy of admin.conf, so it expires
 * along with the cluster's certificates, but isn't updated when they are renewed. `--fix` replaces the file only if it
 * is such a copy.
 */
export const kubeconfigExpiredRule: Rule = (cluster) => {
  const { expiredLogin, nowMs } = cluster;
  const adminCertificates = reachableNodes(cluster)
    .flatMap(({ details }) => details.controlPlane ?? [])
    .flatMap(({ role, facts }) => (role === 'admin.conf' ? (facts ?? []) : []));
  // If admin.conf on the nodes has expired too, it must be renewed first, and another rule reports that.
  if (expiredLogin === undefined || adminCertificates.some(({ notAfter }) => Date.parse(notAfter) <= nowMs)) return [];
  const { subject, expiredAt, soleFile } = expiredLogin;
  const isCopy = soleFile !== undefined && adminCertificates.some((admin) => admin.subject === subject);
  const repair = { kind: 'renew-kubeconfig', file: isCopy ? soleFile : undefined } as const;
  return {
    severity: 'warning',
    rule: 'kubeconfig-expired',
    what: `kubectl cannot log in: the certificate in ${soleFile ?? 'your kubeconfig'} expired on ${expiredAt.slice(0, 10)}`,
    where: [],
    evidence: [`it was issued to ${subject}`],
    commands: [repairStep(repair)],
    remedies: isCopy ? [repair] : [],
  };
};
