/** Adapts the systemd units of the old control plane to a new machine. Pure. */
import type { BundledSystemdUnit } from '../../../core/bundle/contents.ts';
import { rewriteEtcdServersFlag, rewriteNodeNameAndAddresses } from './moved-text.ts';
import type { MachineAddress, RebuildTarget } from './target.ts';

/** Adapts one of a unit's files: the unit itself, a drop-in, an environment file or a configuration file. */
export function rewriteSystemdUnitFile(
  text: string,
  { component, flags }: BundledSystemdUnit,
  machine: MachineAddress,
  target: RebuildTarget,
): string {
  const { name } = machine;
  const moved = rewriteNodeNameAndAddresses(text, machine, target);
  /** Replaces a flag's value wherever it follows `key`, so it works for flags, variables and YAML alike. */
  const set = (within: string, key: string, before: string | undefined, after: string) => {
    if (before === undefined || before === '') return within;
    const value = rewriteNodeNameAndAddresses(before, machine, target).replace(/[^\w]/g, '\\$&');
    const setting = new RegExp(`((?:${key})["']?[=: \\t]+["']?)${value}(?=["'\\s\\\\]|$)`, 'gi');
    return within.replace(setting, (_, start: string) => `${start}${after}`);
  };
  if (component === 'kube-apiserver')
    return set(
      moved,
      'etcd.servers',
      flags['etcd-servers'],
      rewriteEtcdServersFlag(flags['etcd-servers'] ?? '', target.machines),
    );
  if (component !== 'etcd') return set(moved, 'name|override', target.old.name, name);
  // The restore can't edit flags on a unit's command line, so they must be valid as they are, without the old members.
  const peerUrls = rewriteNodeNameAndAddresses(flags['initial-advertise-peer-urls'] ?? '', machine, target).split(',');
  const alone = set(moved, 'cluster', flags['initial-cluster'], peerUrls.map((url) => `${name}=${url}`).join());
  const founding = set(set(alone, 'cluster.state', 'existing', 'new'), 'name', flags['name'], name);
  return founding.replaceAll(`//${target.old.name}:`, `//${name}:`);
}
