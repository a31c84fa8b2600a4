import { execFile, spawn } from 'node:child_process';
import { EventEmitter, once } from 'node:events';
import { promisify } from 'node:util';
import { setImmediate } from 'node:timers/promises';
import { PassThrough, Readable, Writable } from 'node:stream';
import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { advise } from '../../../core/base/errors/failure.ts';
import { Terminal } from '../../../plugin/report/terminal.ts';
import { openScreen, visibleLines } from './screen.ts';

const source = new URL('../../../plugin/report/terminal.ts', import.meta.url).href;

test('results go to standard output, everything else to standard error', () => {
  const { terminal, written } = openScreen();
  terminal.print('result\n');
  terminal.note('note');
  expect(written).toEqual({ stdout: 'result\n', stderr: 'note\n' });
});

test.each([
  ['kubectl get nodes', false],
  ['kubectl etcd doctor', true],
])('notices whether "%s" advises one of our commands', (advice, isOurs) => {
  const { terminal } = openScreen();
  terminal.note(advice);
  expect(terminal.hasShownCommand).toBe(isOurs);
});

test.each([
  { env: {}, onTerminal: true, colours: true },
  { env: {}, onTerminal: false, colours: false },
  { env: { NO_COLOR: '1' }, onTerminal: true, colours: false },
  { env: { NO_COLOR: '' }, onTerminal: true, colours: true },
  { env: { TERM: 'dumb' }, onTerminal: true, colours: false },
  { env: { FORCE_COLOR: '1' }, onTerminal: false, colours: true },
  { env: { FORCE_COLOR: '0' }, onTerminal: true, colours: false },
  { env: { FORCE_COLOR: '1', NO_COLOR: '1' }, onTerminal: false, colours: true },
])(
  'decides whether to use colours (environment: $env, terminal: $onTerminal, colours: $colours)',
  ({ env, onTerminal, colours }) => {
    const { terminal } = openScreen({ env, terminals: onTerminal ? ['stdout'] : [] });
    expect(terminal.paint('red', 'x') !== 'x').toBe(colours);
  },
);

test('detects a terminal separately for each stream', () => {
  const { terminal } = openScreen({ terminals: ['stderr'], columns: 50 });
  expect(terminal).toMatchObject({ isTerminal: false, isLive: true, canAsk: false, widthColumns: undefined });
  expect(terminal.paint('red', 'x')).toBe('x');
  expect(terminal.notePaint('red', 'x')).not.toBe('x');
  expect(openScreen({ terminals: ['stdout'], columns: 50 }).terminal.widthColumns).toBe(50);
  expect(openScreen({ terminals: ['stdin', 'stderr'] }).terminal.canAsk).toBe(true);
  expect(openScreen({ terminals: ['stderr'], env: { TERM: 'dumb' } }).terminal.isLive).toBe(false);
});

/** Arbitrary untrusted text, with complete, partial and single-character control sequences. */
const foreign = fc.array(
  fc.oneof(
    fc.string(),
    fc.constantFrom(
      '\u001b[2J',
      '\u001b[31m',
      '\u001b]0;title\u0007',
      '\u001b',
      '[8m',
      '\u009b1A',
      '\r',
      '\b',
      '\u202e',
    ),
  ),
  { minLength: 1, maxLength: 8 },
);
const acts = /(?!\n|\t)[\p{Cc}\u2028-\u202e\u2066-\u2069]/u;

