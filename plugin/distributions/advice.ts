/**
 * Adapts the doctor's advice, which assumes that users own etcd's files, to clusters where an installer manages them.
 * Pure.
 */
import type { Installer } from '../../core/protocol/messages.ts';
import { shell } from '../../core/shell.ts';
import { guides } from './guides.ts';

/** Rules about flags in files that the installer regenerates at every start. Users can't act on these findings. */
const rulesAboutFiles = new Set([
  'initial-cluster-alone',
  'initial-cluster-stale',
  'force-new-cluster-left',
  'peer-urls-differ',
]);
/** Our commands that detect an installer and print the installer's procedure instead. */
const handsOver = /kubectl etcd (?=recover|restore|certs renew|member (?:add|rejoin|remove|replace))/;
const flags = /--(?:quota|initial|etcd|force)-/;
const files = /manifest|kubeadm/i;

export function adviceFor<Finding extends { readonly rule: string; readonly commands: readonly string[] }>(
  installer: Installer | undefined,
  finding: Finding,
): Finding[] {
  if (installer === undefined) return [finding];
  if (rulesAboutFiles.has(finding.rule)) return [];
  const { name, refresh, settings, unit } = guides[installer];
  const commands = finding.commands.map((command) => {
    if (flags.test(command)) return `${name} takes etcd's flags from ${settings}; then: ${refresh}`;
    if (files.test(command)) return `${name} writes these files itself: ${refresh}`;
    const own = command.replace('journalctl -u kubelet', shell`journalctl -u ${unit}`);
    return own.replace(handsOver, `${name}'s own commands: $&`);
  });
  return [{ ...finding, commands: [...new Set(commands)] }];
}
