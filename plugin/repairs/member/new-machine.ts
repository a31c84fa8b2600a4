/** Checks the machine that `member add --ssh` or `member replace --ssh` is about to set up. Changes nothing. */
import { inLines } from '../../../core/base/errors/advice.ts';
import { nodeByAddress } from '../../../core/cluster/view/node-of-member.ts';
import { wrongUsage, advise, type Failure, refusalFailure, nothingTouched } from '../../../core/base/errors/failure.ts';
import type { MemberIdentity } from '../../../core/cluster/operation/identity.ts';
import type { MemberTemplate, MemberTemplateRequest } from '../../../core/cluster/operation/member-host.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import type { BundleSearch } from '../../backups/search-bundles.ts';
import { accessDirectory } from '../../connect/agent/access-directory.ts';
import { parseAddressListing, printAddressesScript } from '../../cluster/machine-networks.ts';
import type { SshLogin } from '../../connect/ssh/logins.ts';
import { findSavedCertificates, type SavedCertificates } from './saved-certificates.ts';

export interface NewMachine {
  /** Its host name, and the names that its kubelet and its agent have. */
  readonly names: readonly string[];
  readonly runsEtcd: boolean;
  /** Whether it has an enrolled agent, or is a Kubernetes node. */
  readonly isInUse: boolean;
  /** The address from which it reaches the other members comes first. */
  readonly addresses: readonly string[];
}

const inspectScript = String.raw`export PATH=$PATH:/usr/sbin:/sbin
echo "name $(hostname)"
for pid in $(pidof kubelet) $(systemctl show --property=MainPID --value kubectl-etcd-agent); do
  cat /proc/$pid/cmdline /proc/$pid/environ | tr '\0' '\n' | sed -n 's/^\(--hostname-override\|NODE_NAME\)=/name /p'
done
! pidof etcd > /dev/null || echo etcd
[ ! -e /etc/kubernetes/kubelet.conf ] && [ ! -e /var/lib/kubectl-etcd/access/ca.crt ] || echo used
peer=$(getent ahosts "$1" | sed -n '1s/ .*//p')
ip -o route get "$peer" || ip -o route get "$1"
${printAddressesScript}`;

/** @param peerUrl the peer URL of another member. */
export async function inspectNewMachine({ root, host }: SshLogin, peerUrl: string | undefined): Promise<NewMachine> {
  const { stdout } = await root.run([
    '/bin/sh',
    '-c',
    inspectScript,
    'sh',
    peerUrl === undefined ? '' : hostOf(peerUrl),
  ]);
  const valuesOf = (pattern: RegExp) => [...stdout.matchAll(pattern)].map(([, value = '']) => value);
  const ownAddresses = parseAddressListing(stdout).map(({ address }) => address);
  const preferredAddresses = [...valuesOf(/\bsrc (\S+)/g), host].filter((address) => ownAddresses.includes(address));
  return {
    names: valuesOf(/^name (.+)$/gm),
    runsEtcd: /^etcd$/m.test(stdout),
    isInUse: /^used$/m.test(stdout),
    addresses: ownAddresses.length === 0 ? [host] : [...new Set([...preferredAddresses, ...ownAddresses])],
  };
}

type Member = Pick<MemberIdentity, 'name'> & { readonly peerUrls: readonly string[] };

export interface Placement {
  readonly ssh: string;
  /** The node that the machine becomes. */
  readonly target: string;
  /** Set if etcd's pod will be named after a kubelet that we don't configure. */
  readonly needsOwnName: boolean;
  /** The member that this node has, or had until an operation dropped it. */
  readonly oldMember: Member | undefined;
  readonly otherMembers: readonly Member[];
}

/**
 * Chooses the new member's name and address, and keeps the old member's where possible. Pure.
 * @throws {Failure} `machine-not-ready` if the user may have named the wrong machine.
 */
export function placeMember(machine: NewMachine, placement: Placement): Omit<MemberTemplateRequest, 'others'> {
  const { ssh, target, needsOwnName, oldMember, otherMembers } = placement;
  const { names, addresses } = machine;
  const [hostName] = names;
  if (hostName === undefined) {
    throw wrongUsage(`cannot get the host name of ${ssh}`, advise`check that you can log in: $ ssh ${ssh}`);
  }
  const addressOf = (member: Member) =>
    addresses.find((address) => nodeByAddress(member, [{ name: '', addresses: [address] }]) !== undefined);
  const oldAddress = oldMember && addressOf(oldMember);
  // A reinstall loses a Node name that differs from the host name. The old address then identifies the machine.
  const isUnclaimed = !needsOwnName && !machine.isInUse && otherMembers.every((member) => !addressOf(member));
  const mayTakeName = isUnclaimed && (oldMember === undefined || oldAddress !== undefined);
  if (!names.includes(target) && !mayTakeName) throw wrongHostNameRefusal(hostName, placement);
  if (machine.runsEtcd) throw etcdAlreadyRunsRefusal(placement);
  const isNameFree = (name: string) => name !== '' && otherMembers.every((member) => member.name !== name);
  return {
    member: oldMember !== undefined && isNameFree(oldMember.name) ? oldMember.name : target,
    node: target,
    address: oldAddress ?? addresses[0],
  };
}