test('strips all control sequences except our own colors', async () => {
  await fc.assert(
    fc.asyncProperty(foreign, async (pieces) => {
      const { terminal, written } = openScreen({ terminals: ['stdout'] });
      const text = pieces.join('');
      terminal.print(text);
      terminal.print(Buffer.from(text));
      terminal.note(text);
      terminal.ask(text);
      await terminal.printAll(Readable.from(pieces.map((piece) => Buffer.from(piece))));
      expect(written.stdout).not.toMatch(acts);
      expect(written.stderr).not.toMatch(acts);
      terminal.print(terminal.paint('red', text));
      expect(written.stdout.match(new RegExp(acts, 'gu'))).toEqual(['\u001b', '\u001b']);
      expect(written.stdout).toMatch(/\u001b\[31m[^\u001b]*\u001b\[39m$/);
    }),
  );
});

test('writes bytes unchanged to a file', async () => {
  const { terminal, written } = openScreen();
  terminal.print(Buffer.from('\u001b[31m'));
  await terminal.printAll(Readable.from([Buffer.from('\u001b[32m')]));
  expect(written.stdout).toBe('\u001b[31m\u001b[32m');
});

test('prints notes above the progress area, and erases that area afterwards', () => {
  const { terminal, written } = openScreen({ terminals: ['stderr'], columns: 20 });
  terminal.showLive(['first', 'a line that is much wider than the screen']);
  expect(visibleLines(written.stderr, 20)).toEqual(['first', 'a line that is muc…']);
  terminal.note('a note');
  expect(visibleLines(written.stderr, 20)).toEqual(['a note', 'first', 'a line that is muc…']);
  terminal.showLive(['second']);
  expect(visibleLines(written.stderr, 20)).toEqual(['a note', 'second']);
  terminal.showLive([]);
  expect(visibleLines(written.stderr, 20)).toEqual(['a note']);
});

test('assumes 80 columns if the terminal reports 0, as a serial console does', () => {
  const { terminal, written } = openScreen({ terminals: ['stdout', 'stderr'], columns: 0 });
  expect(terminal.widthColumns).toBe(80);
  terminal.showLive(['working']);
  terminal.note('a note');
  expect(visibleLines(written.stderr)).toEqual(['a note', 'working']);
});

test('keeps working after standard error is closed', async () => {
  const { terminal, stderr, written } = openScreen({ terminals: ['stderr'] });
  stderr.destroy(Object.assign(new Error('write EIO'), { code: 'EIO' }));
  await setImmediate();
  terminal.note('a note');
  terminal.showLive(['working']);
  terminal.print('result\n');
  await terminal.flush();
  expect(written).toEqual({ stdout: 'result\n', stderr: '' });
});

test('prints results above the progress area on the same terminal', async () => {
  const shown = Object.assign(new PassThrough(), { isTTY: true, columns: 40 });
  let text = '';
  shown.on('data', (chunk: Buffer) => (text += chunk.toString()));
  const terminal = new Terminal({ stdin: new PassThrough(), stdout: shown, stderr: shown, env: {} });
  terminal.showLive(['working']);
  terminal.print('result\n');
  expect(visibleLines(text)).toEqual(['result', 'working']);
  await terminal.flush();
  expect(visibleLines(text)).toEqual(['result']);
});

test('draws no progress area without a terminal', () => {
  const { terminal, written } = openScreen();
  terminal.showLive(['working']);
  expect(written.stderr).toBe('');
});

test('applies back-pressure to streamed results', async () => {
  // A reader that accepts one chunk at a time, under the test's control.
  const waiting: (() => void)[] = [];
  const writes = new EventEmitter();
  const stdout = new Writable({
    highWaterMark: 1,
    write(_chunk, _encoding, done) {
      waiting.push(done);
      writes.emit('write');
    },
  });
  const terminal = new Terminal({ stdin: new PassThrough(), stdout, stderr: new PassThrough(), env: {} });
  let asked = 0;
  async function* chunks() {
    for (const each of ['one', 'two', 'three']) {
      asked += 1;
      await Promise.resolve();
      yield Buffer.from(each);
    }
  }
  let written = once(writes, 'write');
  const whole = terminal.printAll(chunks());
  for (const count of [1, 2, 3]) {
    await written;
    for (let turn = 0; turn < 5; turn++) await setImmediate();
    expect(asked).toBe(count);
    written = once(writes, 'write');
    waiting.shift()?.();
  }
  await whole;
});

test('fails when the disk is full', async () => {
  const stdout = new Writable({
    write: (_chunk, _encoding, done) => done(Object.assign(new Error('no space left on device'), { code: 'ENOSPC' })),
  });
  const terminal = new Terminal({ stdin: new PassThrough(), stdout, stderr: new PassThrough(), env: {} });
  terminal.print('result\n');
  await expect(terminal.flush()).rejects.toMatchObject({
    reason: 'results-not-written',
    why: 'no space left on device',
  });
});

/** A real process that prints until its reader goes away. */
const endless = `
  import { Terminal } from ${JSON.stringify(source)};
  const terminal = new Terminal({ stdin: process.stdin, stdout: process.stdout, stderr: process.stderr, env: process.env });
  async function* lines() { for (let at = 0; ; at++) yield Buffer.from('line ' + at + '\\n'); }
  await terminal.printAll(lines());
  terminal.print('nobody reads this');
  await terminal.flush();
  process.exitCode = terminal.resultsClosed.aborted ? 7 : 8;
`;

test('ends quietly with its own exit code when the pipe is closed (| head)', async () => {
  const child = spawn(process.execPath, ['--no-warnings', '--input-type=module', '-e', endless], {
    stdio: ['ignore', 'pipe', 'pipe'],
    // If the test fails, the program never ends by itself.
    timeout: 4_000,
    killSignal: 'SIGKILL',
  });
  let complaints = '';
  child.stderr.on('data', (chunk: Buffer) => (complaints += chunk.toString()));
  await once(child.stdout, 'data');
  child.stdout.destroy();
  const [code] = (await once(child, 'close')) as unknown[];
  expect({ code, complaints }).toEqual({ code: 7, complaints: '' });
});

test('flushes all output before the process exits', async () => {
  const program = `
    import { Terminal } from ${JSON.stringify(source)};
    const terminal = new Terminal({ stdin: process.stdin, stdout: process.stdout, stderr: process.stderr, env: process.env });
    terminal.print('x'.repeat(3_000_000) + 'end');
    await terminal.flush();
    process.exit(0);
  `;
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], {
    maxBuffer: 2 ** 24,
  });
  expect(stdout.length).toBe(3_000_003);
});

