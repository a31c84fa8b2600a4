import { appendFile, rename, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from '@jest/globals';
import { lastErrorInLog, lastFailureInLog } from '../../../../agent/runtime/logs/last-error.ts';
import { readLog } from '../../../../agent/runtime/logs/log-file.ts';
import { containerLogDecoder, plainLogDecoder } from '../../../../agent/runtime/logs/log-lines.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

let folder = '';
let path = '';
beforeEach(() => {
  folder = temporaryFolder();
  path = join(folder, '0.log');
});

const never = new AbortController().signal;
async function tail(tailLines: number | undefined): Promise<string> {
  let text = '';
  for await (const chunk of readLog({
    newest: async () => Promise.resolve(path),
    decoder: plainLogDecoder,
    tailLines,
    follow: false,
    signal: never,
  })) {
    text += String(chunk);
  }
  return text;
}

test.each([
  ['a\nb\nc\n', undefined, 'a\nb\nc\n'],
  ['a\nb\nc\n', 2, 'b\nc\n'],
  ['a\nb\nc\n', 9, 'a\nb\nc\n'],
  ['a\nb\nc', 1, 'c\n'],
  ['a\n', 0, ''],
  ['\n\n\n', 2, '\n\n'],
  ['', 5, ''],
])('returns the last lines of the log %j, with the line limit %p', async (content, lines, expected) => {
  await writeFile(path, content);
  expect(await tail(lines)).toBe(expected);
});

test('tails a log that spans many blocks', async () => {
  const lines = Array.from({ length: 20_000 }, (_, index) => `line ${index}`);
  await writeFile(path, `${lines.join('\n')}\n`);
  expect(await tail(15_000)).toBe(`${lines.slice(-15_000).join('\n')}\n`);
  await writeFile(path, `${'x'.repeat(65_535)}\n\n`);
  expect(await tail(1)).toBe('\n');
});

test('fails with the reason "no-log" if the log file is missing', async () => {
  await expect(tail(1)).rejects.toMatchObject({ reason: 'no-log' });
});

describe('following a log', () => {
  test("continues through appends, rotation, truncation and a switch to the next container's log", async () => {
    await writeFile(path, 'old\none\n');
    let newest = path;
    const end = new AbortController();
    let text = '';
    const reading = (async () => {
      for await (const chunk of readLog({
        newest: async () => Promise.resolve(newest),
        decoder: plainLogDecoder,
        tailLines: 1,
        follow: true,
        signal: end.signal,
      })) {
        text += String(chunk);
      }
    })();
    const until = async (wanted: string) => {
      for (let tries = 0; text !== wanted && tries < 500; tries += 1) {
        await new Promise((resolve) => setTimeout(resolve, 10));
      }
      expect(text).toBe(wanted);
    };
    await until('one\n');
    await appendFile(path, 'two\nthr');
    await until('one\ntwo\n');
    await appendFile(path, 'ee\n');
    await until('one\ntwo\nthree\n');
    await rename(path, `${path}.rotated`);
    await writeFile(path, 'four\n');
    await until('one\ntwo\nthree\nfour\n');
    await truncate(path);
    await appendFile(path, '5\n');
    await until('one\ntwo\nthree\nfour\n5\n');
    await writeFile(join(folder, '1.log'), 'six\n');
    newest = join(folder, '1.log');
    await until('one\ntwo\nthree\nfour\n5\nsix\n');
    end.abort();
    await reading;
  }, 20_000);
});

const stamp = '2026-11-21T10:00:00.123456789Z';
test.each([
  ['lines in CRI format', `${stamp} stderr F a\n${stamp} stdout F b\n`, 'a\nb\n'],
  ['a line split into parts', `${stamp} stderr P a\n${stamp} stdout F x\n${stamp} stderr F b\n`, 'x\nab\n'],
  ['an empty line', `${stamp} stderr F \n`, '\n'],
  ["lines in Docker's JSON format", '{"log":"a\\n","stream":"stderr","time":"x"}\n', 'a\n'],
  [
    'bytes that are not UTF-8',
    Buffer.concat([Buffer.from(`${stamp} stderr F `), Buffer.from([0xff, 0xc3, 0xa9]), Buffer.from('\n')]),
    Buffer.from([0xff, 0xc3, 0xa9, 10]),
  ],
  ['a line in no known format', 'plain\n', 'plain\n'],
])('decodes a container log with %s', (_, raw, text) => {
  for (const size of [1, 7, 1000]) {
    const decoder = containerLogDecoder();
    const bytes = Buffer.from(raw);
    const out: Buffer[] = [];
    for (let at = 0; at < bytes.length; at += size) out.push(decoder.push(bytes.subarray(at, at + size)));
    expect(Buffer.concat([...out, decoder.end()])).toEqual(Buffer.from(text));
  }
});

describe('finding out from the log why etcd stopped', () => {
  const zap = (level: string, msg: string, more: object = {}) =>
    JSON.stringify({ level, ts: stamp, caller: 'x.go:1', msg, ...more });
  /** A line in the format of --log-format=console. */
  const text = (...fields: string[]) => ['2026-11-21T17:49:35.000112Z', ...fields].join('\t');
  test.each([
    [
      'returns a fatal JSON log line with its error',
      [zap('info', 'a'), zap('fatal', 'discovery failed', { error: 'cannot listen' }), 'goroutine 1'],
      'discovery failed: cannot listen',
    ],
    [
      "prefers a panic's JSON log line to Go's panic message",
      [
        zap('panic', 'failed to open WAL', { error: 'walpb: crc mismatch' }),
        'panic: failed to open WAL',
        '',
        'goroutine 1',
      ],
      'failed to open WAL: walpb: crc mismatch',
    ],
    ['prefers a fatal line to a later error line', [zap('fatal', 'first'), zap('error', 'later')], 'first'],
    [
      'reports a shutdown signal rather than an earlier error',
      [zap('error', 'rejected'), zap('info', 'received signal; shutting down', { signal: 'terminated' })],
      'stopped by a signal',
    ],
    [
      'returns a critical line in the format of etcd 3.4',
      [
        '2026-11-21 10:00:00.000000 I | embed: x',
        '2026-11-21 10:00:00.000000 C | etcdmain: member 1 has already been bootstrapped',
      ],
      'member 1 has already been bootstrapped',
    ],
    // etcd 3.4 shutting down.
    [
      'ignores the errors that etcd 3.4 logs after a shutdown signal',
      [
        '2026-12-24 05:16:03.900000 N | pkg/osutil: received terminated signal, shutting down...',
        '2026-12-24 05:16:04.002536 E | rafthttp: failed to read ba878e30d8aef98 on stream MsgApp v2 (context canceled)',
        '2026-12-24 05:16:04.049936 E | rafthttp: failed to find member ba878e30d8aef98 in cluster f5078bd1b72f742c',
      ],
      'stopped by a signal',
    ],
    [
      'returns a fatal line in console format, skipping stack traces',
      [
        text('error', 'embed/etcd.go:581', 'creating peer listener failed', '{"error": "cannot listen"}'),
        'go.etcd.io/etcd/server/v3/embed.configurePeerListeners',
        text('fatal', 'etcdmain/etcd.go:204', 'discovery failed', '{"error": "cannot\\tlisten", "tries": 2}'),
        'go.etcd.io/etcd/server/v3/etcdmain.startEtcdOrProxyV2',
        '\t/go/server/etcdmain/etcd.go:204',
      ],
      'discovery failed: cannot listen',
    ],
    [
      'returns a panic line in console format',
      [text('panic', 'raft', 'raft/log.go:324', 'tocommit(29) is out of range')],
      'tocommit(29) is out of range',
    ],
    [
      'reports a shutdown signal in console format',
      [
        text('error', 'a.go:1', 'b'),
        text('info', 'osutil/x.go:6', 'received signal; shutting down', '{"signal": "x"}'),
      ],
      'stopped by a signal',
    ],
    [
      'ignores an info line that has an error field',
      [text('info', 'a.go:1', 'serving', '{"error": "none"}')],
      undefined,
    ],
    [
      'returns the message about an unknown flag',
      ['flag provided but not defined: -wrong', "Try 'etcd --help' for more information."],
      'flag provided but not defined: -wrong',
    ],
    [
      'returns the message of a Go runtime panic',
      ['panic: runtime error: index out of range', 'goroutine 1'],
      'runtime error: index out of range',
    ],
    ['finds no reason in info lines', [zap('info', 'serving')], undefined],
    ['finds no reason in an empty log', [], undefined],
  ])('%s', (_what, lines, reason) => {
    expect(lastErrorInLog(lines)).toBe(reason);
  });

  test('does not blame an earlier error if etcd was killed from outside', () => {
    const error = zap('error', 'failed to update storage version');
    const killed = 'etcd.service: Main process exited, code=killed, status=9/KILL';
    const exited = 'etcd.service: Main process exited, code=exited, status=1/FAILURE';
    expect(lastErrorInLog([error], 137)).toBeUndefined();
    expect(lastErrorInLog([error, exited, killed])).toBeUndefined();
    expect(lastErrorInLog([killed, error, exited], 1)).toBe('failed to update storage version');
    const shutdown = [zap('info', 'received signal; shutting down'), zap('error', 'http: Server closed')];
    expect(lastErrorInLog([error, ...shutdown], 0)).toBe('stopped by a signal');
    expect(lastFailureInLog([error, ...shutdown], 0)).toBeUndefined();
    expect(lastFailureInLog([error], 1)).toEqual(expect.any(String));
  });

  test('does not blame the signal that ended an earlier run', () => {
    expect(lastErrorInLog([zap('info', 'received signal; shutting down'), zap('info', 'Running: ')])).toBeUndefined();
  });

  test('does not blame an earlier signal for a start that failed before etcd logged anything', () => {
    const signal = zap('info', 'received signal; shutting down');
    expect(lastErrorInLog([signal, 'etcd.service: Failed to load environment files: No such file'])).toBeUndefined();
    expect(lastErrorInLog([signal], 127)).toBeUndefined();
    expect(lastErrorInLog([signal], 143)).toBe('stopped by a signal');
  });

  test('truncates a long reason', () => {
    expect(lastErrorInLog([zap('fatal', `${'long '.repeat(200)}cause`)])).toMatch(/^long.{140,151}cause$/);
  });
});
