/** Works out from etcd's last log lines why it stopped, and what to do. Pure. */
import { counted } from '../../../core/counted.ts';
import { whatAndWhy } from '../../../core/failure.ts';
import { removeLeftover } from '../../../core/protocol/defrag-leftovers.ts';
import type { NodeDetails } from '../../../core/protocol/inspection.ts';
import { howToLetIn } from '../../../core/protocol/wants-user.ts';
import { shell } from '../../../core/shell.ts';
import { otherVersion } from './other-version.ts';

/**
 * `certificates`, `disk-full`, `operation`, `no-manifest`, `unread`, `port`, `locked`, `memory`, `version`,
 * `configuration`: the data is fine, and the member returns once the cause is fixed.
 * `data-damaged`, `data-missing`, `not-a-member`, `fenced`: the member's data is no longer usable.
 * `wants-user`: etcd runs but rejects the agent. `silent`: it runs but doesn't respond. `stopped`: the cause is
 * unknown.
 */
export type Ailment =
  | 'certificates'
  | 'disk-full'
  | 'operation'
  | 'fenced'
  | 'no-manifest'
  | 'unread'
  | 'port'
  | 'locked'
  | 'memory'
  | 'version'
  | 'configuration'
  | 'data-damaged'
  | 'data-missing'
  | 'not-a-member'
  | 'wants-user'
  | 'silent'
  | 'stopped';

export interface Stopped {
  readonly ailment: Ailment;
  /** A clause to follow the node's name: `etcd exits: "walpb: crc mismatch" (6 restarts)`. */
  readonly text: string;
}

