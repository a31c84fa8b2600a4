/** The page of results: a section for each part of the benchmark, and where and when each was measured. */

export interface Table {
  readonly title: string;
  readonly columns: readonly string[];
  readonly rows: readonly (readonly string[])[];
  /** What a reader must know to judge the figures. */
  readonly notes: readonly string[];
}

export interface Section {
  /** The commit, day, machine and versions, in one line. */
  readonly measured: string;
  readonly text: string;
}

const method = `Commands are timed as people type them, \`kubectl etcd\` included. Ours and the other way alternate, and a figure is the
median of the rounds, with the lowest and the highest in brackets. A ratio in **bold** is a comparison that we lose. Memory is a process's
peak resident size.

The lab is a real three-node kubeadm cluster with Kubernetes 1.34 and etcd 3.5. Its nodes, the stores and the plugin all share one machine, so work that real nodes
would do side by side adds up here. The machine is virtual and its speed varies, so trust the ratios and the spread more than the seconds.
Databases hold generated Kubernetes objects. \`hack/bench\` writes this page.`;

/** Each section starts with a marker, so that a later run can replace it. */
export function renderResults(sections: ReadonlyMap<string, Section>): string {
  const runs = [...Map.groupBy(sections, ([, { measured }]) => measured)];
  const origins = runs.map(([measured, parts]) =>
    runs.length === 1 ? `Measured on ${measured}.` : `- ${parts.map(([part]) => part).join(', ')}: ${measured}.`,
  );
  const parts = [...sections].map(([part, { measured, text }]) => `<!-- ${part}: ${measured} -->\n${text}`);
  return [`# Figures\n${method}\n\n${origins.join('\n')}\n`, ...parts].join('\n');
}

/** Parses the output of `renderResults`. */
export function readSections(page: string): Map<string, Section> {
  const found = page.matchAll(/^<!-- ([a-z-]+): (.*) -->\n((?:(?!<!-- ).*\n)*)/gm);
  return new Map(
    [...found].map(([, part = '', measured = '', text = '']) => [part, { measured, text: `${text.trim()}\n` }]),
  );
}

export function renderTable({ title, columns, rows, notes }: Table): string {
  const line = (cells: readonly string[]) => `| ${cells.join(' | ')} |`;
  const table = [line(columns), `|${'---|'.repeat(columns.length)}`, ...rows.map(line)];
  return [`## ${title}`, ...table, '', ...notes.map((note) => `- ${note}`)].join('\n').trimEnd() + '\n';
}
