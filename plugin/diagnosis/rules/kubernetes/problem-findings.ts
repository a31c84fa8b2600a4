/**
 * Turns the problems that the nodes' checks have found into findings. None has a remedy: only a person decides to grant
 * permissions, or to change a flag.
 */
import { withCondition, type Advice, kubeadmPhaseStep } from '../../../../core/base/errors/advice.ts';
import { grants, parseRequest, type Grant } from '../../../../core/data/kubernetes/grants.ts';
import type { Component, ComponentRole } from '../../../../core/base/protocol/control-plane.ts';
import type { KubernetesProblem, ProblemOf } from '../../../../core/base/protocol/kubernetes-health.ts';
import { quotedCommand, restartKubeletCommand } from '../../../../core/base/text/shell.ts';
import { hostAndPort } from '../../../../core/base/network/url.ts';
import { reachableNode, reachableNodes, type Cluster, type ReachableNode } from '../../../cluster/cluster.ts';
import { componentDisplayName } from '../../../cluster/control-plane.ts';
import { type Finding, type Findings, provenBy } from '../../finding.ts';
import { healthReports, checksIn } from '../../../cluster/kubernetes-reports.ts';

export function componentOn({ controlPlane }: ReachableNode, componentRole: ComponentRole): Component | undefined {
  return controlPlane?.components.find(({ role }) => role === componentRole);
}

function roleDisplayName(role: ComponentRole): string {
  return componentDisplayName({ name: role, role });
}

export function loginComponent(holder: ProblemOf<'login'>['holder']): ComponentRole {
  return holder === 'admin' ? 'kube-apiserver' : holder;
}

export function restartApiServer(nodeName: string, note: string): Advice {
  return { on: nodeName, note, run: 'kill -KILL $(pidof kube-apiserver)' };
}

export function findingsFor(problem: KubernetesProblem, node: ReachableNode, cluster: Cluster): Findings {
  const { name: nodeName } = node;
  const commonFields = {
    severity: 'warning',
    where: [nodeName],
    ...('component' in problem && { component: problem.component }),
  } as const;
  switch (problem.kind) {
    case 'login':
      return loginFinding(problem, node, cluster);
    case 'permission':
      return permissionFinding(problem, node, cluster);
    case 'node':
      return nodeFinding(problem, nodeName);
    case 'kubeadm':
      return kubeadmObjectFinding(problem, nodeName);
    case 'api-service':
      return apiServiceFinding(problem, nodeName);
    case 'flag':
      return {
        ...commonFields,
        rule: 'flag-wrong',
        what: `--${problem.flag} of ${roleDisplayName(problem.component)} on ${nodeName} ${problem.needs}`,
        evidence: [problem.why],
        commands: [
          {
            on: nodeName,
            note: `correct --${problem.flag} in ${componentOn(node, problem.component)?.source ?? 'its manifest'}`,
          },
        ],
      };
    case 'stalled': {
      const { holder = nodeName } = node.kubernetes?.leaders.find(({ role }) => role === problem.component) ?? {};
      const leader = reachableNode(cluster, holder)?.name ?? nodeName;
      return {
        ...commonFields,
        rule: 'component-stalled',
        what: `${roleDisplayName(problem.component)} on ${leader} is running, but has stalled`,
        where: [leader],
        evidence: [problem.why],
        commands: [{ args: ['logs', leader, problem.component, '--tail', '30'] }],
      };
    }
    case 'skew':
      return {
        ...commonFields,
        rule: 'version-skew',
        what: `${roleDisplayName(problem.component)} on ${nodeName} is ${problem.version}, which is not supported with API server ${problem.apiServer}`,
        evidence: [
          'no component may be newer than the API server; a kubelet may be up to three minor versions older, and other components one minor version',
        ],
        commands: [
          {
            on: nodeName,
            note: `finish the upgrade, or install version ${problem.apiServer} of ${roleDisplayName(problem.component)}`,
          },
        ],
      };
    case 'service':
      return {
        ...commonFields,
        rule: 'kubernetes-service',
        what: `the Service default/kubernetes ${problem.why}, so pods cannot reach the API server`,
        component: 'kube-apiserver',
        evidence: [
          'the API server maintains this Service according to --advertise-address and --endpoint-reconciler-type',
        ],
        commands: [restartApiServer(nodeName, 'check those flags, and restart the API server')],
      };
    case 'cache':
      return {
        ...commonFields,
        severity: 'critical',
        rule: 'api-server-outdated',
        what: `the API server on ${nodeName} serves outdated data`,
        component: 'kube-apiserver',
        evidence: ['its lists differ from what etcd holds'],
        commands: [restartApiServer(nodeName, 'restart the API server once etcd has the data that you want')],
      };
  }
}

