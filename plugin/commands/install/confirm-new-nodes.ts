import { advise, Failure } from '../../../core/base/errors/failure.ts';
import type { CommandContext } from '../../connect/context.ts';
import { describeNewNodes, type NewNodes } from '../../deliver/enroll/enroll.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';

/**
 * Asks the user before new nodes get the CA's key. Otherwise, anyone who can label nodes could obtain the key by adding
 * a machine. Naming a machine in --ssh counts as consent, unless that machine takes an enrolled node's name.
 * @returns the confirmation callback for the enrollment, which throws if the user declines.
 */
export function confirmNewNodes(
  flags: ConfirmationFlags & { readonly ssh?: readonly string[] | undefined },
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
  clusterName: string,
): (nodes: NewNodes) => Promise<void> {
  return async (nodes) => {
    const isNamed = (flags.ssh ?? []).length > 0;
    if (isNamed && nodes.reused.length === 0) return;
    if (flags.yes !== true) terminal.note(describeNewNodes(nodes, clusterName));
    try {
      await confirmDestructiveAction(flags, { terminal, cluster: clusterName, signal });
    } catch (error) {
      if (!(error instanceof Failure) || error.reason !== 'not-confirmed') throw error;
      const sshArguments = isNamed ? ['--ssh', (flags.ssh ?? []).join()] : [];
      throw new Failure({
        reason: 'not-confirmed',
        what: 'this machine is new, and enrolling it needs your confirmation',
        next: advise`if it is a control-plane node of yours: $ kubectl etcd install ${[...sshArguments, '--yes', '--cluster-name', clusterName]}`,
        exit: error.exit,
        cause: error,
      });
    }
  };
}
