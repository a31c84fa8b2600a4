/** What to tell the user while nodes are still to rejoin after a recovery or a restore. Pure. */

/**
 * Warns against running the installer. Kubespray's playbook, for one, adds every missing machine in its inventory as a
 * voter, whether or not its etcd can start.
 */
export function installerWarning(nodes: readonly string[]): string {
  const [verb, pronoun] = nodes.length === 1 ? ['has', 'it'] : ['have', 'them'];
  return `don't run the installer that set up the cluster until ${nodes.join(', ')} ${verb} rejoined or left its inventory, because adding ${pronoun} again can cost the quorum`;
}