function loginFinding(
  { holder, file, trouble: problemKind, why }: Omit<ProblemOf<'login'>, 'kind'>,
  node: ReachableNode,
  cluster: Cluster,
): Finding {
  const { name: nodeName } = node;
  const kubeconfigName = holder.replace('kube-', '');
  // Don't advise recreating kubelet.conf. kubeadm would embed the client certificate in it, and the kubelet can't
  // rotate an embedded certificate.
  const canRecreate = holder !== 'kubelet' && file === `/etc/kubernetes/${kubeconfigName}.conf`;
  // A missing admin.conf may be deliberate, because some administrators keep no credentials on the nodes.
  const mayBeIntended = holder === 'admin' && problemKind === 'missing' && cluster.ownKubeconfig?.trouble === 'none';
  return {
    severity: mayBeIntended ? 'info' : 'warning',
    rule: 'login-fails',
    ...provenBy(problemKind === 'unreachable' ? [] : [why]),
    files: [file],
    what: `${holder === 'admin' ? 'kubectl' : roleDisplayName(holder)} cannot log in with ${file} on ${nodeName}`,
    where: [nodeName],
    component: loginComponent(holder),
    evidence: [why],
    commands: [
      ...(problemKind === 'missing' && canRecreate
        ? []
        : [
            {
              on: nodeName,
              note: `check the server, CA and user in ${file}, and the API server's --client-ca-file and --tls-cert-file`,
            },
          ]),
      ...(canRecreate
        ? [
            {
              intent: 'edit-generated-file' as const,
              when: problemKind === 'missing' ? 'unless you removed the file on purpose' : 'if the file is wrong',
              on: nodeName,
              note: `${problemKind === 'missing' ? '' : 'move the file aside, and '}create a new one`,
              run: createKubeconfigCommand(kubeconfigName, node, cluster),
            },
          ]
        : []),
    ],
  };
}

/**
 * The kubeadm command that recreates a kubeconfig. It passes --kubernetes-version only to keep kubeadm from looking up
 * a version on the internet.
 */
function createKubeconfigCommand(name: string, { details }: ReachableNode, { nodes }: Cluster): string {
  const url = details.apiServer?.url ?? '';
  const { hostname = 'ADDRESS', port = '' } = URL.parse(url) ?? {};
  const endpoints = nodes.flatMap(({ controlPlane }) => controlPlane?.endpoint ?? []);
  const sharedUrl =
    endpoints.find(({ why }) => why === undefined)?.url ??
    details.controlPlane?.find(({ role }) => role === 'super-admin.conf')?.kubeconfig?.server;
  const endpointFlags = name.endsWith('admin') ? ['--control-plane-endpoint', hostAndPort(sharedUrl ?? url)] : [];
  const localFlags = [
    '--apiserver-advertise-address',
    hostname.replace(/[[\]]/g, ''),
    '--apiserver-bind-port',
    port || '443',
  ];
  return quotedCommand`kubeadm init phase kubeconfig ${[name, ...endpointFlags, ...localFlags]} --kubernetes-version $(kubeadm version -o short)`;
}

const impactByHolder: Readonly<Record<Grant['holder'], string>> = {
  admin: 'the administrator in admin.conf is locked out',
  'kube-apiserver': 'the API server has no permission to call the kubelets, so kubectl logs and exec fail',
  'kube-controller-manager': 'the controller-manager has lost its permissions, so it cannot do its work',
  'kube-scheduler': 'the scheduler has lost its permissions, so it cannot do its work',
  'joining-node': 'new nodes lack the permissions for kubeadm join',
  'renewing-node': "the renewal of the kubelets' certificates is not approved automatically",
};

