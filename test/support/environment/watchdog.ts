/**
 * A worker thread that watches the test files of one process. If no test starts or ends for too long, it reports what
 * the process is doing and kills it, which fails the file.
 */
import { existsSync, readFileSync, writeSync } from 'node:fs';
import { Session, type Debugger } from 'node:inspector';
import { parentPort } from 'node:worker_threads';

export interface Watch {
  readonly file: string;
  readonly silentForMs: number;
}

const stackTimeoutMs = 2_000;

let timer: NodeJS.Timeout | undefined;
// Each message restarts the timer, except for an empty one, which says that the file has ended.
parentPort?.on('message', (watch: Watch | undefined) => {
  clearTimeout(timer);
  if (watch !== undefined) timer = setTimeout(() => void end(watch), watch.silentForMs);
});

async function end({ file, silentForMs }: Watch): Promise<never> {
  const found = [
    `${file}: no test has begun or ended for ${silentForMs / 1000} s, so its process is killed`,
    ...children().map((child) => `  it runs ${child}`),
    ...(await stack()).map((frame) => `  at ${frame}`),
  ];
  // process.stderr would go through the hung main thread.
  writeSync(2, `${found.join('\n')}\n`);
  process.kill(process.pid, 'SIGKILL');
  throw new Error('killed');
}

function children(): string[] {
  if (!existsSync(`/proc/self/task/${process.pid}/children`)) return [];
  const read = (path: string) => readFileSync(`/proc/${path}`, 'utf8');
  return read(`self/task/${process.pid}/children`)
    .split(' ')
    .flatMap((pid) => {
      try {
        return pid === '' ? [] : [read(`${pid}/cmdline`).replaceAll('\0', ' ')];
      } catch {
        return []; // The child has just exited.
      }
    });
}

/** Returns the main thread's stack, if it is running JavaScript. */
function stack(): Promise<string[]> {
  return new Promise((resolve) => {
    setTimeout(() => resolve([]), stackTimeoutMs);
    const session = new Session();
    session.connectToMainThread();
    session.on('Debugger.paused', ({ params }) => resolve(params.callFrames.map(described)));
    session.post('Debugger.enable');
    session.post('Debugger.pause');
  });
}

function described({ functionName, url, location }: Debugger.CallFrame): string {
  return `${functionName} ${url}:${location.lineNumber + 1}`;
}
