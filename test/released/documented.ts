/**
 * The names that the last release's user docs show, which scripts may rely on. Run this file on a release to print
 * documented.txt.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { checkout } from './cluster.ts';
import { filesIn, offeredBySource } from './offered.ts';
import { runAll } from './runs.ts';

/** Each line of the file has a subject and its items: `SUBJECT: ITEM | ITEM`. Returns a line for each item. */
export function readDocumented(): string[] {
  const lines = readFileSync(join(import.meta.dirname, 'documented.txt'), 'utf8')
    .trim()
    .split('\n');
  return lines.flatMap((line) => {
    const [subject, items] = splitSubject(line);
    return items === undefined ? subject : items.split(' | ').map((item) => `${subject}: ${item}`);
  });
}

/** The text of documented.txt: those of the offered names that the checkout's docs show. */
export function formatDocumented(offered: readonly string[]): string {
  const isShown = readDocs();
  const bySubject = Map.groupBy([...new Set(offered)].filter(isShown).sort(), (line) => splitSubject(line)[0]);
  return [...bySubject]
    .map(([subject, lines]) => {
      const items = lines.flatMap((line) => splitSubject(line)[1] ?? []);
      return items.length === 0 ? `${subject}\n` : `${subject}: ${items.join(' | ')}\n`;
    })
    .join('');
}

function splitSubject(line: string): [subject: string, rest?: string] {
  const colon = line.indexOf(': ');
  return colon === -1 ? [line] : [line.slice(0, colon), line.slice(colon + 2)];
}

/** Returns a function that says whether the docs show an offered line. */
function readDocs(): (line: string) => boolean {
  const pages = ['guides', 'reference'].flatMap((folder) => filesIn(join(checkout, 'docs', folder), '.md'));
  const text = [join(checkout, 'README.md'), join(checkout, 'manifests/chart/values.yaml'), ...pages]
    .map((file) => readFileSync(file, 'utf8'))
    .join('\n');
  const wordsOf = (part: string): Set<string> => new Set(part.match(/[\w-]+/g));
  const words = wordsOf(text);
  const codeWords = wordsOf((text.match(/`[^`\n]+`|\bjq .*/g) ?? []).join(' '));
  const reference = readFileSync(join(checkout, 'docs/reference/commands.md'), 'utf8').split(/^#+ /m);
  const commonFlags = wordsOf(reference.filter((section) => /^(Common|Connection) flags/.test(section)).join());
  const showsFlag = (command: string, flag: string): boolean =>
    commonFlags.has(flag) ||
    [
      ...reference.filter((section) => section.startsWith(`${command}\n`)),
      ...text.split('\n').filter((line) => line.includes(`etcd ${command} `) || line.includes(`\`${command} `)),
    ].some((part) => wordsOf(part).has(flag));

  return (line) => {
    const [subject, item = ''] = splitSubject(line);
    const command = /^kubectl etcd ?(.*?)( -o json)?$/.exec(subject);
    if (command === null) {
      // Metrics are documented without their common prefix.
      const name = /^(?:chart value \S*?|object \S+ \S+ (?:\S+\/)?|\w+ )([\w-]+)(?:[ ,[]|$)/.exec(subject)?.[1] ?? '';
      const detail = /^(?:alert|variable|value) (\w+)/.exec(item)?.[1];
      return (
        [name, name.replace(/^kubectl_etcd_/, '')].some((word) => words.has(word)) &&
        (detail === undefined || words.has(detail))
      );
    }
    const [, path = '', isOutput] = command;
    if (!text.includes(`kubectl etcd ${path}`)) return false;
    if (isOutput !== undefined) return (item.match(/(?<=\.)\w+/g) ?? []).every((field) => codeWords.has(field));
    const flag = /^flag ([\w-]+)/.exec(item)?.[1];
    return flag === undefined || showsFlag(path, flag);
  };
}

if (import.meta.main) {
  const { lines, breaks } = await runAll({ isQuick: true });
  for (const each of breaks) process.stderr.write(`${each}\n`);
  // A field that was null in this run may have any type.
  process.stdout.write(
    formatDocumented([...(await offeredBySource()), ...lines].filter((line) => !line.endsWith(' null'))),
  );
  process.exitCode = breaks.length === 0 ? 0 : 1;
}
