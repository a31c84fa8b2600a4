/** Reads doctor's report as its user would, to find the steps to take by hand. Pure. */

/** The fields of `doctor --fix -o json` that the test uses. */
export interface Report {
  readonly findings: readonly {
    readonly severity: string;
    readonly rule: string;
    readonly what: string;
    readonly evidence: readonly string[];
    readonly commands: readonly string[];
  }[];
  readonly ran?: readonly { readonly args: readonly string[]; readonly loses?: string; readonly failure?: string }[];
}

/** One step of advice: the arguments for `kubectl etcd`, or a node on which to stop or restart etcd. */
export type Advised = { readonly args: readonly string[] } | { readonly stop: string } | { readonly restart: string };

const repairs =
  'member (?:start|rejoin|remove|add|promote)|operation (?:resume|rollback)|config set|certs renew|alarm disarm|' +
  'snapshot save|recover|restore|salvage|readdress|defrag';
/** A flag, a node, a setting, an ID, a path or a placeholder. Any other word continues the sentence. */
const argument = String.raw`--[\w-]+|n\d(?:,n\d)*|[\w.-]+=\S+|[\da-f]{12,16}|[a-z]-\w{5}|[\w:.-]*/\S+|\S+\.db[\w.]*|[\da-f-]{36}|latest|disk|(?<=--method )restore|(?<=--different-cluster )local|[A-Z]{3,}`;
const command = new RegExp(String.raw`kubectl etcd ((?:${repairs})(?: (?:${argument})(?![\w-]))*)`);

/**
 * For each problem, the repairs that it lists, in order. Leaves out those that need a machine to be dead that isn't, and
 * those with a placeholder other than SNAPSHOT.
 */
export function adviceIn({ findings }: Report, dead: ReadonlySet<string>): Advised[][] {
  const stepsIn = (line: string): Advised[] => {
    const stop = /^on (n\d): stop etcd/.exec(line)?.[1];
    if (stop !== undefined) return [{ stop }];
    const restart = /^on (n\d): restart etcd/.exec(line)?.[1];
    if (restart !== undefined) return [{ restart }];
    const words = command.exec(line)?.[1];
    // A snapshot matters only if a later step names its file.
    if (
      words === undefined ||
      /^snapshot save(?!.*\.db)|--dry-run/.test(words) ||
      / (?!SNAPSHOT\b)[A-Z]{3,}\b/.test(words)
    ) {
      return [];
    }
    const declared = [...words.matchAll(/--dead (\S+)/g)].flatMap(([, nodes = '']) => nodes.split(','));
    return declared.every((node) => dead.has(node)) ? [{ args: words.split(' ') }] : [];
  };
  return findings
    .filter(({ severity }) => severity !== 'info')
    .map(({ commands }) => commands.flatMap(stepsIn))
    .filter((steps) => steps.length > 0);
}

/** The flag with which a refused restore offers to go on. Empty if it offers none. */
export function overrideIn(refusal: string): string[] {
  // The advice is for a terminal. There, confirming the plan accepts a loss, unless the cluster itself has lost writes.
  if (refusal.includes('to accept losing them') && !refusal.includes('on empty or old disks')) {
    return ['--allow-data-loss'];
  }
  return /to restore it.*: (--different-cluster \S+)$/m.exec(refusal)?.[1]?.split(' ') ?? [];
}

export function textOf({ findings }: Report): string {
  return findings
    .filter(({ severity }) => severity !== 'info')
    .flatMap(({ severity, rule, what, evidence, commands }) => [
      `${severity} ${rule}: ${what}`,
      ...evidence.map((line) => `    ${line}`),
      ...commands.map((line) => `    -> ${line}`),
    ])
    .join('\n');
}
