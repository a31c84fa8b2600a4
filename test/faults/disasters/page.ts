/** The text of docs/reference/disasters.md. */
import { join } from 'node:path';
import { catalogue } from './catalogue.ts';
import { clusterMishaps, mishaps } from './control-plane.ts';
import type { Described } from './disaster.ts';
import { onLab } from './on-lab.ts';

export const pageFile = join(import.meta.dirname, '../../../docs/reference/disasters.md');

const introduction = `# Disasters, and what \`doctor --fix\` does about them
Find your symptom or error below. Each is [a test](tested.md) that breaks a real cluster with that many members, and
then runs [\`doctor --fix\`](doctor-checks.md#what---fix-does). Nothing is lost unless the row says so, and the command then
asks first.

The command also works if you [never installed the agents](../guides/outage.md), with two limits. It doesn't know your
backup stores, so run \`restore\` yourself if you need a backup from one. It also can't tell that a node's disk was reset
to an older copy, so run \`member rejoin\` for such a node.

<!-- Do not edit. Generated from test/faults/disasters by: hack/node test/faults/disasters/write-page.ts -->
`;

export function page(): string {
  const sections = Object.entries(catalogue).map(([heading, disasters]) => {
    const alike = Map.groupBy(disasters, ({ symptom, cure, lost }) => [symptom, cure, lost].join());
    const cases = [...alike.values()].flatMap((same) =>
      same.slice(0, 1).map((disaster) => caseOf(disaster, same.map(({ members }) => members).join(', '))),
    );
    return section(heading, cases);
  });
  const labCases = Object.values(onLab).map((disaster) => caseOf(disaster, '1, 3'));
  return [introduction, ...sections, section('Whole kubeadm clusters, with a worker', labCases), nextToEtcd()].join(
    '\n',
  );
}

function nextToEtcd(): string {
  const cases = [
    ...Object.values(mishaps).map((each) => caseOf(each, '1')),
    ...Object.values(clusterMishaps).map((each) => caseOf(each, String(each.members))),
  ];
  return `${section('Next to etcd', cases)}\nTo [undo a bad edit](../guides/control-plane.md#undo-a-bad-edit), \`doctor\` needs an earlier copy of the file.\nIf it finds none, it tells you what to correct.\n`;
}

interface Case {
  readonly symptom: string;
  readonly error: string | undefined;
  readonly sizes: string;
  /** The repair, and what it loses. */
  readonly outcome: string;
}

/** Symptoms with the same outcome in clusters of the same size share a row, which quotes each error once. */
function section(heading: string, cases: readonly Case[]): string {
  const rows = [...Map.groupBy(cases, ({ sizes, outcome }) => `${sizes} | ${outcome}`)].map(([cells, same]) => {
    const symptoms = same.map(({ symptom }) => `${symptom}.`);
    const errors = new Set(same.flatMap(({ error }) => (error === undefined ? [] : `\`${error}\``)));
    return `| ${[...symptoms, ...errors].join(' <br> ')} | ${cells} |\n`;
  });
  return `## ${heading}\n| symptoms, and their errors | members | what \`--fix\` does |\n|---|---|---|\n${rows.join('')}`;
}

function caseOf({ symptom, error, cure, lostByHand, lost = lostByHand }: Described, sizes: string): Case {
  return { symptom, error, sizes, outcome: lost === undefined ? cure : `${cure} **Lost:** ${lost}` };
}
