/** What systemd makes of a unit, by its manual: systemd.syntax(7), systemd.service(5). */
import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { expandWords, readUnit } from '../../../../agent/host/systemd/systemd-unit.ts';
import { cpuMsOf } from '../../../local/time-limits.ts';

const run = (lines: string, environment: Readonly<Record<string, string>> = {}) => {
  const unit = readUnit([`[Service]\n${lines}\n`]);
  return unit && expandWords(unit.argv, { ...unit.environment, ...environment });
};

describe('a command', () => {
  test.each<[what: string, lines: string, argv: readonly string[]]>([
    ['plain words', 'ExecStart=/bin/etcd  --name a', ['/bin/etcd', '--name', 'a']],
    [
      'over several lines, with a comment',
      'ExecStart=/bin/etcd \\\n  # why\n  ; and\n  --a \\\n  --b',
      ['/bin/etcd', '--a', '--b'],
    ],
    ['an empty line ends it', 'ExecStart=/bin/etcd \\\n\n--a', ['/bin/etcd']],
    ['written on Windows', 'ExecStart=/bin/etcd \\\r\n  --a\r\nRestart=no\r', ['/bin/etcd', '--a']],
    ['marks before it', 'ExecStart=-+:/bin/etcd ${A} $B', ['/bin/etcd', '${A}', '$B']],
    ['another name for itself', 'ExecStart=@/bin/etcd member --a', ['/bin/etcd', '--a']],
    [
      'quotes in a word',
      `ExecStart=/bin/etcd --a="b c" 'd "e"' "f \\"g\\""`,
      ['/bin/etcd', '--a=b c', 'd "e"', 'f "g"'],
    ],
    [
      'escapes',
      String.raw`ExecStart=/bin/etcd a\x2db \x41\101 c\sd \q`,
      ['/bin/etcd', 'a-b', 'AA', 'c d', String.raw`\q`],
    ],
    ['a quote that is not closed', 'ExecStart=/bin/etcd "a', []],
    ['another command behind it', 'ExecStart=/bin/etcd a\\;b ; /bin/true', ['/bin/etcd', 'a\\;b']],
    ['the last of several', 'ExecStart=/bin/a\nExecStart=/bin/b', ['/bin/b']],
    ['one that was taken back', 'ExecStart=/bin/a\nExecStart=\nExecStart=/bin/b', ['/bin/b']],
  ])('%s', (_, lines, argv) => {
    expect(run(lines)).toEqual(argv);
  });

  test.each<[what: string, word: string, words: readonly string[]]>([
    ['in braces it is one word', '${LIST}', ['a "b c"']],
    ['alone it is as many as it has', '$LIST', ['a', 'b c']],
    ['in braces also in a word', '--x=${ONE},${ONE}', ['--x=1,1']],
    ['without braces in a word it is itself', '--x=$ONE', ['--x=$ONE']],
    ['one that is not set', '${NONE} $NONE', ['']],
    ['a dollar sign', '$$ONE', ['$ONE']],
    ['what a shell would run', '"x=$(nproc) ${ONE}"', ['x=$(nproc) 1']],
  ])('variables: %s', (_, word, words) => {
    expect(run(`ExecStart=/bin/etcd ${word}`, { LIST: 'a "b c"', ONE: '1' })?.slice(1)).toEqual(words);
  });

  test('there is none without ExecStart, and other sections are another matter', () => {
    expect(readUnit(['[Service]\nType=notify\n', '[Unit]\nExecStart=/bin/etcd\n'])).toBeUndefined();
  });
});

test('variables, and where they stand', () => {
  const unit = readUnit([
    '\uFEFF[Service]\nExecStart=/bin/etcd\nEnvironment=A=1 "B=2 3" no-variable C=%i\nEnvironmentFile=/a\n',
    '[Service]\nEnvironment=A=4\nEnvironmentFile=\nEnvironmentFile=-/%i\nUnsetEnvironment=B\nWorkingDirectory=-/w\n',
  ]);
  expect(unit).toMatchObject({
    environment: { A: '4', B: '2 3', C: '%i' },
    environmentFiles: [{ path: '/%i', optional: true }],
    unset: ['B'],
    workingDirectory: '/w',
  });
});

test('whatever stands there, it is read, and soon', () => {
  const piece = fc.constantFrom(
    'ExecStart=',
    '[Service]',
    '\n',
    '\\\n',
    '\\',
    '"',
    "'",
    '$',
    '${',
    '}',
    '%',
    ' ',
    '#',
    '=',
    'a',
    '\r',
  );
  fc.assert(
    fc.property(fc.array(piece, { maxLength: 60 }), (pieces) => {
      const unit = readUnit([`[Service]\n${pieces.join('')}`]);
      if (unit !== undefined) expandWords(unit.argv, { a: pieces.join('') });
    }),
    { numRuns: 2000 },
  );
  const cpuMs = cpuMsOf(() => {
    for (const long of ['"a" ', "'", '\\', '"\\', '$', 'a\\\n'])
      readUnit([`[Service]\nExecStart=/bin/etcd ${long.repeat(20_000)}`]);
  });
  expect(cpuMs).toBeLessThan(5_000);
});
