import type { InputStream } from './terminal.ts';

/** The terminal of this process, whatever its standard input is. @returns undefined if it has none. */
export function openKeyboard(): InputStream | undefined {
  // Loaded only now: every command imports this file at its start.
  const [{ openSync }, { ReadStream }] = [process.getBuiltinModule('node:fs'), process.getBuiltinModule('node:tty')];
  try {
    return new ReadStream(openSync(process.platform === 'win32' ? '\\\\.\\CONIN$' : '/dev/tty', 'r+'));
  } catch {
    return undefined;
  }
}
