/**
 * Rules for the certificates of etcd and the control plane. The checks are in plugin/cluster/certificate-problems.ts.
 */
import { posix } from 'node:path';
import { type Advice, asAlternative } from '../../../core/base/errors/advice.ts';
import { type CertificateReport, hasPrivateKey } from '../../../core/base/protocol/inspection.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import {
  allCertificates,
  isCaRole,
  isEtcdCertificate,
  certificateProblems,
  locksOutApiServer,
  type CertificateProblem,
  type CertificateProblemKind,
} from '../../cluster/certificate-problems.ts';
import { isFixedByRenewal } from '../../cluster/renew-command.ts';
import { findLostKeys, planKeyCopy, withCopiedKeys } from '../../repairs/certs/lost-keys.ts';
import { chooseRenewalScopes, wouldChooseSide } from '../../repairs/certs/renew-advice.ts';
import { justifiedBy } from '../../repairs/justification.ts';
import { findWrongAddresses, isStrayAddress } from '../../repairs/readdress/address-evidence.ts';
import { formatTime } from '../../report/units.ts';
import type { Rule, Severity, Findings } from '../finding.ts';
import { repairStep } from '../../repairs/repair.ts';
import { correctTypoStep } from './addresses.ts';

interface NodeCertificateProblem extends CertificateProblem {
  readonly node: string;
  readonly report: CertificateReport;
  /** Set if the certificate lacks only addresses that the machine doesn't have either. */
  readonly strayAddresses?: readonly string[];
}

/**
 * Limits the files listed in a finding, because a year after `kubeadm init` a dozen certificates expire on every node
 * at once.
 */
const maxFilesShown = 9;

const problemDescriptions: readonly (readonly [CertificateProblemKind, Severity, (count: string) => string])[] = [
  ['expired', 'critical', (count) => `${count} expired, so connections are refused`],
  ['not-yet-valid', 'critical', (count) => `${count} not valid yet: is a clock wrong?`],
  ['missing', 'critical', (count) => `${count} missing`],
  ['unreadable', 'critical', (count) => `${count} unreadable`],
  ['key', 'critical', (count) => `${count} without a matching key`],
  ['authority', 'critical', (count) => `${count} signed by a CA that is not trusted here`],
  ['names', 'warning', (count) => `${count} missing an address of the member, so connections to that address fail`],
  ['usage', 'warning', (count) => `${count} not valid for its use`],
  ['soon', 'warning', (count) => `${count} about to expire`],
];

/**
 * One finding per kind of problem across all nodes, because a year after `kubeadm init` every node has the same
 * problem.
 */
export const certificateTroublesRule: Rule = (cluster) => {
  const allProblems = listCertificateProblems(cluster);
  return [false, true].flatMap((isCa) =>
    problemDescriptions.flatMap(([trouble, severity, describe]): Findings => {
      const problems = allProblems.filter(
        (problem) => problem.trouble === trouble && isCaRole(problem.report.role) === isCa,
      );
      if (problems.length === 0) return [];
      const nodeNames = [...new Set(problems.map(({ node }) => node))];
      // A new certificate doesn't cure a mistyped address.
      const mayBeTypo = problems.every(({ strayAddresses }) => strayAddresses !== undefined);
      const isRenewable = !mayBeTypo && problems.some(({ report }) => isFixedByRenewal(report.role, trouble));
      // A missing name is harmless if the members still have a leader, and the API server isn't locked out. They may
      // never check the names, for example behind a proxy, so a renewal is then only preventive.
      const isHarmless =
        trouble === 'soon' ||
        mayBeTypo ||
        (trouble === 'names' && problems.every((problem) => worksWithoutName(problem, cluster)));
      const severityIfUsed = trouble === 'names' && !isHarmless ? 'critical' : severity;
      const formatProblem = ({ node, report, text }: (typeof problems)[number]) => `${node}: ${report.file} ${text}`;
      const maxFilesPerNode = Math.max(3, Math.floor(maxFilesShown / nodeNames.length));
      return {
        severity: problems.every(isUnused) ? 'warning' : severityIfUsed,
        rule: `${isCa ? 'authority' : 'certificate'}-${trouble}`,
        what: `on ${nodeNames.join(', ')}: ${describe(sentenceSubject(problems, isCa))}`,
        where: nodeNames,
        evidence: problems.map(formatProblem),
        files: problems.flatMap(({ report: { file, keyFile = file } }) => (trouble === 'key' ? [file, keyFile] : file)),
        moreFiles: nodeNames
          .flatMap((name) => problems.filter(({ node }) => node === name).slice(maxFilesPerNode))
          .map(formatProblem),
        commands: isCa
          ? authorityAdvice(trouble, problems, cluster)
          : certificateAdvice(trouble, nodeNames, problems, cluster),
        remedies: (isRenewable ? chooseRenewalScopes(cluster, nodeNames) : []).map((scope) => ({
          kind: 'renew',
          ...scope,
          ...(isHarmless ? { prevents: true as const } : {}),
        })),
      };
    }),
  );
};

