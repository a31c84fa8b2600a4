import { once } from 'node:events';
import { Duplex, Readable, Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import type { ClientChannel } from 'ssh2';
import { commandFailed } from '../failures.ts';

/** A remote command's standard input and output. If it exits non-zero, reading fails with its standard error. */
export function sshChannelToDuplex(channel: ClientChannel, host: string): Duplex {
  const readable = Readable.from(outputOf(channel, host), { objectMode: false });
  return Duplex.from({ readable, writable: inputOf(channel) }).once('close', () => channel.destroy());
}

/**
 * Drops what is written after the command has exited. The channel itself would fail with "premature close", and so hide
 * the command's own error.
 */
function inputOf(channel: ClientChannel): Writable {
  let waiting: (() => void) | undefined;
  const release = () => {
    const done = waiting;
    waiting = undefined;
    done?.();
  };
  channel.once('close', release);
  return new Writable({
    write: (chunk: Buffer, _encoding, done) => {
      waiting = done;
      if (channel.writableEnded) release();
      else channel.write(chunk, release);
    },
    final: (done) => {
      channel.end();
      done();
    },
  });
}

async function* outputOf(channel: ClientChannel, host: string): AsyncGenerator<Buffer> {
  const closed = once(channel, 'close') as Promise<[code?: number | null, signal?: string]>;
  const complaints = text(channel.stderr);
  // Avoid unhandled rejections: if the channel fails, the `yield*` below throws and these promises are never awaited.
  for (const pending of [closed, complaints]) pending.catch(() => undefined);
  yield* channel as AsyncIterable<Buffer>;
  const [code, signal] = await closed;
  if (code === 0) return;
  throw commandFailed(host, (await complaints).trim() || `it exited with ${signal ?? `code ${code ?? 'unknown'}`}`);
}
