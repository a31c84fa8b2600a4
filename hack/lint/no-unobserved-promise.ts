/**
 * A promise that rejects while nobody awaits it is an unhandled rejection, even if it is awaited a moment later. `no-floating-promises` accepts both
 * ways in which that happens:
 *
 *     const a = first(); await second(); await a;
 *     await Promise.all([first(), second(await third())]);
 */
import type { Rule } from 'eslint';
import type ts from 'typescript';

type Node = Rule.Node;
type Range = readonly [start: number, end: number];

const rangeOf = (node: { readonly range?: Range | undefined }): Range => node.range ?? [0, 0];

function functionAround(node: Node): Node | null {
  let around: Node | null = node.parent;
  while (around !== null && !around.type.includes('Function')) around = around.parent;
  return around;
}

/** Calls that handle their own rejection, and `new Promise((resolve) => …)`, which has none. */
function cannotReject(node: Node): boolean {
  if (node.type === 'NewExpression') return node.arguments.every((each) => 'params' in each && each.params.length < 2);
  if (node.type !== 'CallExpression' || node.callee.type !== 'MemberExpression') return false;
  const { property } = node.callee;
  const name = property.type === 'Identifier' ? property.name : '';
  return ['catch', 'allSettled', 'resolve'].includes(name) || (name === 'then' && node.arguments.length === 2);
}

export const noUnobservedPromise: Rule.RuleModule = {
  meta: {
    type: 'problem',
    messages: {
      unobserved:
        'This promise has no handler during a later await or yield. Await it first, use Promise.all, or call .catch(() => undefined) on it right away.',
    },
  },
  create: (context) => {
    const { sourceCode } = context;
    const types = sourceCode.parserServices as { getTypeAtLocation: (node: Node) => ts.Type };
    const pauses: Node[] = [];
    const calls: Node[] = [];

    /**
     * The source range from a promise's creation to its first use. Undefined if it is used immediately, or if that
     * can't be determined.
     */
    function unobservedRange(call: Node): Range | undefined {
      let value = call;
      while (value.parent?.type === 'ConditionalExpression' || value.parent?.type === 'LogicalExpression')
        value = value.parent;
      const { parent } = value;
      const [, start] = rangeOf(value);
      if (parent?.type === 'ArrayExpression' || parent?.type === 'CallExpression') return [start, rangeOf(parent)[1]];
      const target =
        parent?.type === 'VariableDeclarator' ? parent.id : parent?.type === 'AssignmentExpression' && parent.left;
      if (target === false || target.type !== 'Identifier') return undefined;
      for (
        let scope: ReturnType<typeof sourceCode.getScope> | null = sourceCode.getScope(call);
        scope;
        scope = scope.upper
      ) {
        const uses = scope.set.get(target.name)?.references.filter((each) => each.isRead());
        if (uses === undefined) continue;
        const later = uses.map(({ identifier }) => rangeOf(identifier)[0]).filter((at) => at > start);
        return [start, Math.min(...later)];
      }
      return undefined;
    }

    return {
      'AwaitExpression, YieldExpression': (node: Node) => void pauses.push(node),
      'CallExpression, NewExpression': (node: Node) => void calls.push(node),
      'Program:exit': () => {
        for (const call of calls) {
          const range = unobservedRange(call);
          if (range === undefined || cannotReject(call)) continue;
          const isInside = (pause: Node) => rangeOf(pause)[0] >= range[0] && rangeOf(pause)[1] <= range[1];
          if (!pauses.some((pause) => isInside(pause) && functionAround(pause) === functionAround(call))) continue;
          if (types.getTypeAtLocation(call).getSymbol()?.name === 'Promise')
            context.report({ node: call, messageId: 'unobserved' });
        }
      },
    };
  },
};
