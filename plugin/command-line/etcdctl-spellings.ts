/** What people type from habit: etcdctl's spellings that clash with kubectl's, and hints for those that we don't have. */
import type { Message } from '../../core/base/errors/advice.ts';
import { advise } from '../../core/base/errors/failure.ts';
import { switchValuePattern } from '../connect/endpoints/selection.ts';

const writeOutPattern = /^(?:simple|json|table|fields|protobuf)$/;

/**
 * Renames two flags of etcdctl whose names mean something else here:
 * - `-w` is `--watch` for `status`. Followed by a format, it becomes `--write-out`.
 * - `--cluster` takes the name of a kubeconfig cluster. Without a name, or beside etcdctl's connection flags, it
 *   becomes `--all-members`.
 */
export function renameEtcdctlFlags(args: readonly string[]): string[] {
  const end = args.includes('--') ? args.indexOf('--') : args.length;
  const knowsAllMembers = args.includes('endpoint') || args.includes('defrag');
  const hasEndpoints = args.some((word) => /^--(?:endpoints|cacert|cert|key)(?:=|$)/.test(word));
  const renamed = args.slice(0, end).map((word, index) => {
    const next = args[index + 1] ?? '-';
    if (word === '-w' && writeOutPattern.test(next)) return '--write-out';
    const [, attachedFormat = ''] = /^-w=?(.+)$/.exec(word) ?? [];
    if (writeOutPattern.test(attachedFormat)) return `--write-out=${attachedFormat}`;
    if (!knowsAllMembers) return word;
    const [, value = ''] = /^--cluster=(.*)$/.exec(word) ?? [];
    // Without --endpoints, `1` or `t` may be the name of a kubeconfig cluster.
    if (switchValuePattern.test(value) && (value.length > 1 || hasEndpoints)) return `--all-members=${value}`;
    if (word !== '--cluster') return word;
    return hasEndpoints || /^(?:-|(?:endpoint|status|health|defrag)$)/.test(next) ? '--all-members' : word;
  });
  return [...renamed, ...args.slice(end)];
}

/** Commands of etcdctl and Velero, and what to run instead. These are hints, because the arguments differ. */
const commandHints: Readonly<Record<string, Message>> = {
  backup: advise`for one backup now: $ kubectl etcd snapshot save; for regular ones: $ kubectl etcd schedule set --help`,
  save: advise`$ kubectl etcd snapshot save`,
  'snapshot create': advise`$ kubectl etcd snapshot save`,
  'endpoint hashkv': advise`$ kubectl etcd check --no-writes`,
  health: advise`$ kubectl etcd status`,
  'cluster-health': advise`$ kubectl etcd endpoint health --cluster`,
  'move-leader': advise`$ kubectl etcd member move-leader NODE`,
  set: advise`$ kubectl etcd put KEY VALUE`,
  'schedule create': advise`$ kubectl etcd schedule set NAME --every 2h`,
  'schedule add': advise`$ kubectl etcd schedule set NAME --every 2h`,
  ...Object.fromEntries(
    ['auth', 'user', 'role', 'lease', 'txn', 'lock', 'elect', 'make-mirror'].map((name) => [
      name,
      `use etcdctl: there is no counterpart to its "${name}"`,
    ]),
  ),
};

const writeOutHint =
  'only endpoint, member list and snapshot status take -w (simple, json or table); for our own formats, use -o';

/** Flags of etcd, etcdctl and its version 2. */
const flagHints: Readonly<Record<string, Message>> = {
  '-w': writeOutHint,
  '--write-out': writeOutHint,
  '--force-new-cluster': advise`to rebuild the cluster from its surviving member: $ kubectl etcd recover`,
  '--peer-urls': advise`$ kubectl etcd member add NODE --peer-url URL`,
  '--data-dir': advise`to write a data directory on this machine: $ kubectl etcd snapshot restore SNAPSHOT --data-dir DIR`,
  '--ca-file': 'use --cacert',
  '--cert-file': 'use --cert',
  '--key-file': 'use --key',
  '--peers': 'use --endpoints',
  '--endpoint': 'use --endpoints',
  '-C': 'use --endpoints',
  '--username': 'use --user',
  '--no-sync': 'leave it out: only the given endpoints are contacted',
};

/** @param args the arguments after `kubectl etcd`. */
export function hintForCommand(args: readonly string[]): Message | undefined {
  const match = [args.slice(0, 2).join(' '), args[0] ?? ''].find((name) => Object.hasOwn(commandHints, name));
  return match === undefined ? undefined : commandHints[match];
}

export function hintForFlag(name: string): Message | undefined {
  return Object.hasOwn(flagHints, name) ? flagHints[name] : undefined;
}
