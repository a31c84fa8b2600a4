import { describe, expect, test } from '@jest/globals';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { rulesByPart } from '../../../plugin/diagnosis/parts.ts';
import type { Command } from 'commander';
import { exitCode } from '../../../core/base/errors/failure.ts';
import { reasons } from '../../../core/base/errors/reasons.ts';
import { findingsFile, findingsPage } from './findings.ts';
import { rejectedWords } from './rejected-words.ts';
import { program, reference, referenceFile } from './reference.ts';

/**
 * Checks the docs against the program: every command, flag, exit code, link and failure reason that they mention
 * exists, and no command, exit code or reason is missing.
 */
const root = resolve(import.meta.dirname, '../../..');
const pages = globSync(['*.md', 'docs/**/*.md', '{agent,core,plugin}/**/DESIGN.md', 'test/README.md'], {
  cwd: root,
}).map((path) => {
  const file = join(root, path);
  return { page: path, file, text: readFileSync(file, 'utf8') };
});

const leaves = leavesOf(program, []);

function leavesOf(command: Command, path: readonly string[]): { path: string; command: Command }[] {
  if (command.commands.length === 0) return [{ path: path.join(' '), command }];
  return command
    .createHelp()
    .visibleCommands(command)
    .flatMap((sub) => leavesOf(sub, [...path, sub.name()]));
}

/** Finds `kubectl etcd ...` in code blocks and inline code. */
function commandLines(text: string): string[] {
  const code = [...text.matchAll(/^(?: {4}|\$ ).*$/gm), ...text.matchAll(/`[^`\n]+`/g)].map(([found]) => found);
  return code.flatMap((found) =>
    [...found.matchAll(/kubectl etcd ([^`#|;&]*)/g)].map(([, words = '']) => words.trim()),
  );
}

/** The anchors that GitHub gives to a page's headings, and those that keep a renamed heading's links working. */
function anchorsOf(text: string): string[] {
  return [...text.matchAll(/(?<=^#+ ).*|(?<=^<a id=")[^"]*/gm)].map(([heading]) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\w -]/g, '')
      .replaceAll(' ', '-'),
  );
}

describe.each(pages)('$page', ({ file, text }) => {
  test('mentions only commands and flags that exist', () => {
    expect(commandLines(text).flatMap((line) => rejectedWords(line.split(/\s+/)))).toEqual([]);
  });

  test('has no broken links', () => {
    for (const [, target = ''] of text.matchAll(/\]\((?!https?:)([^)#]*)(?:#[^)]*)?\)/g)) {
      expect({ target, there: target === '' || existsSync(join(dirname(file), target)) }).toEqual({
        target,
        there: true,
      });
    }
  });

  test('links only to headings that exist', () => {
    for (const [, page = '', anchor] of text.matchAll(/\]\((?!https?:)([^)#]*)#([^)]*)\)/g)) {
      expect(anchorsOf(page === '' ? text : readFileSync(join(dirname(file), page), 'utf8'))).toContain(anchor);
    }
  });

  test('mentions no paths from a development machine', () => {
    expect(text).not.toMatch(/\/work\/|\/var\/tmp\/|\/root\/|\.\.\/shared/);
  });
});

test('docs/reference/commands.md is up to date (regenerate it with hack/node test/repository/docs/write-reference.ts)', () => {
  expect(readFileSync(referenceFile, 'utf8')).toBe(reference());
});

test.each(leaves)('$path is documented outside the command reference', ({ path }) => {
  const inDocs = pages.filter(({ page, file }) => page.startsWith('docs/') && file !== referenceFile);
  expect(inDocs.some(({ text }) => text.includes(`kubectl etcd ${path}`))).toBe(true);
});

test('the exit code table matches the program', () => {
  const { text } = pages.find(({ page }) => page === 'docs/reference/exit-codes.md') ?? { text: '' };
  const codes = [...text.matchAll(/^\| (\d+) \|/gm)].map(([, code]) => Number(code));
  expect(codes).toEqual(Object.values(exitCode).sort((a, b) => a - b));
});

test('docs/reference/troubleshooting.md explains every failure reason, and no other', () => {
  const { text } = pages.find(({ page }) => page === 'docs/reference/troubleshooting.md') ?? { text: '' };
  const firstColumn = text.match(/^\| `[^|]*/gm)?.join('') ?? '';
  expect(new Set(firstColumn.match(/(?<=`)[a-z0-9-]+(?=`)/g))).toEqual(new Set(reasons));
});

test('docs/reference/findings.md is up to date (regenerate it with hack/node test/repository/docs/write-reference.ts)', () => {
  expect(readFileSync(findingsFile, 'utf8')).toBe(findingsPage());
});

test('docs/reference/findings.md names every finding', () => {
  const declared = Object.values(rulesByPart).flatMap((rules) => Object.keys(rules));
  const page = readFileSync(findingsFile, 'utf8');
  expect(declared.filter((name) => !page.includes(`\`${name}\``))).toEqual([]);
});

test('every alert links to a page and a heading that exist', () => {
  const rules = readFileSync(join(root, 'manifests/monitoring/prometheusrule.yaml'), 'utf8')
    .split('- alert: ')
    .slice(1);
  expect(rules).not.toEqual([]);
  const broken = rules.filter((rule) => {
    const [, path, anchor] = /runbook_url: https:\S+\/blob\/main\/([^#\s]+)(?:#(\S+))?/.exec(rule) ?? [];
    const target = pages.find(({ page }) => page === path);
    return target === undefined || (anchor !== undefined && !anchorsOf(target.text).includes(anchor));
  });
  expect(broken).toEqual([]);
});

test('the index links to every page', () => {
  const index = readFileSync(join(root, 'docs/README.md'), 'utf8');
  const names = globSync('**/*.md', { cwd: join(root, 'docs') }).filter((name) => name !== 'README.md');
  expect(names.filter((name) => !index.includes(`](${name})`))).toEqual([]);
});
