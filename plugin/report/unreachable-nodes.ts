import type { UnreachableNode } from '../../core/cluster/access/messages.ts';
import type { Terminal } from './terminal.ts';

/** Reports a doubt for each unreached node, with the consequence and the reason. */
export function warnOfUnreachableNodes(
  terminal: Terminal,
  nodes: readonly UnreachableNode[],
  consequence: string,
): void {
  for (const { node, failure } of nodes) {
    const why = [failure.what, failure.why].filter((part) => part !== undefined).join(': ');
    terminal.doubt(`${node} ${consequence}: ${why}`);
  }
}
