/** The script analysis must either agree with a real shell or report the value as unknown. */
import { execFileSync } from 'node:child_process';
import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { parseEtcdInvocation } from '../../../agent/config-files/command-line.ts';
import { parseShellCommands } from '../../../agent/config-files/shell-script.ts';
import { unknownShellValue } from '../../../agent/config-files/shell-words.ts';
import { cpuMsOf } from '../../support/local/time-limits.ts';

const environment = { A: 'x y', NAME: 'm7', EMPTY: '' };

describe('the shell script analyser', () => {
  test.each([
    'show --name=$NAME --a="$A" $A "${A}z" \'$A\'',
    'show a\\ b "c\\"d\\$e" f"g h"i ""',
    'show ${NAME:-no} ${NONE:-yes} ${EMPTY:-"ab"} ${NAME:+set}',
    'B=$A; C="$B"z; show "$C" $NONE end',
    'show "$@" $2 # and no more',
    'show $EMPTY "$EMPTY" a$EMPTY',
    'export NAME=other; show $NAME',
    'NAME=new show $NAME',
    'if true; then show yes; fi',
    'set -- p "q r"; show "$@"',
    'unset NAME; show "[$NAME]"',
    'show a >/dev/null 2>&1 b',
    '{ show in-braces; }',
    'case $NAME in x) false ;; esac; show after',
  ])('splits and expands words as bash does in: %s', (script) => {
    const parameters = ['one', 'two words'];
    const told = parseShellCommands(script, { environment, parameters }).filter(({ words }) => words[0] === 'show');
    const shown = execFileSync(
      'bash',
      ['--norc', '-c', `exec 3>&1; show() { printf '%s\\0' "$@" >&3; }\n${script}`, 'sh', ...parameters],
      { env: { ...environment, PATH: process.env['PATH'] }, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] },
    );
    expect(told.map(({ words }) => words.slice(1))).toEqual([shown.split('\0').slice(0, -1)]);
  });
});

test.each<[script: string, word: string]>([
  ['run $(hostname)', unknownShellValue],
  ['run a`date`', `a${unknownShellValue}`],
  ['run ${A%x}', unknownShellValue],
  ['if test -f /x; then A=1; fi; run $A', unknownShellValue],
  ['test -f /x && A=1; run "$A"', unknownShellValue],
  ['for A in 1 2; do :; done; run $A', unknownShellValue],
  ['. /not/known; run $LATER', unknownShellValue],
  ['list=(a b); run $list', unknownShellValue],
])('marks a value that only a shell could compute as unknown: %s', (script, word) => {
  expect(parseShellCommands(script, { environment }).at(-1)?.words.slice(0, 2)).toEqual(['run', word]);
});

test.each<[what: string, argv: readonly string[], expected: unknown]>([
  [
    'doesn\'t mistake the user in "sudo -u etcd" for the program',
    ['sudo', '-u', 'etcd', 'etcd', '--name=a'],
    { kind: 'etcd', words: ['--name=a'] },
  ],
  [
    'sees through nested wrappers such as nice and env',
    ['nice', '-n', '-5', 'env', 'ETCD_NAME=a', '/x/etcd'],
    { environment: { ETCD_NAME: 'a' } },
  ],
  [
    'drops a non-essential flag whose value only a shell could compute',
    ['sh', '-c', 'etcd --name=a --initial-cluster=$(x) --b'],
    { words: ['--name=a', '--b'] },
  ],
  ['gives up if only a shell could compute --data-dir', ['sh', '-c', 'etcd --data-dir=$(x)'], { kind: 'script' }],
  ['gives up if only a shell could compute the arguments', ['sh', '-c', 'etcd $(cat /flags)'], { kind: 'script' }],
  [
    'gives up if the script has two different etcd commands',
    ['sh', '-c', 'if a; then etcd --name=a; else etcd --name=b; fi'],
    { kind: 'script' },
  ],
  [
    'recognizes "docker run" with an etcd image',
    ['docker', 'run', '--rm', '-it', '-v', '/d:/d', 'x/etcd:v3', '--name=a'],
    { kind: 'container' },
  ],
  ['ignores "docker run" with another image', ['docker', 'run', 'redis', '--name=a'], { kind: 'other' }],
])('looking for etcd in a command %s', (_, argv, expected) => {
  expect(parseEtcdInvocation(argv)).toMatchObject(expected as object);
});

test('parses any shell script quickly, without throwing', () => {
  const piece = fc.constantFrom(
    '"',
    "'",
    '`',
    '$(',
    '${',
    ')',
    '}',
    '(',
    '\\',
    '\n',
    ';',
    '&&',
    '|',
    '<',
    '<<E',
    '>',
    '#',
    ' ',
    'a',
    '=',
    'case',
    ' in ',
    'for ',
    'fi',
  );
  fc.assert(
    fc.property(fc.array(piece, { maxLength: 60 }), (pieces) => {
      parseShellCommands(pieces.join(''), { environment });
    }),
    { numRuns: 2000 },
  );
  const cpuMs = cpuMsOf(() => {
    for (const long of ['${a:-', '$(', '"$(', '`', '<(', '((', "'", 'a ', '<<E\n']) {
      parseShellCommands(long.repeat(4_000 / long.length), { environment });
    }
  });
  expect(cpuMs).toBeLessThan(5_000);
});