/** Error messages of etcd 3.4 to 3.7 and Go. The first match wins. */
const words: readonly (readonly [RegExp, Ailment])[] = [
  [/no space left on device|disk quota exceeded|read-only file system/i, 'disk-full'],
  [
    /certificate has expired|not yet valid|x509:|tls: (?:bad|failed)|failed to find any PEM data|private key does not match|open \S+\.(?:crt|key|pem): no such file/i,
    'certificates',
  ],
  [/address already in use|already locked|flocked by another process|resource temporarily unavailable/i, 'port'],
  [/out of memory|cannot allocate memory/i, 'memory'],
  [
    /flag provided but not defined|(?:error verifying|failed to verify) flags|invalid value .* for (?:flag|ETCD_)|conflicting environment variable/i,
    'configuration',
  ],
  [
    /permanently removed|not part of the cluster|member .* has already been bootstrapped|member count is unequal|error validating peerURLs|couldn't find local name|cluster ID mismatch|mismatch(?:ed)? (?:member|cluster)|cannot fetch cluster info from peer urls/i,
    'not-a-member',
  ],
  [
    /crc mismatch|walpb|wal: |(?:open|read) wal error|cannot (?:be repaired|open database)|file not found \(wal\)|snap(?:shot)? (?:file )?(?:doesn't exist|not found)|invalid (?:database|freelist|checksum)|checksum (?:mismatch|error)|failed to (?:open|recover|read|find) (?:database|WAL|v3 backend|snapshot)|database (?:snapshot )?file|(?:freepages|page \d+)\b.*(?:invalid|already freed|type|references|unreachable|reachable)|unexpected page|corrupt|data inconsistency|unexpected fault address|index out of range|assertion failed|slice bounds out of range|failed to unmarshal|unexpected smaller revision|failed to find revision pair/i,
    'data-damaged',
  ],
];

/** Returns undefined if the member responds. */
export function whyStopped(details: NodeDetails): Stopped | undefined {
  const { noEtcd, process, silent, disk, openOperation, fencedBy, keptStopped, member, certificates, lockedBy } =
    details;
  if (member !== undefined) return undefined;
  const runs = process?.state === 'running';
  const { restarts = 0, lastError, exitCode: code } = process ?? {};
  const often = restarts > 0 ? ` (${counted(restarts, 'restart')})` : '';
  const said = runs || lastError === undefined ? undefined : `etcd exits: "${lastError}"${often}`;
  if (fencedBy !== undefined) return { ailment: 'fenced', text: `it is fenced by ${fencedBy}` };
  if (openOperation !== undefined && openOperation.stopsEtcd !== false && !runs)
    return { ailment: 'operation', text: `operation ${openOperation.id} keeps etcd stopped` };
  if (keptStopped !== undefined) return { ailment: 'data-missing', text: whatAndWhy(keptStopped) };
  if (noEtcd !== undefined) {
    const ailment = noEtcd.reason === 'etcd-not-found' ? 'no-manifest' : 'unread';
    return { ailment, text: whatAndWhy(noEtcd) };
  }
  // A kubelet with an expired certificate exits, so it starts no static pod.
  const needsKubelet = !runs && details.etcd?.host === 'static-pod';
  const expired = [
    ...certificates.filter(({ role }) => role.startsWith('etcd-')),
    ...(details.controlPlane ?? []).filter(({ role }) => needsKubelet && role === 'kubelet-client'),
  ].find(({ facts }) => facts !== undefined && facts.notAfter < details.answeredAt);
  if (!runs && disk?.hasMember === false)
    return { ailment: 'data-missing', text: `${said ?? 'etcd is not running'}; no data in ${disk.dataDir}` };
  const matched = said === undefined ? undefined : classifyError(said);
  if (expired !== undefined && (matched === undefined || matched === 'certificates'))
    return {
      ailment: 'certificates',
      text: `${expired.file} expired${runs ? '' : `; ${said ?? 'etcd is not running'}`}`,
    };
  if (disk !== undefined && !runs && disk.freeBytes < fullBytes && matched === undefined)
    return { ailment: 'disk-full', text: `${said ?? 'etcd is not running'}; the disk of ${disk.dataDir} is full` };
  if (silent?.reason.startsWith('certificate-') === true) return { ailment: 'certificates', text: whatAndWhy(silent) };
  if (silent?.reason === 'etcd-wants-user') return { ailment: 'wants-user', text: silent.what };
  if (lockedBy !== undefined)
    return {
      ailment: 'locked',
      text: `etcd is waiting for its database: process ${lockedBy.pid} (${lockedBy.command}) has locked ${lockedBy.file}`,
    };
  if (runs)
    return { ailment: 'silent', text: `etcd is running but does not answer${inBrackets(silent?.why ?? silent?.what)}` };
  if (said !== undefined) return { ailment: matched ?? 'stopped', text: said };
  if (process?.state === 'exited')
    return { ailment: 'stopped', text: `etcd exited${code === undefined ? '' : ` with ${code}`}${often}` };
  if (process?.state === 'unknown')
    return { ailment: 'stopped', text: `etcd does not answer${inBrackets(silent?.why)}` };
  return { ailment: 'stopped', text: 'etcd is not running' };
}

function classifyError(said: string): Ailment | undefined {
  return otherVersion(said) === undefined ? words.find(([pattern]) => pattern.test(said))?.[1] : 'version';
}

const fullBytes = 16 * 1024 * 1024;

function inBrackets(why: string | undefined): string {
  return why === undefined ? '' : ` (${why})`;
}

/** Whether the member returns with its data once the cause is fixed. */
export function returnsWithData(ailment: Ailment): boolean {
  return !['data-damaged', 'data-missing', 'not-a-member', 'fenced'].includes(ailment);
}

/** The fix for this node, assuming that the cluster has quorum. */
export function repairsFor(
  node: string,
  { ailment, text }: Stopped,
  { disk, openOperation, etcd, noEtcd, lockedBy, keptStopped }: NodeDetails,
): string[] {
  const rejoin = shell`kubectl etcd member rejoin ${node}`;
  switch (ailment) {
    case 'certificates':
      return [shell`kubectl etcd certs renew ${node}`];
    case 'disk-full':
      return [
        ...(disk?.leftovers ?? []).map((each) => removeLeftover(each, node)),
        `on ${node}: free up space on the file system of ${disk?.dataDir ?? "etcd's data"}; ${shell`df -h ${disk?.dataDir ?? '/var/lib/etcd'}`}`,
      ];
    case 'operation':
      return openOperation === undefined ? [] : operationCommands(openOperation);
    case 'no-manifest':
      // etcd may be run in some way that the agent doesn't know.
      return [
        shell`kubectl etcd logs ${node}`,
        `on ${node}: put etcd's manifest back if it was moved; if it is lost, see docs/members.md for giving the node a new member`,
      ];
    case 'unread':
      return noEtcd?.next === undefined || /\bmv /.test(noEtcd.next)
        ? [`on ${node}: ps -ef | grep [e]tcd shows whether etcd is running, and how`]
        : [noEtcd.next];
    case 'locked':
      return [`on ${node}: ps -fp ${lockedBy?.pid ?? ''} shows what it is; etcd continues when it exits`];
    case 'port':
      return [
        `on ${node}: ss -ltnp 'sport = :2379 or sport = :2380'; ps -ef | grep [e]tcd shows what uses etcd's ports or its data`,
      ];
    case 'memory':
      return [`on ${node}: free -m; journalctl -k | grep -i oom shows what uses the memory`];
    case 'version':
      return [`on ${node}: ${otherVersion(text) ?? ''}; its data is intact`];
    case 'configuration':
      return [
        `on ${node}: correct that setting in ${etcd?.configFile ?? etcd?.environmentFile ?? etcd?.source ?? "etcd's configuration"}; the data is intact`,
      ];
    case 'data-missing':
      return [keptStopped?.next ?? rejoin];
    case 'data-damaged':
    case 'not-a-member':
    case 'fenced':
      return [rejoin];
    case 'wants-user':
      return [howToLetIn];
    case 'silent':
      return [
        shell`kubectl etcd logs ${node}`,
        `on ${node}: top; iostat -x 1: is the CPU overloaded, or the disk stuck?`,
      ];
    case 'stopped':
      return [
        shell`kubectl etcd logs ${node}`,
        ...(etcd?.host === 'systemd' ? [`on ${node}: systemctl status etcd; systemctl start etcd`] : []),
        ...(etcd?.host === 'static-pod' ? [`on ${node}: journalctl -u kubelet -n 50`] : []),
      ];
  }
}

export function operationCommands({ id, undoing }: NonNullable<NodeDetails['openOperation']>): string[] {
  const rollback = `kubectl etcd operation rollback ${id}`;
  return [
    `kubectl etcd operation show ${id}`,
    ...(undoing ? [rollback] : [`kubectl etcd operation resume ${id}`, `or undo it: ${rollback}`]),
  ];
}