test.each([
  [
    'a sentence',
    '  warning: the data on cp3 is set aside, and then replaced',
    '  warning: the data on cp3 is set\n    aside, and then replaced\n',
  ],
  [
    "a table's row",
    '  1 stop  cp1  API server, controller-manager, scheduler',
    '  1 stop  cp1  API server,\n               controller-manager,\n               scheduler\n',
  ],
  [
    'the text around a command',
    'warning: the database is damaged; run kubectl etcd salvage --node cp1 --restore; then look again',
    'warning: the database is damaged; run\n  kubectl etcd salvage --node cp1 --restore;\n  then look again\n',
  ],
  [
    'no command',
    advise`$ systemctl daemon-reload && systemctl restart kubelet`,
    'systemctl daemon-reload && systemctl restart kubelet\n',
  ],
])('breaks %s of a plan at spaces, but only on a terminal', (_, line, wrapped) => {
  for (const terminals of [['stdout', 'stderr'], []] as const) {
    const { terminal, written } = openScreen({ terminals, columns: 40 });
    terminal.note(line, { isPlan: true });
    terminal.printPlan(advise`${line}\n`);
    const expected = terminals.length === 0 ? `${String(line)}\n` : wrapped;
    expect(written).toEqual({ stdout: expected, stderr: expected });
  }
});

test('prints a doubt once, and turns only exit code 0 into 3', () => {
  const { terminal, written } = openScreen();
  terminal.note('a remark');
  expect(terminal.exitCodeAfterDoubts(0)).toBe(0);
  terminal.doubt('cp2 was not asked');
  terminal.doubt('cp2 was not asked');
  expect(written).toEqual({ stdout: '', stderr: 'a remark\nwarning: cp2 was not asked\n' });
  expect([0, 1, 4, 5].map((exit) => terminal.exitCodeAfterDoubts(exit))).toEqual([3, 1, 4, 5]);
});