/** The start of a sentence about these files, such as "3 certificates are". */
function sentenceSubject(problems: readonly NodeCertificateProblem[], isCa: boolean): string {
  const count = problems.length;
  if (!isCa) return count === 1 ? 'a certificate is' : `${count} certificates are`;
  if (problems.every(({ report }) => isEtcdCertificate(report.role))) {
    return count === 1 ? "etcd's CA is" : `${count} etcd CA files are`;
  }
  return count === 1 ? 'a CA is' : `${count} CA files are`;
}

/**
 * Whether the control plane can start and run without the bad file. The only CA key that it needs is the Kubernetes
 * CA's, which the controller-manager uses.
 */
function isUnused({ report: { role }, trouble }: NodeCertificateProblem): boolean {
  if (isCaRole(role)) return trouble === 'key' && role !== 'kubernetes-ca';
  return role === 'super-admin.conf' || role === 'etcd-healthcheck-client';
}

/** Reports a node that has lost keys that all control-plane nodes share. */
export const sharedKeysLostRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap((node): Findings => {
    const { name, details } = node;
    const lostKeys = details.fencedBy === undefined ? findLostKeys(node, cluster) : [];
    if (lostKeys.length === 0) return [];
    const copyPlan = planKeyCopy(node, lostKeys, cluster);
    const scopes = typeof copyPlan === 'string' ? [] : chooseRenewalScopes(cluster, [name]);
    const remedies = scopes.map((scope) => ({ kind: 'renew', ...scope }) as const);
    const isNeededToStart = lostKeys.some(
      (key) => key.missing.includes(key.certFile) || ['service-account', 'kubernetes-ca'].includes(key.role),
    );
    const missingFiles = lostKeys.flatMap((key) => key.missing);
    const folder = commonFolder(missingFiles);
    const folderCertificates = allCertificates(details).filter(({ file }) => file.startsWith(`${folder}/`));
    const isAllGone = folderCertificates.length > 1 && folderCertificates.every(({ facts }) => facts === undefined);
    return {
      severity: isNeededToStart ? 'critical' : 'warning',
      rule: 'shared-keys-lost',
      files: isAllGone
        ? [...missingFiles, ...folderCertificates.flatMap(({ file, keyFile = file }) => [file, keyFile])]
        : missingFiles,
      what: isAllGone
        ? `${name} has lost all certificates and keys in ${folder}`
        : `${name} has lost keys that the whole control plane shares`,
      where: [name],
      evidence: [
        `${isAllGone ? 'the cluster depends on these' : `missing in ${folder}`}: ${missingFiles.map((file) => posix.relative(folder, file)).join(', ')}`,
        typeof copyPlan === 'string' ? `they cannot be copied, because ${copyPlan}` : `${copyPlan.from} still has them`,
      ],
      commands:
        remedies.length > 0
          ? remedies.map(repairStep)
          : [
              isAllGone
                ? // The kubelet creates the folder again, so `mv` would put the copy inside it.
                  {
                    on: name,
                    note: "put the files back, from this node's backup or from where they were moved",
                    run: quotedCommand`cp -an COPY/. ${folder}/`,
                  }
                : { on: name, note: 'put these files back, from a backup or another node of this cluster' },
              { note: 'then start whatever is still down', args: ['doctor', '--fix'] },
              ...(isAllGone
                ? [
                    {
                      when: 'if no copy exists anywhere',
                      note: 'set up the control plane anew, with new keys',
                      ...repairStep({ kind: 'rebuild', dead: cluster.deadNodes, because: justifiedBy('not-serving') }),
                    },
                  ]
                : []),
            ],
      remedies,
    };
  });

