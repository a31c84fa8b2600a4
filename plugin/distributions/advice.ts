/**
 * Adapts the doctor's advice, which assumes that users own etcd's files, to clusters where an installer manages them.
 * Pure.
 */
import { stepRunsAnyCommand, adviceText, type AdviceStep, joinAdvice } from '../../core/advice.ts';
import type { Installer } from '../../core/protocol/messages.ts';
import { quotedCommand } from '../../core/shell.ts';
import { distributionGuides } from './guides.ts';

/** Our commands that detect an installer and print the installer's procedure instead. */
const handedOver = [
  'recover',
  'restore',
  'certs renew',
  'member add',
  'member rejoin',
  'member remove',
  'member replace',
];
const flags = /--(?:quota|initial|etcd|force)-/;
const files = /manifest|kubeadm/i;

export function adaptAdviceToInstaller(installer: Installer, step: AdviceStep): AdviceStep {
  const { name, refresh, settings, unit } = distributionGuides[installer];
  if (stepRunsAnyCommand(step, ...handedOver))
    return { ...step, note: joinAdvice([step.note, `print ${name}'s own commands`].filter(Boolean), ' ') };
  const text = adviceText(step);
  if (flags.test(text)) return { note: `${name} takes etcd's flags from ${settings}; then`, run: refresh };
  if (files.test(text)) return { note: `${name} writes these files itself`, run: refresh };
  return step.run === undefined
    ? step
    : { ...step, run: step.run.replace('journalctl -u kubelet', quotedCommand`journalctl -u ${unit}`) };
}
