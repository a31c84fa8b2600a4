import type { Duplex } from 'node:stream';
import type { Message } from '../../../core/advice.ts';
import { Failure, messageOf } from '../../../core/failure.ts';
import script from './arrive.sh';
import type { PackedProgram } from './packed-program.ts';

export const agentProgramsDirectory = '/var/lib/kubectl-etcd/program';

/** The command to run as root on the node. Pass its stdio to `deliver`. */
export function programReceiverCommand(name: string, folder = agentProgramsDirectory): string[] {
  return ['/bin/sh', '-c', script.replace(/^ *#.*\n/gm, ''), 'kubectl-etcd', folder, name];
}

export interface ProgramUpload {
  readonly node: string;
  /** The standard streams of `programReceiverCommand` on the node. */
  readonly stream: Duplex;
  /** @param machine the architecture, from `uname -m`. */
  readonly programFor: (machine: string) => Promise<PackedProgram>;
  readonly onProgress?: (sentBytes: number, totalBytes: number) => void;
  /** The advice after a failure, if there is more to say than to try again. */
  readonly next?: Message;
}

/**
 * Sends a node the parts of the program that it lacks. The node verifies them, and cleans up after a failure.
 * @returns whether anything was sent.
 * @throws {Failure} `program-not-delivered`, with the node's error.
 */
export async function uploadProgram({ node, stream, programFor, onProgress, next }: ProgramUpload): Promise<boolean> {
  const lines = readStreamLines(stream);
  try {
    const program = await programFor(await parseAnswer(lines, /^machine (\S+)$/));
    await write(stream, `${program.listSha256} ${program.nodeSha256}\n`);
    const wanted = await parseAnswer(lines, /^(there|rest|all)$/);
    if (wanted !== 'there') {
      const { sizeBytes, read } = wanted === 'all' ? await program.all() : await program.rest();
      await write(stream, `${sizeBytes}\n`);
      let sentBytes = 0;
      for await (const piece of read()) {
        await write(stream, piece);
        onProgress?.((sentBytes += piece.length), sizeBytes);
      }
      await parseAnswer(lines, /^(arrived)$/);
    }
    await write(stream, '\n').catch(() => undefined);
    return wanted !== 'there';
  } catch (thrown) {
    if (thrown instanceof Failure && thrown.node === undefined) throw thrown;
    throw new Failure({
      reason: 'program-not-delivered',
      what: "could not install the agent's program on this node",
      node,
      why: thrown instanceof Failure ? (thrown.why ?? thrown.what) : messageOf(thrown),
      next: next ?? 'to try again, run the same command',
      cause: thrown,
    });
  } finally {
    // Ignore errors caused by closing the stream.
    stream.on('error', () => undefined);
    stream.destroy();
  }
}

/** Resolves once the bytes are flushed. Listens for 'close', because a pending write's callback may never fire then. */
function write(stream: Duplex, bytes: Buffer | string): Promise<void> {
  return new Promise((resolve, reject) => {
    const closed = () => reject(stream.errored ?? new Error('the connection was closed'));
    if (stream.destroyed) return closed();
    stream.once('close', closed);
    stream.write(bytes, (error) => {
      stream.off('close', closed);
      if (error) reject(error);
      else resolve();
    });
  });
}

async function parseAnswer(lines: AsyncGenerator<string>, expected: RegExp): Promise<string> {
  const line = await lines.next();
  const found = line.done === true ? undefined : expected.exec(line.value)?.[1];
  if (found === undefined) throw new Error(`the node answered ${JSON.stringify(line.value ?? 'nothing')}`);
  return found;
}

export async function* readStreamLines(stream: Duplex): AsyncGenerator<string> {
  let text = '';
  for await (const chunk of stream.iterator({ destroyOnReturn: false })) {
    text += String(chunk);
    const lines = text.split('\n');
    text = (lines.pop() ?? '').slice(0, 4_096);
    yield* lines;
  }
}
