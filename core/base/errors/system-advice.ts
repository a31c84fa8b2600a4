/** What each cause in system-errors.ts means, and what a person can do about it. Pure. */
import type { AdviceStep } from './advice.ts';
import { quotedCommand } from '../text/shell.ts';
import { advise, Failure, messageOf } from './failure.ts';
import { diskCauseOf, isOutOfSpace, type ConnectionCause, type DiskCause } from './system-errors.ts';

/** Explanations that complete the message "cannot write to PATH:". */
export const diskCauseTexts: Readonly<Record<DiskCause, string>> = {
  failing: 'its disk reports errors',
  'read-only': 'its file system is mounted read-only',
  full: 'its file system is full',
  'no-inodes': 'its file system is out of inodes',
  quota: 'a disk quota is used up',
  denied: 'permission is denied',
  'not-permitted': 'it is marked immutable',
};

/** @param node undefined if the path is on the user's machine. */
export function diskAdvice(cause: DiskCause, path: string, node?: string): AdviceStep[] {
  const mountPointArgument = quotedCommand`"$(findmnt -fno TARGET -T ${path})"`;
  const kernelLogStep = { note: 'look for disk errors', run: 'dmesg -T --level=err,crit,alert | tail -n 30' };
  const repairAdvice = `copy what is readable of ${path} elsewhere, then run fsck, or replace the disk and put the copy on it`;
  const stepsByCause: Readonly<Record<DiskCause, readonly AdviceStep[]>> = {
    failing: [kernelLogStep, { note: repairAdvice }],
    'read-only': [
      kernelLogStep,
      { when: 'if there are any', note: repairAdvice },
      { when: 'otherwise', note: 'make it writable again', run: `mount -o remount,rw ${mountPointArgument}` },
    ],
    full: [{ note: `free up space on the file system of ${path}`, run: quotedCommand`df -h ${path}` }],
    'no-inodes': [
      {
        note: 'find the folders with the most files, and delete files that you do not need',
        run: `du --inodes -x ${mountPointArgument} | sort -n | tail`,
      },
    ],
    quota: [{ note: `raise the quota that applies to ${path}`, run: `repquota -ugP ${mountPointArgument}` }],
    denied: [{ note: 'check its owner, mode and label', run: quotedCommand`ls -ldZ ${path}` }],
    'not-permitted': [{ run: quotedCommand`chattr -i ${path}` }],
  };
  return stepsByCause[cause].map((step) => (node === undefined ? step : { ...step, on: node }));
}

/**
 * Explains an uncaught error if it is due to a full disk. Any write can fail that way, even after a check for space.
 * @param node undefined on the user's machine.
 */
export function outOfSpaceFailure(cause: unknown, node?: string): Failure | undefined {
  if (!isOutOfSpace(diskCauseOf(cause))) return undefined;
  const [place, remedy] =
    node === undefined
      ? ['this machine', 'free some space, or set TMPDIR to a folder on another disk']
      : [node, 'free some space'];
  const next = advise`find the full disk on ${place}: $ df -h; ${remedy}`;
  return new Failure({
    reason: 'disk-full',
    what: `a disk on ${place} is full`,
    node,
    why: messageOf(cause),
    next,
    cause,
  });
}

/** Undefined for the causes whose fix depends on the kind of server. @param server such as `the agent`. */
export function connectionAdvice(cause: ConnectionCause | undefined, server: string): string | undefined {
  const adviceByCause: Partial<Record<ConnectionCause, string>> = {
    refused: `check that ${server} is running, and that no firewall rejects its port`,
    timeout: 'check that the machine is up, and that no firewall blocks the port',
    'no-route': 'check that the machine is up and still has this address, and that your network or VPN reaches it',
    dns: 'check the host name, and your DNS or VPN',
    'tls-not-spoken': `check that this is the port of ${server}`,
  };
  return cause && adviceByCause[cause];
}

/**
 * Empties a kubeadm node without losing anything. A plain reset deletes etcd's data and the CAs' keys, and we can't know
 * that other copies will still exist when the user types it. The skipped phase is the one that deletes the data.
 */
export function emptyMachineStep(node: string, dataDir = '/var/lib/etcd'): AdviceStep {
  const note = "save etcd's data and the keys in /var/lib/before-reset.*, and empty the machine";
  const commands = [
    'old=$(mktemp -d /var/lib/before-reset.XXXX)',
    'mkdir -p /etc/kubernetes',
    // Follow symlinks, as the reset does.
    'cp -aL /etc/kubernetes $old',
    'kubeadm reset --skip-phases=remove-etcd-member',
    quotedCommand`{ test ! -e ${`${dataDir}/member`} || mv ${`${dataDir}/member`} $old; }`,
  ];
  return { on: node, note, run: commands.join(' && ') };
}