/** Reports that no member has the key of etcd's CA, or that only one has. Needs an answer from every member. */
export const caKeyAtRiskRule: Rule = ({ members, respondingNodes, nodes }) => {
  const copies = respondingNodes.flatMap(({ name, details }) =>
    (details.sharedKeys ?? [])
      .filter(({ role, fingerprint }) => role === 'etcd-ca' && fingerprint !== undefined)
      .map((key) => ({ name, key })),
  );
  if (copies.length === 0 || copies.length < members.length) return [];
  const [holder, ...otherHolders] = copies.filter(({ key }) => hasPrivateKey(key));
  if (holder !== undefined) {
    if (otherHolders.length > 0 || copies.length === 1) return [];
    return {
      severity: 'info',
      rule: 'ca-key-at-risk',
      what: `only ${holder.name} has the key of etcd's CA`,
      where: [holder.name],
      evidence: ['if that machine is lost, no certificate of etcd can be issued or renewed'],
      commands: [`keep a copy of ${holder.key.keyFile} somewhere safe`],
    };
  }
  // These are signs that the owner issues certificates elsewhere, and keeps the keys off the nodes on purpose.
  const reports = nodes.flatMap(({ details }) => (details === undefined ? [] : allCertificates(details)));
  const kubernetesCas = reports.filter(({ role }) => role === 'kubernetes-ca');
  const isExternalCa =
    reports.some(({ role, facts }) => role === 'etcd-ca' && facts?.issuer !== facts?.subject) ||
    (kubernetesCas.length > 0 && kubernetesCas.every(({ facts }) => facts?.key !== 'matches'));
  return {
    severity: isExternalCa ? 'info' : 'warning',
    rule: 'ca-key-at-risk',
    what: "no member has the key of etcd's CA, so certs renew and member add cannot issue certificates",
    where: [],
    evidence: [],
    commands: [
      `put the key back as ${copies[0]?.key.keyFile ?? ''} on one member, from a former member or a recovery bundle`,
    ],
  };
};

function commonFolder(files: readonly string[]): string {
  const contains = (folder: string) => files.every((file) => file.startsWith(`${folder}/`));
  let folder = posix.dirname(files[0] ?? '/');
  while (folder.length > 1 && !contains(folder)) folder = posix.dirname(folder);
  return folder;
}

function worksWithoutName({ node, report }: NodeCertificateProblem, cluster: Cluster): boolean {
  return reachableNodes(cluster).some(
    ({ name, details }) =>
      name === node && (details.member?.status.leader ?? '0') !== '0' && !locksOutApiServer(report, details),
  );
}

/**
 * Lists the certificate problems of all nodes. Omits lost CAs that can be copied from another node, which
 * `sharedKeysLostRule` reports.
 */
function listCertificateProblems(cluster: Cluster): NodeCertificateProblem[] {
  const nodes = reachableNodes(cluster).map((node) => withCopiedKeys(node, cluster, true));
  return nodes.flatMap((node) => {
    const { name, details } = node;
    const wrongAddresses = findWrongAddresses(node, cluster)?.wrong ?? [];
    return allCertificates(details).flatMap((report) =>
      certificateProblems(report, cluster.nowMs).flatMap((problem): NodeCertificateProblem | [] => {
        const hosts = problem.trouble === 'names' ? (report.facts?.notCovered ?? []) : [];
        const isOnly = (matches: (host: string) => boolean) => hosts.length > 0 && hosts.every(matches);
        // The certificate is right, and `addressWrongRule` reports the configuration.
        if (isOnly((host) => wrongAddresses.includes(host))) return [];
        const isStray = isOnly((host) => isStrayAddress(details, host));
        return { node: name, report, ...problem, ...(isStray && { strayAddresses: hosts }) };
      }),
    );
  });
}

