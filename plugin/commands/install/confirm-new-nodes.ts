import { advise, Failure } from '../../../core/failure.ts';
import type { CommandContext } from '../../connect/context.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../../report/ask.ts';

/**
 * Asks before new nodes get the CA's key: anyone who can label nodes could add a machine.
 * @returns the callback for `enrol`, which throws if the user declines.
 */
export function confirmNewNodes(
  flags: ConfirmationFlags,
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
  cluster: string,
): (nodes: readonly string[]) => Promise<void> {
  return async (nodes) => {
    const [are, them] = nodes.length === 1 ? ['is', 'it'] : ['are', 'them'];
    const warning = `${nodes.join(', ')} ${are} new to ${cluster}. Enrolling ${them} hands over the key of the agents' CA, and with it every control-plane node.`;
    if (flags.yes !== true) terminal.note(warning);
    try {
      await confirmDestructiveAction(flags, { terminal, cluster, signal });
    } catch (thrown) {
      if (!(thrown instanceof Failure) || thrown.reason !== 'not-confirmed') throw thrown;
      throw new Failure({
        reason: 'not-confirmed',
        what: 'this node is new, and enrolling it needs your confirmation',
        next: advise`if it is a control-plane node of yours: $ kubectl etcd install --yes --cluster-name ${cluster}`,
        exit: thrown.exit,
        cause: thrown,
      });
    }
  };
}
