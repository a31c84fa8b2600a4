/** The page of results: a section for each part of the benchmark, all measured on one commit and machine. */

export interface Table {
  readonly title: string;
  readonly columns: readonly string[];
  readonly rows: readonly (readonly string[])[];
  /** What a reader must know to judge the figures. */
  readonly notes: readonly string[];
}

export interface Origin {
  readonly commit: string;
  readonly machine: string;
}

const method = `Commands are timed as people type them, \`kubectl etcd\` included. Ours and the other way alternate. A time is the
median of the rounds, with the lowest and the highest in brackets. A ratio is our median divided by the other way's, and is **bold** if we lose.
Its brackets run from our fastest round divided by their slowest, to our slowest divided by their fastest. If that range includes 1, neither way clearly wins.
Memory is a process's peak resident size.

The lab is a real three-node kubeadm cluster with Kubernetes 1.34 and etcd 3.5. Its nodes, the stores and the plugin all share one machine, so work that real nodes
would do side by side adds up here. The machine is virtual and its speed varies, so trust the ratios and the spread more than the seconds.
Databases hold generated Kubernetes objects. \`hack/bench\` writes this page, except for the counts at its end.`;

/** The figures below this line come from tests, and don't depend on the benchmark's commit or machine. */
export const endOfBenchmark = '<!-- hack/bench keeps the rest of this page. -->';

/** Each section starts with a marker, so that a later run can replace it. */
export function renderResults(
  { commit, machine }: Origin,
  sections: ReadonlyMap<string, string>,
  oldPage = '',
): string {
  const parts = [...sections].map(([part, text]) => `<!-- ${part} -->\n${text}`);
  const rest = oldPage.includes(endOfBenchmark) ? [oldPage.slice(oldPage.indexOf(endOfBenchmark))] : [];
  return [`# Figures\n${method}\n\nMeasured on commit ${commit}, with ${machine}.\n`, ...parts, ...rest].join('\n');
}

/**
 * Parses the output of `renderResults`.
 * @param hasSameCode whether the product at a commit is the one that is measured now.
 * @returns the sections that may stay beside new ones: none, if the page is from other code or another machine.
 */
export function sectionsToKeep(
  page: string,
  machine: string,
  hasSameCode: (commit: string) => boolean,
): Map<string, string> {
  const [, commit = '', itsMachine] = /^Measured on commit ([0-9a-f]+), with (.*)\.$/m.exec(page) ?? [];
  if (itsMachine !== machine || !hasSameCode(commit)) return new Map();
  const found = page.matchAll(/^<!-- ([a-z]+) -->\n((?:(?!<!-- ).*\n)*)/gm);
  return new Map([...found].map(([, part = '', text = '']) => [part, `${text.trim()}\n`]));
}

export function renderTable({ title, columns, rows, notes }: Table): string {
  const line = (cells: readonly string[]) => `| ${cells.join(' | ')} |`;
  const table = [line(columns), `|${'---|'.repeat(columns.length)}`, ...rows.map(line)];
  return [`## ${title}`, ...table, '', ...notes.map((note) => `- ${note}`)].join('\n').trimEnd() + '\n';
}