/** Applies even to another cluster's etcd: the user may have named the wrong machine. */
function etcdAlreadyRunsRefusal({ ssh, target }: Placement): Failure {
  return refusalFailure({
    reason: 'machine-not-ready',
    what: `etcd already runs on ${ssh}`,
    next: advise`${nothingTouched}; to replace this member's data with a copy from the other members: $ kubectl etcd member rejoin ${target}`,
  });
}

function wrongHostNameRefusal(hostName: string, { ssh, target }: Placement): Failure {
  return refusalFailure({
    reason: 'machine-not-ready',
    what: `the host name of ${ssh} is ${hostName}, not ${target}`,
    next: advise`${nothingTouched}; to rename the machine, run there: $ hostnamectl set-hostname ${target}; to keep its name, use --with ${hostName}`,
  });
}

interface CertificateSource extends Pick<Placement, 'ssh' | 'target'> {
  /** The best node to copy from. If it lacks the key of etcd's CA, all members' nodes do. */
  readonly templateNode: string;
  readonly template: MemberTemplate;
}

/**
 * Checks that the machine will get certificates that are valid for it, unless it has its own.
 * @param openBundles called only if no member's machine can supply them.
 * @returns the certificates, if they have to come from the backups.
 * @throws {Failure} `authority-unusable`.
 */
export async function secureCertificates(
  { root }: Pick<SshLogin, 'root'>,
  { ssh, target, templateNode, template: { certificates, unavailablePairs = [] } }: CertificateSource,
  openBundles: () => Promise<BundleSearch>,
): Promise<SavedCertificates | undefined> {
  const authorities = certificates.filter(({ role }) => role === 'etcd-ca' || role === 'etcd-peer-ca');
  const keylessAuthorities = authorities.filter(({ facts }) => facts?.key !== 'matches');
  // With the keys, the plan issues whatever is missing.
  if (keylessAuthorities.length === 0 || unavailablePairs.length === 0) return undefined;
  const keyFiles = keylessAuthorities.map(({ file, keyFile }) => keyFile ?? `the key of ${file}`);
  const pairFiles = [...new Set(unavailablePairs.flatMap(({ certFile, keyFile }) => [certFile, keyFile]))];
  for (const files of [pairFiles, keyFiles]) {
    const { code } = await root.run(['/bin/sh', '-c', 'for file; do [ -f "$file" ] || exit 1; done', 'sh', ...files]);
    if (code === 0) return undefined;
  }
  const search = await openBundles();
  const identities = authorities.flatMap(({ facts }) => facts?.identity ?? []);
  const saved = await findSavedCertificates({ node: target, pairs: unavailablePairs, authorities: identities }, search);
  if (saved !== undefined) return saved;
  const wrongKeys = keylessAuthorities
    .filter(({ hasKey }) => hasKey === true)
    .map(({ file, keyFile }) => `${keyFile} on ${templateNode} is not the key of ${file}`);
  const hosts = [...new Set(unavailablePairs.flatMap((pair) => pair.hosts))].join(', ');
  throw refusalFailure({
    reason: 'authority-unusable',
    what: `cannot issue certificates for ${target}: no member's machine has the key of etcd's CA`,
    why: [
      ...wrongKeys,
      `the certificates on ${templateNode} are not valid for ${hosts}`,
      ...(search.failures.length > 0
        ? search.failures
        : [`no store that the agents know has a backup with that key, or with valid certificates of ${target}`]),
    ].join('\n'),
    next: inLines([
      search.failures.length === 0
        ? undefined
        : advise`the backups may have the key, so try again once they can be read. Put their age key into ${accessDirectory()} as a file that ends in .agekey, or enter it when this command asks at a terminal: $ kubectl etcd member replace ${target} --ssh ${ssh}`,
      advise`${nothingTouched}; if you have a copy of the key, put it on ${templateNode} as ${keyFiles.join(' and ')}, and run this command again`,
      advise`or issue certificates for ${hosts} from that CA elsewhere, and put them on ${target} as ${pairFiles.join(', ')}; then: $ kubectl etcd member replace ${target} --ssh ${ssh}`,
      'if the key is lost for good, first give the other members and the API servers a new CA with your installer',
    ]),
  });
}
