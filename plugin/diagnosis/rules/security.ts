/** Rules for an etcd that others can read or change. Its data includes every Secret of the cluster. */
import type { Advice } from '../../../core/base/errors/advice.ts';
import type { NodeDetails } from '../../../core/base/protocol/inspection.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { allCertificates, isCaRole } from '../../cluster/certificate-problems.ts';
import { reachableNodes } from '../../cluster/cluster.ts';
import type { Findings, Rule } from '../finding.ts';

type Listener = NonNullable<NodeDetails['exposure']>['listeners'][number];

const flagPrefixes = { clients: '', peers: 'peer-' } as const;

const securityGaps = [
  {
    rule: 'etcd-without-tls',
    lacks: 'tls',
    what: 'etcd listens on the network without TLS: anyone who can reach it can read its traffic and connect without a certificate',
    firstSteps: [
      'for now, let only the control-plane nodes reach these ports',
      "then give etcd certificates: see Transport security in etcd's operations guide",
    ],
    settingFor: ({ url }: Listener) => `${url.replace(/^http:/, 'https:')} instead of ${url}`,
  },
  {
    rule: 'etcd-without-client-certificates',
    lacks: 'certificate',
    what: 'etcd accepts connections from the network without a certificate',
    firstSteps: ['make sure that the API servers and the members present certificates from one CA'],
    settingFor: ({ serves }: Listener, details: NodeDetails) =>
      `--${flagPrefixes[serves]}client-cert-auth=true --${flagPrefixes[serves]}trusted-ca-file=${etcdCaFileOf(details) ?? 'CA_FILE'}`,
  },
] as const;

/** The file with etcd's CA, according to any flag that still names it. */
function etcdCaFileOf({ certificates }: NodeDetails): string | undefined {
  return certificates.find(({ role }) => isCaRole(role))?.file;
}

function settingsFileOf({ etcd }: NodeDetails): string {
  return etcd?.configFile ?? etcd?.source ?? "etcd's settings";
}

export const insecureListenersRule: Rule = (cluster) =>
  securityGaps.flatMap(({ rule, lacks: missingProtection, what, firstSteps, settingFor }): Findings => {
    const nodes = reachableNodes(cluster).flatMap(({ name, details }) => {
      const listeners = (details.exposure?.listeners ?? []).filter(({ lacks }) => lacks === missingProtection);
      return listeners.length === 0 ? [] : { name, details, listeners };
    });
    if (nodes.length === 0) return [];
    const evidence = nodes.flatMap(({ name, listeners }) =>
      listeners.map(({ url, serves: purpose }) => `${name}: ${url}, for ${purpose}`),
    );
    const edits = nodes.map(({ name, details, listeners }): Advice => {
      const settings = new Set(listeners.map((listener) => settingFor(listener, details)));
      const note = `once all members serve, set ${[...settings].join(' and ')} in ${settingsFileOf(details)}`;
      return { intent: 'edit-generated-file', on: name, note };
    });
    const where = nodes.map(({ name }) => name);
    return { severity: 'warning', rule, what, where, evidence, commands: [...firstSteps, ...edits] };
  });

/** Kubernetes' CA signs the certificate of every kubelet, and of anyone whose certificate request is approved. */
export const trustsKubernetesCaRule: Rule = (cluster) => {
  const nodes = reachableNodes(cluster);
  const kubernetesCas = nodes
    .flatMap(({ details }) => details.controlPlane ?? [])
    .flatMap(({ role, facts }) => (role === 'kubernetes-ca' ? (facts?.fingerprint ?? []) : []));
  const trustingFiles = nodes.flatMap(({ name, details }) =>
    details.certificates.flatMap(({ role, file, facts: { fingerprints = [] } = {} }) => {
      const flag = { 'etcd-ca': '--trusted-ca-file', 'etcd-peer-ca': '--peer-trusted-ca-file' }[role as string];
      if (flag === undefined || !fingerprints.some((fingerprint) => kubernetesCas.includes(fingerprint))) return [];
      return { name, details, file, flag, isBundle: fingerprints.some((other) => !kubernetesCas.includes(other)) };
    }),
  );
  if (trustingFiles.length === 0) return [];
  const bundles = trustingFiles.filter(({ isBundle }) => isBundle);
  const edits = bundles.map(({ name, details, file, flag }): Advice => {
    const ownCa = details.certificates.find(
      (report) => isCaRole(report.role) && !trustingFiles.some((other) => other.file === report.file),
    );
    const note =
      ownCa === undefined
        ? `remove Kubernetes' CA from ${file}, and restart etcd`
        : `set ${flag}=${ownCa.file} in ${settingsFileOf(details)}`;
    return { intent: 'edit-generated-file', on: name, note };
  });
  return {
    // Some installers use one CA for everything. No flag undoes that, and a permanent warning would be ignored.
    severity: bundles.length > 0 ? 'warning' : 'info',
    rule: 'etcd-trusts-kubernetes-ca',
    what: "etcd trusts Kubernetes' CA, so any kubelet's certificate can read and change all data",
    where: [...new Set(trustingFiles.map(({ name }) => name))],
    evidence: trustingFiles.map(({ name, file, flag }) => `${name}: ${flag} is ${file}, which has Kubernetes' CA`),
    commands:
      bundles.length > 0
        ? ["make sure that the API servers and the members present certificates from etcd's own CA", ...edits]
        : ["let only the control-plane nodes reach etcd's ports, or give etcd a CA of its own"],
  };
};

export const looseFilePermissionsRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap(({ name, details }) =>
    [...Map.groupBy(details.exposure?.readable ?? [], ({ group }) => group)].flatMap(
      ([group, readableFiles]): Findings => {
        const paths = readableFiles.map(({ path }) => path);
        const contents = new Set(readableFiles.map(({ holds }) => (holds === 'key' ? 'private keys' : 'data')));
        const [audience, runAs, chmodCommand] =
          group === undefined
            ? ['every user', 'owner or group', quotedCommand`chmod o-rwx ${paths}`]
            : [`the group ${group}`, 'owner', quotedCommand`chmod go-rwx ${paths}`];
        return {
          severity: 'warning',
          rule: 'files-readable',
          what: `${audience} on ${name} can read etcd's ${[...contents].join(' and ')}`,
          where: [name],
          evidence: paths,
          commands: [
            {
              on: name,
              note: `check that etcd and the API server run as root or as the ${runAs} of these files, so that they keep access, then`,
              run: chmodCommand,
            },
            ...replaceKeysAdvice(paths, details),
          ],
        };
      },
    ),
  );

/** Closing a file doesn't take back the copies that were made of it, and etcd can't revoke a CA. */
function replaceKeysAdvice(paths: readonly string[], details: NodeDetails): Advice[] {
  const caKeys = allCertificates(details).flatMap(({ role, keyFile = '' }) =>
    isCaRole(role) && paths.includes(keyFile) ? keyFile : [],
  );
  if (caKeys.length === 0) return [];
  return [
    {
      when: 'unless you trust everyone who could read it',
      note: `replace etcd's CA and all its certificates, because a copy of ${[...new Set(caKeys)].join(' or ')} can issue new ones; see "Manual Rotation of CA Certificates" in Kubernetes' documentation`,
    },
  ];
}
