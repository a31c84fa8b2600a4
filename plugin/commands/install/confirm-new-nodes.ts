import { advise, Failure } from '../../../core/errors/failure.ts';
import type { CommandContext } from '../../connect/context.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';

/**
 * Asks the user before new nodes get the CA's key. Otherwise, anyone who can label nodes could obtain the key by adding
 * a machine.
 * @returns the confirmation callback for the enrollment, which throws if the user declines.
 */
export function confirmNewNodes(
  flags: ConfirmationFlags,
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
  clusterName: string,
): (nodes: readonly string[]) => Promise<void> {
  return async (nodes) => {
    const [verb, pronoun] = nodes.length === 1 ? ['is', 'it'] : ['are', 'them'];
    const warning = `${nodes.join(', ')} ${verb} new to ${clusterName}. Enrolling ${pronoun} hands over the key of the agents' CA, and with it every control-plane node.`;
    if (flags.yes !== true) terminal.note(warning);
    try {
      await confirmDestructiveAction(flags, { terminal, cluster: clusterName, signal });
    } catch (error) {
      if (!(error instanceof Failure) || error.reason !== 'not-confirmed') throw error;
      throw new Failure({
        reason: 'not-confirmed',
        what: 'this node is new, and enrolling it needs your confirmation',
        next: advise`if it is a control-plane node of yours: $ kubectl etcd install --yes --cluster-name ${clusterName}`,
        exit: error.exit,
        cause: error,
      });
    }
  };
}