function certificateAdvice(
  problemKind: CertificateProblemKind,
  affectedNodes: readonly string[],
  problems: readonly NodeCertificateProblem[],
  cluster: Cluster,
): Advice[] {
  const { nodes } = cluster;
  // Renewal is refused on a fenced node. It gets new certificates when it rejoins.
  const fencedNodes = reachableNodes(cluster).filter(({ details }) => details.fencedBy !== undefined);
  const unfencedNodes = affectedNodes.filter((node) => !fencedNodes.some(({ name }) => name === node));
  if (unfencedNodes.length === 0) {
    return affectedNodes.map((node) =>
      repairStep({ kind: 'rejoin', node, because: justifiedBy('data-differs', `${node} is fenced`) }),
    );
  }
  if (problemKind === 'not-yet-valid') return clockAdvice(unfencedNodes, cluster);
  if (problems.every(({ strayAddresses }) => strayAddresses !== undefined)) {
    return [...Map.groupBy(problems, ({ node }) => node)].flatMap(([node, group]) => [
      correctTypoStep(node, [...new Set(group.flatMap(({ strayAddresses = [] }) => strayAddresses))]),
      { when: 'if NAT forwards it to the machine', ...repairStep({ kind: 'renew', only: node }) },
    ]);
  }
  // A renewal would keep the wrong key usages, so these certificates must be recreated. First move all the bad files
  // aside, then renew once on each node.
  if (problemKind === 'usage') {
    return [
      ...problems.map(({ node, report: { role, file } }) =>
        isEtcdCertificate(role)
          ? { on: node, run: quotedCommand`mv ${file} ${file}.old` }
          : { on: node, note: `replace ${file} with a certificate that has the right key usages` },
      ),
      ...problems
        .filter(({ report }) => isEtcdCertificate(report.role))
        .map(({ node }) => ({ when: 'once the files are moved', ...repairStep({ kind: 'renew', only: node }) })),
    ];
  }
  const wouldFavorOneSide = fencedNodes.length === 0 && unfencedNodes.some((node) => wouldChooseSide(node, cluster));
  const renewals =
    wouldFavorOneSide || (unfencedNodes.length > 1 && unfencedNodes.length === nodes.length)
      ? [repairStep({ kind: 'renew', only: undefined })]
      : unfencedNodes.map((node) => repairStep({ kind: 'renew', only: node }));
  const [missingCertificate, ...others] = problemKind === 'missing' ? problems : [];
  if (missingCertificate === undefined || others.length > 0 || isEtcdCertificate(missingCertificate.report.role)) {
    return renewals;
  }
  // Advise restoring the missing file first. Except for etcd's certificates, a renewal needs the old certificate to
  // copy its names from.
  const restoreStep = {
    when: 'if you have a copy',
    on: missingCertificate.node,
    subject: missingCertificate.report.file,
    note: `put ${missingCertificate.report.file} back`,
  };
  return [restoreStep, ...asAlternative(renewals)];
}

/**
 * Advice for certificates that aren't valid yet: either correct the clock, or reissue them. `--fix` does neither,
 * because only the user knows the correct time.
 */
function clockAdvice(nodes: readonly string[], cluster: Cluster): Advice[] {
  const notYetValid = listCertificateProblems(cluster).filter(({ trouble }) => trouble === 'not-yet-valid');
  const needsFullRenewal = notYetValid.some(({ report }) => !isEtcdCertificate(report.role));
  return [
    {
      on: nodes.join(', '),
      note: `check the clock (here it is ${formatTime(new Date(cluster.nowMs))})`,
      run: 'timedatectl',
    },
    { when: 'if a clock is behind', note: 'correct it', run: 'timedatectl set-ntp true' },
    {
      when: 'if the clocks are right',
      note: 'replace the certificates that were issued while a clock was ahead',
      ...repairStep({ kind: 'renew', only: undefined, all: needsFullRenewal }),
    },
  ];
}