function permissionFinding(problem: ProblemOf<'permission'>, node: ReachableNode, cluster: Cluster): Findings {
  const { binding, cause, user, denied: deniedActions, file = 'its kubeconfig' } = problem;
  const grant = grants.find((candidate) => candidate.binding === binding);
  if (grant === undefined) return [];
  const { holder, role, subject, namespace } = grant;
  const affectsOnlyNodes = holder === 'joining-node' || holder === 'renewing-node';
  const denialText = `${user} may not ${deniedActions.join(' or ')}`;
  if (cause === 'other-identity') {
    return affectsOnlyNodes || holder === 'kube-apiserver'
      ? []
      : loginFinding(
          { holder, file, why: `its user ${denialText}; it should log in as ${subject.name}`, trouble: 'rejected' },
          node,
          cluster,
        );
  }
  // Prefer the report of a node that knows the cause. Only a node with super-admin.conf can still read the binding.
  const isKnownElsewhere = healthReports(cluster)
    .flatMap(checksIn)
    .flatMap(({ problems }) => problems)
    .some(
      (candidate) => candidate.kind === 'permission' && candidate.binding === binding && candidate.cause !== 'unknown',
    );
  if (cause === 'unknown' && isKnownElsewhere) return [];
  const kind = namespace === undefined ? 'ClusterRole' : 'Role';
  const textByCause = {
    'binding-missing': `the ${kind}Binding ${binding} is missing`,
    'subject-missing': `the ${kind}Binding ${binding} does not name ${subject.name}`,
    'other-role': `the ${kind}Binding ${binding} does not refer to ${role}`,
    'role-missing': `the ${kind} ${role} is missing`,
    'role-changed': `the ${kind} ${role} has been changed, or another authorizer overrides it`,
    unknown: `the ${kind}Binding ${binding} cannot be read, and may be missing`,
  };
  return {
    // Missing permissions for joining or renewing nodes are only a note, because some clusters admit their nodes in
    // other ways.
    severity: affectsOnlyNodes ? 'info' : 'warning',
    rule: affectsOnlyNodes ? 'kubeadm-object' : 'role-binding-missing',
    what: impactByHolder[holder],
    where: [node.name],
    ...(holder.startsWith('kube-') && { component: holder }),
    evidence: [`${textByCause[cause]}: ${denialText}`],
    commands:
      holder === 'admin'
        ? superAdminSteps(problem, node, cluster, grant)
        : [restoreGrantAdvice(grant, cause, node.name)],
  };
}

function superAdminSteps(
  { cause }: ProblemOf<'permission'>,
  node: ReachableNode,
  cluster: Cluster,
  grant: Grant,
): Advice[] {
  const superAdminNode = reachableNodes(cluster).find(({ details }) =>
    details.controlPlane?.some(({ role }) => role === 'super-admin.conf'),
  );
  const createStep = {
    on: node.name,
    note: 'create super-admin.conf',
    run: createKubeconfigCommand('super-admin', node, cluster),
  };
  return [
    ...(superAdminNode === undefined ? [createStep] : []),
    restoreGrantAdvice(grant, cause, (superAdminNode ?? node).name),
  ].map((step) => withCondition('unless you revoked admin.conf on purpose', step));
}

/**
 * The flag that selects the node's own kubeconfig. We advise running kubectl on the node, because the user's current
 * context may point to another cluster.
 */
function kubeconfigFlag(name: 'admin' | 'super-admin'): string[] {
  return ['--kubeconfig', `/etc/kubernetes/${name}.conf`];
}

function restoreGrantAdvice(grant: Grant, cause: ProblemOf<'permission'>['cause'], nodeName: string): Advice {
  const { binding, role, subject, namespace, holder, allows: allowedRequests } = grant;
  const kind = namespace === undefined ? 'clusterrole' : 'role';
  const kubectl = [
    'kubectl',
    ...kubeconfigFlag(holder === 'admin' ? 'super-admin' : 'admin'),
    ...(namespace === undefined ? [] : ['-n', namespace]),
  ];
  const kubectlStep = (...commands: string[][]) => ({
    on: nodeName,
    run: commands.map((args) => quotedCommand`${[...kubectl, ...args]}`).join(' && '),
  });
  if (cause === 'role-missing' || cause === 'role-changed') {
    if (!role.startsWith('kubeadm:')) {
      return restartApiServer(nodeName, 'restart the API server, which restores the built-in roles');
    }
    const { verb, resource, name } = parseRequest(allowedRequests[0] ?? '');
    const createRoleArgs = [
      'create',
      kind,
      role,
      '--verb',
      verb,
      '--resource',
      resource,
      ...(name === '' ? [] : ['--resource-name', name]),
    ];
    return cause === 'role-missing' ? kubectlStep(createRoleArgs) : kubectlStep(['delete', kind, role], createRoleArgs);
  }
  const bindingArgs = [`${kind}binding`, binding];
  const subjectFlags = [
    `--${subject.kind.toLowerCase()}`,
    subject.kind === 'ServiceAccount' ? `kube-system:${subject.name}` : subject.name,
  ];
  if (cause === 'subject-missing') return kubectlStep(['set', 'subject', ...bindingArgs, ...subjectFlags]);
  const createBindingArgs = ['create', ...bindingArgs, `--${kind}`, role, ...subjectFlags];
  // Delete and recreate a binding that refers to the wrong role, because a binding's role can't be edited.
  return cause === 'other-role'
    ? kubectlStep(['delete', ...bindingArgs], createBindingArgs)
    : kubectlStep(createBindingArgs);
}

