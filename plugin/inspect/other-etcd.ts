/** Advice about another etcd than the API server's: no command of it may change that one instead. Pure. */
import { shell } from '../../core/shell.ts';

/** They take `--etcd`; a test compares. */
export const knowEtcd = [
  'alarm disarm',
  'alarm list',
  'certs check',
  'check',
  'compact',
  'defrag',
  'doctor',
  'get',
  'logs',
  'ls',
  'snapshot save',
  'status',
  'top',
  'usage',
  'watch',
];
/** About agents, operations and snapshots, whichever etcd they are of. */
const ofAny = /^(access|install|kept|operation|snapshot [a-z]+)$/;

const ownCommand = /kubectl etcd ((?:alarm|certs|snapshot) [a-z]+|[a-z]+)/g;

/** @param etcd as `--etcd` names it; undefined where it is the API server's, and all advice holds. */
export function forEtcd(command: string, etcd: string | undefined): string {
  if (etcd === undefined) return command;
  const names = [...command.matchAll(ownCommand)].map(([, name = '']) => name);
  if (names.some((name) => !knowEtcd.includes(name) && !ofAny.test(name)))
    return "use etcdctl: kubectl etcd repairs only the API server's etcd";
  return command.replace(ownCommand, (text, name: string) =>
    knowEtcd.includes(name) ? `${text} ${shell`--etcd ${etcd}`}` : text,
  );
}
