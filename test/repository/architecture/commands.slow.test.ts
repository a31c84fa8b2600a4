/**
 * The laws for commands that a user may paste, checked on every string of the product: they delete no data, they exist,
 * and their values are quoted, unless they are names that were validated when decoded.
 */
import { readFileSync, globSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import ts from 'typescript';
import { type Repair, repairArguments } from '../../../plugin/repairs/repair.ts';
import { program } from '../docs/reference.ts';
import { rejectedWords } from '../docs/rejected-words.ts';

const root = join(import.meta.dirname, '../../..');
const files = ['core', 'plugin', 'agent'].flatMap((room) => globSync(`${room}/**/*.ts`, { cwd: root }));

/**
 * Matches the text that precedes a command argument. It covers programs that take files, and those of our commands that
 * take files, people, snapshots or addresses. Our other commands take only nodes, members, schedules and operations. A
 * command ends at a semicolon or where the sentence continues.
 */
const inCommand = new RegExp(
  [
    String.raw`(?:^|[\s(])(?:kubectl[- ]etcd (?:access|bundle|drill|install|recover|restore|snapshot|store add)`,
    String.raw`|rm|mv|ls|cp|chmod|mkdir|df|findmnt|journalctl -u|systemctl [a-z]+|crictl pull|ssh)`,
    String.raw` (?:(?!: |, |\. | and | shows )[^;\n])*$`,
    String.raw`|--(?:access|cluster-name|different-cluster)[ =]$`,
  ].join(''),
);

const parse = (file: string, text: string) => ts.createSourceFile(file, text, ts.ScriptTarget.Latest, true);
const sources = files.map((file) => parse(file, readFileSync(join(root, file), 'utf8')));

const tagOf = ({ parent }: ts.Node) => (ts.isTaggedTemplateExpression(parent) ? parent.tag.getText() : undefined);

function unquoted(source: ts.SourceFile): string[] {
  const found: string[] = [];
  const visit = (node: ts.Node): void => {
    if (ts.isTemplateExpression(node) && [undefined, 'advise'].includes(tagOf(node))) {
      let before = node.head.text;
      for (const { expression, literal } of node.templateSpans) {
        const isQuoted = ts.isTaggedTemplateExpression(expression);
        const isMarked = tagOf(node) === 'advise' && /\$ [^;\n]*$/.test(before);
        if (!isQuoted && !isMarked && inCommand.test(before)) {
          found.push(`${source.fileName}: ${before}\${${expression.getText(source)}}`);
        }
        before += `${isQuoted ? '; ' : 'VALUE'}${literal.text}`;
      }
    }
    ts.forEachChild(node, visit);
  };
  visit(source);
  return found;
}

test('every value in a suggested command is quoted', () => {
  expect(files.length).toBeGreaterThan(500);
  expect(sources.flatMap(unquoted)).toEqual([]);
});

function givesAdvice(node: ts.Node): boolean | 'quit' {
  if (ts.isTemplateExpression(node) && tagOf(node) === 'advise') return 'quit';
  if (ts.isCallExpression(node)) return /\.(?:note|printAdvice)$/.test(node.expression.getText());
  return ts.isPropertyAssignment(node) && (/^(?:next|notes?|warnings)$/.test(node.name.getText()) || 'quit');
}

/** Finds kubectl commands in advice that `advise` doesn't mark, and so would not get a line of their own. */
function unmarked(source: ts.SourceFile): string[] {
  const found: string[] = [];
  const visit = (node: ts.Node): void => {
    const text = ts.isStringLiteral(node) || ts.isTemplateLiteral(node) ? node.getText(source) : '';
    if (/(?:^.|[:;] |\\n)kubectl[ -]/.test(text) && ts.findAncestor(node.parent, givesAdvice) !== undefined) {
      found.push(`${source.fileName}: ${text}`);
    }
    ts.forEachChild(node, visit);
  };
  visit(source);
  return found;
}

test('commands in advice are marked with advise and $', () => {
  const wrong = "terminal.note('check: kubectl etcd doctor'); fail({ next: advise`wait; kubectl etcd status` })";
  expect(unmarked(parse('wrong.ts', wrong))).toHaveLength(2);
  expect(sources.flatMap(unmarked)).toEqual([]);
});

/** A string or template, with VALUE for each inserted value. */
function textOf(node: ts.Node): string | undefined {
  if (ts.isStringLiteralLike(node)) return node.text;
  if (!ts.isTemplateExpression(node)) return undefined;
  return [node.head, ...node.templateSpans.map(({ literal }) => literal)].map(({ text }) => text).join('VALUE');
}

function collect(source: ts.SourceFile, pick: (node: ts.Node) => readonly string[]): string[] {
  const found: string[] = [];
  const visit = (node: ts.Node): void => {
    found.push(...pick(node).map((text) => `${source.fileName}: ${text}`));
    ts.forEachChild(node, visit);
  };
  visit(source);
  return found;
}

const deletingPattern = new RegExp(
  [
    String.raw`(?<!after )\b(?:kubeadm|k0s|talosctl) reset\b[^;\n]*`,
    String.raw`(?<![\w-])(?:rm|shred|truncate|wipefs|mkfs\S*|dd) [-/A-Z$"][^;\n]*`,
    String.raw`\bfind .* -delete\b|\b(?:k3s|rke2)-uninstall\b|\brke remove\b`,
    String.raw`\b(?:reset (?:it|them|every node|the (?:node|machine)) with|wipe (?:it|them|the))\b[^;\n]*`,
  ].join('|'),
  'g',
);

const findDeletions = (source: ts.SourceFile) => collect(source, (node) => textOf(node)?.match(deletingPattern) ?? []);

/** Every command that deletes something, and why that can't be the only copy of etcd's data. */
const harmlessDeletions: Readonly<Record<string, string>> = {
  'core/base/errors/system-advice.ts: kubeadm reset --skip-phases=remove-etcd-member':
    'skips the phase that deletes the data, and follows a copy of the keys',
  'agent/operation/steps/kubeadm-join.ts: kubeadm reset --force --skip-phases=preflight,remove-etcd-member VALUE':
    'undoes our own join, and skips that phase too',
  'plugin/distributions/k0s.ts: k0s reset': 'runs only if the data has been copied',
  'agent/operation/fence-enforcer.ts: rm /etc/systemd/system/VALUE.d/99-kubectl-etcd-stopped.conf && systemctl daemon-reload && systemctl start VALUE':
    'our own drop-in',
  'agent/in-place/remains.ts: rm -rf "$folder"\' EXIT': 'the temporary folder of a check',
  'core/base/protocol/defrag-leftovers.ts: rm VALUE': "an unfinished copy beside etcd's database",
  'core/cluster/operation/kubeadm-join.ts: rm -r VALUE': "the join's token and configuration",
  'core/cluster/operation/kubeadm-join.ts: rm VALUE': 'a kubeconfig',
  'plugin/backups/extract-bundle.ts: rm -r VALUE': 'files that were extracted from a bundle',
  'plugin/commands/bundle/run-bundle.ts: rm -r VALUE': 'files that were extracted from a bundle',
  'plugin/cluster/missed-fences.ts: rm VALUE': "this machine's records of fences",
  'plugin/deliver/pods/uninstall.ts: rm -rf /etc/systemd/system/kubectl-etcd-agent.service ': "the agent's own files",
  'plugin/distributions/rancher.ts: rm VALUE/server/db/reset-flag': 'an empty marker',
  'plugin/repairs/member/kubeadm-join.ts: rm VALUE': "an archive of another node's keys",
  'plugin/repairs/restore/to-directory.ts: rm VALUE': "a snapshot's manifest",
  'plugin/snapshot-files/create-part-file.ts: rm VALUE.part': 'an unfinished download',
  'plugin/workers/worker-script.ts: rm "$conf.sed"': 'a temporary file',
};

test("no printed command can delete the only copy of etcd's data", () => {
  const wrong = "f(advise`if it is empty: $ kubeadm reset`, { run: `rm -rf ${dataDir}` }, 'wipe it, and join it')";
  expect(findDeletions(parse('wrong.ts', wrong))).toHaveLength(3);
  expect(sources.flatMap(findDeletions).filter((deletion) => !(deletion in harmlessDeletions))).toEqual([]);
});

/** The words of our commands in a text, or in the `args` of a step. */
function ourCommands(node: ts.Node): string[][] {
  if (
    ts.isPropertyAssignment(node) &&
    node.name.getText() === 'args' &&
    ts.isArrayLiteralExpression(node.initializer)
  ) {
    const words = node.initializer.elements.map((element) => textOf(element) ?? 'VALUE');
    return /^plugin\/(?:diagnosis|repairs|cluster|status)\//.test(node.getSourceFile().fileName) ? [words] : [];
  }
  const commands = textOf(node)?.matchAll(/\$ kubectl etcd ([^;\n|&>]*)/g) ?? [];
  return [...commands].map(([, words = '']) => words.split(' '));
}

const findRejectedWords = (source: ts.SourceFile) =>
  collect(source, (node) =>
    ourCommands(node)
      // The flags can't be checked if the command's name is inserted.
      .filter(([name, subcommand]) => name !== 'VALUE' && !(subcommand === 'VALUE' && groups.has(name ?? '')))
      .flatMap(rejectedWords),
  );
const groups = new Set(program.commands.filter(({ commands }) => commands.length > 0).map((command) => command.name()));

test('advice names only commands and flags that exist', () => {
  const wrong = "f(advise`then: $ kubectl etcd recover --force`, { args: ['member', 'heal', node] })";
  expect(findRejectedWords(parse('plugin/diagnosis/wrong.ts', wrong))).toHaveLength(2);
  expect(sources.flatMap(findRejectedWords)).toEqual([]);
});

test('the commands of all repairs accept every flag that a repair can have', () => {
  const [node, list] = ['NODE', ['NODE']];
  const join = { node, wiped: list, dropCluster: list, allowDataLoss: true } as const;
  const newCluster = { differentCluster: 'UID', dead: list };
  const repairs: Partial<Record<Repair['kind'], object>> = {
    start: { node },
    'move-leader': { node },
    rejoin: join,
    add: join,
    replace: { node, ssh: node },
    remove: { member: node },
    recover: { node, method: 'restore', ignoreSnapshots: true, dead: list },
    restore: { snapshot: 'FILE', store: 'STORE', ...newCluster },
    salvage: { node, revision: '1', exact: true, fillFrom: 'FILE', ...newCluster },
    save: { node, file: 'FILE' },
    readdress: { ssh: list },
    'renew-workers': { ssh: list },
    publish: { ssh: list },
    renew: { only: node, all: true, extendCa: true },
    'renew-kubeconfig': { file: 'FILE' },
    'config-repair': { node, component: 'NAME' },
    'config-set': { setting: 'NAME', value: '1' },
    defrag: {},
    disarm: {},
    fence: {},
    resume: { id: 'ID', dead: list },
    rollback: { id: 'ID', dead: list },
  };
  const commands = Object.entries(repairs).map(([kind, fields]) => repairArguments({ kind, ...fields } as Repair));
  expect(commands.flatMap(rejectedWords)).toEqual([]);
});