function authorityAdvice(
  problemKind: CertificateProblemKind,
  problems: readonly NodeCertificateProblem[],
  cluster: Cluster,
): Advice[] {
  if (problemKind === 'not-yet-valid') return clockAdvice([...new Set(problems.map(({ node }) => node))], cluster);
  if (problemKind === 'expired') return [repairStep({ kind: 'renew', only: undefined })];
  if (problemKind === 'soon') return [repairStep({ kind: 'renew', only: undefined, extendCa: true })];
  return problems.map(
    ({ report }) => `copy ${report.file} and its key from a control-plane node that has them, or from a backup`,
  );
}

/** Reports members that trust a different etcd CA, because members without a common CA reject each other. */
export const memberCaMismatchRule: Rule = (cluster) => {
  const authorities = reachableNodes(cluster).flatMap(({ name, details: { certificates } }) => {
    const facts = certificates.find(({ role }) => role === 'etcd-ca')?.facts;
    return facts === undefined ? [] : [{ name, fingerprints: fingerprintsOf(facts), subject: facts.subject }];
  });
  const commonFingerprint = findMostCommon(authorities.flatMap(({ fingerprints }) => fingerprints));
  const outliers = authorities.filter(
    ({ fingerprints }) => commonFingerprint !== undefined && !fingerprints.includes(commonFingerprint),
  );
  if (outliers.length === 0) return [];
  return {
    severity: 'critical',
    rule: 'authorities-differ',
    what: `${outliers.map(({ name }) => name).join(', ')} trusts a different etcd CA than the other nodes`,
    where: outliers.map(({ name }) => name),
    evidence: authorities.map(
      ({ name, fingerprints }) =>
        `${name}: sha256 ${fingerprints.map((fingerprint) => fingerprint.slice(0, 16)).join(', ')}`,
    ),
    commands: [
      `on that node, move etcd's ca.key away, and replace ca.crt with the one from ${authorities.find((authority) => !outliers.includes(authority))?.name ?? ''}`,
      { when: 'once it is copied', ...repairStep({ kind: 'renew', only: outliers[0]?.name ?? '' }) },
    ],
  };
};

/** The API server has its own CA file for etcd, which must contain etcd's CA. */
export const apiServerEtcdCaRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap(({ name, details: { certificates } }): Findings => {
    const [apiServerFingerprints, etcdFingerprints] = ['apiserver-etcd-ca', 'etcd-ca'].map((role) => {
      const facts = certificates.find((certificate) => certificate.role === role)?.facts;
      return facts && fingerprintsOf(facts);
    });
    if (
      apiServerFingerprints === undefined ||
      etcdFingerprints === undefined ||
      apiServerFingerprints.some((fingerprint) => etcdFingerprints.includes(fingerprint))
    ) {
      return [];
    }
    return {
      severity: 'critical',
      rule: 'api-server-distrusts',
      what: `the API server on ${name} does not trust etcd's CA`,
      where: [name],
      evidence: [`--etcd-cafile is ${certificates.find(({ role }) => role === 'apiserver-etcd-ca')?.file ?? ''}`],
      commands: [
        { intent: 'edit-generated-file', on: name, note: "set --etcd-cafile of kube-apiserver to etcd's ca.crt" },
      ],
    };
  });

/**
 * The fingerprints used to compare CAs. Includes the CA's identity, because a CA that was extended on only some nodes
 * is still the same CA.
 */
function fingerprintsOf({ fingerprints, identity }: NonNullable<CertificateReport['facts']>): string[] {
  return [...fingerprints, ...(identity === undefined ? [] : [identity])];
}

function findMostCommon(fingerprints: readonly string[]): string | undefined {
  const groups = [...Map.groupBy(fingerprints, (fingerprint) => fingerprint)].sort((a, b) => b[1].length - a[1].length);
  return groups[0]?.[0];
}
