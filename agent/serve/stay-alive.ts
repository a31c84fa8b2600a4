/**
 * A safety net: logs a promise rejection that nobody handles, instead of letting Node end the agent, perhaps in the middle of a restore. Each such
 * line is a bug. An uncaught exception still ends the process: it may have left any state behind, and the journal lets the next agent continue.
 */
export function stayAlive(say: (line: string) => void): void {
  process.on('unhandledRejection', (reason) => {
    say(`unhandled rejection: ${reason instanceof Error ? (reason.stack ?? reason.message) : String(reason)}`);
  });
  // The reader of the log may go away: journald restarts, or a disk fills up.
  for (const log of [process.stdout, process.stderr]) log.on('error', () => undefined);
}
