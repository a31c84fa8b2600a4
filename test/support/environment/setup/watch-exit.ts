const exitTimeoutMs = 10_000;

/** A failed test may leave a server running. Jest would wait for it forever, and CI would never print its summary. */
export default function watchExit({ watch, watchAll }: Readonly<Record<'watch' | 'watchAll', boolean>>): void {
  if (watch || watchAll) return;
  setTimeout(() => {
    process.stderr.write(
      `ending Jest, because a test has left these open: ${process.getActiveResourcesInfo().join()}\n`,
    );
    // Jest sets the exit code in its own handler.
    process.exit();
  }, exitTimeoutMs).unref();
}
