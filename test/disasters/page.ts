/** The text of docs/disasters.md. */
import { join } from 'node:path';
import { catalogue } from './catalogue.ts';
import type { Disaster } from './disaster.ts';

export const pageFile = join(import.meta.dirname, '../../docs/disasters.md');

const introduction = `# Disasters, and what \`doctor --fix\` does about them
    kubectl etcd doctor --fix

Find your symptom or etcd's error below. Each row is a test that injures a real etcd cluster on one machine, and then
runs nothing but [this command](doctor.md). Where something is lost, it asks first. CI runs a few rows.
The others belong to \`hack/test.sh --all\`, and many of them have not been run yet. Only an etcd that hangs or is stopped,
and a full quota, have also been repaired on a kubeadm node.

<!-- Generated from test/disasters by: hack/node test/disasters/write-page.ts -->
`;

export function page(): string {
  const sections = Object.entries(catalogue).map(([heading, disasters]) => {
    const alike = Map.groupBy(disasters, ({ symptom, cure, lost }) => [symptom, cure, lost].join());
    const head = "| symptom | members | etcd's error | what happens | what is lost |\n|---|---|---|---|---|";
    return `## ${heading}\n${head}\n${[...alike.values()].map(row).join('')}`;
  });
  return [introduction, ...sections].join('\n');
}

function row(alike: readonly Disaster[]): string {
  const { symptom, error, cure, lost = 'Nothing.' } = alike[0] ?? {};
  const sizes = alike.map(({ members }) => members).join(', ');
  return `| ${[symptom, sizes, error === undefined ? '' : `\`${error}\``, cure, lost].join(' | ')} |\n`;
}
