/**
 * The parts of node:fs/promises that the agents' records use, done synchronously and without syncing. The files are
 * real. This saves a thread handoff for each call, and makes the order of events the same in every run of a seed.
 */
import * as fs from 'node:fs';

const atOnce =
  <Words extends unknown[], Result>(call: (...words: Words) => Result) =>
  (...words: Words) =>
    new Promise<Result>((resolve) => resolve(call(...words)));

export const quickDisk = {
  mkdir: atOnce(fs.mkdirSync),
  readFile: atOnce(fs.readFileSync),
  rename: atOnce(fs.renameSync),
  rm: atOnce(fs.rmSync),
  stat: atOnce(fs.statSync),
  open: atOnce((path: string, flags: string | number, mode?: number) => {
    // The files of a recovery bundle are opened without blocking, and need a real file handle.
    if (typeof flags === 'number' && (flags & fs.constants.O_NONBLOCK) !== 0) {
      return fs.promises.open(path, flags, mode);
    }
    const file = fs.openSync(path, flags, mode);
    const close = atOnce(() => fs.closeSync(file));
    return {
      writeFile: atOnce((text: string) => fs.writeFileSync(file, text)),
      chmod: atOnce((next: number) => fs.fchmodSync(file, next)),
      write: atOnce((bytes: Buffer, offset: number) => ({ bytesWritten: fs.writeSync(file, bytes, offset) })),
      stat: atOnce((options?: fs.StatOptions) => fs.fstatSync(file, options)),
      sync: () => Promise.resolve(),
      datasync: () => Promise.resolve(),
      close,
      [Symbol.asyncDispose]: close,
    };
  }),
};
