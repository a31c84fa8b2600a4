import { randomUUID } from 'node:crypto';
import { Duplex, Readable, Writable } from 'node:stream';
import type { SshConnection } from './connection.ts';

export type CommandRunner = Pick<SshConnection, 'open' | 'run'>;

/** Drops what the shell's start-up files print before each command's own output. */
export function skippingGreeting(connection: CommandRunner): CommandRunner {
  const marker = randomUUID();
  const line = `${marker}\n`;
  return {
    run: async (command, input) => {
      const result = await connection.run(`echo ${marker}; ${command}`, input);
      const at = result.stdout.indexOf(line);
      return at === -1 ? result : { ...result, stdout: result.stdout.slice(at + line.length) };
    },
    open: async (command) => {
      const stream = await connection.open(`echo ${marker}; ${command}`);
      // Reading reports the error.
      stream.on('error', () => undefined);
      const writable = new Writable({
        write: (chunk: Buffer, _encoding, done) => void stream.write(chunk, () => done()),
        final: (done) => void stream.end(() => done()),
      });
      const readable = Readable.from(bytesAfter(line, stream), { objectMode: false });
      return Duplex.from({ readable, writable }).once('close', () => stream.destroy());
    },
  };
}

async function* bytesAfter(line: string, stream: Duplex): AsyncGenerator<Buffer> {
  let skipped: Buffer | undefined = Buffer.alloc(0);
  for await (const chunk of stream.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
    if (skipped === undefined) {
      yield chunk;
      continue;
    }
    skipped = Buffer.concat([skipped.subarray(-line.length), chunk]);
    const at = skipped.indexOf(line);
    if (at === -1) continue;
    yield skipped.subarray(at + line.length);
    skipped = undefined;
  }
}