function nodeFinding({ trouble: problemKind, why }: ProblemOf<'node'>, nodeName: string): Finding {
  const commonFields = { severity: 'warning', where: [nodeName], component: 'kubelet', evidence: [why] } as const;
  const logsStep = { args: ['logs', nodeName, 'kubelet', '--tail', '30'] };
  if (problemKind === 'unready') {
    return {
      ...commonFields,
      rule: 'node-not-ready',
      what: `the Node ${nodeName} does not accept new pods`,
      commands: [logsStep],
    };
  }
  if (problemKind === 'unreachable') {
    return {
      ...commonFields,
      rule: 'kubelet-unreachable',
      what: `the API server cannot call the kubelet on ${nodeName}, so kubectl logs and exec fail there`,
      commands: [
        {
          on: nodeName,
          note: "compare the API server's --kubelet-* flags with the kubelet's address, port and authentication",
        },
        logsStep,
      ],
    };
  }
  const controlPlaneLabel = 'node-role.kubernetes.io/control-plane';
  return {
    ...commonFields,
    rule: 'node-unregistered',
    what: `${nodeName} runs a control plane, but is not registered as a Node`,
    commands: [
      { on: nodeName, note: 'restart the kubelet, which registers only when it starts', run: restartKubeletCommand() },
      {
        on: nodeName,
        run: quotedCommand`kubectl ${kubeconfigFlag('admin')} label node ${nodeName} ${`${controlPlaneLabel}=`}`,
      },
      {
        when: 'unless the node is meant to run workloads',
        on: nodeName,
        run: quotedCommand`kubectl ${kubeconfigFlag('admin')} taint node ${nodeName} ${`${controlPlaneLabel}:NoSchedule`}`,
      },
    ],
  };
}

function apiServiceFinding({ name, backend, why }: ProblemOf<'api-service'>, nodeName: string): Finding {
  const kubectl = ['kubectl', ...kubeconfigFlag('admin')];
  return {
    severity: 'warning',
    rule: 'api-service-down',
    what: `the APIService ${name} is not available, so API discovery fails and deleted namespaces stay Terminating`,
    where: [nodeName],
    evidence: [why],
    commands: [
      { when: 'if you still use that add-on', note: `repair the Service ${backend}, its pods, or the network to them` },
      {
        when: 'if the add-on was removed for good',
        on: nodeName,
        run: quotedCommand`${kubectl} delete apiservice ${name}`,
      },
    ],
  };
}

const kubeadmPhases = {
  'kubeadm-config': 'upload-config kubeadm',
  'kubelet-config': 'upload-config kubelet',
  'cluster-info': 'bootstrap-token',
};

function kubeadmObjectFinding({ name, why }: ProblemOf<'kubeadm'>, nodeName: string): Finding {
  // Nodes that join with a discovery file don't need cluster-info.
  const isOptional = name === 'cluster-info';
  return {
    severity: isOptional ? 'info' : 'warning',
    rule: 'kubeadm-object',
    what: `the ConfigMap ${name} ${why}`,
    where: [nodeName],
    evidence: [
      `the cluster runs without it, but ${isOptional ? 'kubeadm join needs' : 'kubeadm join and upgrade need'} it`,
    ],
    commands: [
      {
        on: nodeName,
        note: "upload it again from the cluster's kubeadm configuration",
        ...kubeadmPhaseStep(kubeadmPhases[name]),
        // Override the intent, so that we don't advise reading kubeadm's configuration from etcd. The stored
        // configuration is what needs replacing here.
        ...(!isOptional && { intent: 'edit-generated-file' }),
      },
    ],
  };
}
