/** Tries the steps of a backup on a store, from this machine and from the nodes. */
import { storeApi } from '../../../core/api/routes/stores.ts';
import { asFailure, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { openStore } from '../../../core/backups/store/open-store.ts';
import { parseStoreUrl } from '../../../core/backups/store/parse-store-url.ts';
import { testStore, type StoreTestResult } from '../../../core/backups/store/test-store.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { ResolvedStore } from '../../stores/store-connections.ts';

/** Allows for some round trips to a distant store, besides the time that the large file gets. */
const testTimeoutMs = 90_000;

export interface StoreTestRow {
  /** Where the test ran: `this machine`, or a node's name. */
  readonly from: string;
  readonly result: StoreTestResult | undefined;
  readonly failure: Failure | undefined;
  /** Why the test was skipped, for example because the directory exists only on the nodes. */
  readonly skipped: string | undefined;
}

function whyOnlyOnNodes({ url, credentials }: ResolvedStore['config']): string | undefined {
  if (parseStoreUrl(url).kind === 'node') return 'it is a directory on the nodes';
  return credentials?.kind === 'node-file' ? 'its credentials are on the nodes' : undefined;
}

export async function testFromThisMachine(
  { config }: ResolvedStore,
  { signal }: CommandContext,
): Promise<StoreTestRow> {
  const testedFrom = 'this machine';
  const skipReason = whyOnlyOnNodes(config);
  if (skipReason !== undefined) return { from: testedFrom, result: undefined, failure: undefined, skipped: skipReason };
  try {
    using deadline = new Deadline(testTimeoutMs, signal);
    const store = await openStore(config, { signal: deadline.signal, onNode: false });
    const result = await testStore(store, deadline.signal).finally(() => store.close());
    return { from: testedFrom, result, failure: undefined, skipped: skipReason };
  } catch (error) {
    signal.throwIfAborted();
    const failure = asFailure(error, { reason: 'store-failed', what: `${config.url} does not work from here` });
    return { from: testedFrom, result: undefined, failure, skipped: skipReason };
  }
}

export async function testFromNodes(
  { config, reference, usesLocalCredentials }: ResolvedStore,
  { context, open }: { readonly context: CommandContext; readonly open: () => Promise<ClusterConnection> },
): Promise<StoreTestRow[]> {
  if (parseStoreUrl(config.url).kind === 'file') return [];
  if (usesLocalCredentials === true) {
    const skipped = "this machine's credentials stay here; add the store to test it from the nodes";
    return [{ from: 'the nodes', result: undefined, failure: undefined, skipped }];
  }
  const { signal } = context;
  let connection: ClusterConnection;
  try {
    connection = await open();
  } catch (error) {
    signal.throwIfAborted();
    const failure = asFailure(error, { reason: 'no-agents', what: 'no node could be reached' });
    return [{ from: 'the nodes', result: undefined, failure, skipped: undefined }];
  }
  const request = { ...storeApi.test.request({ body: { store: reference } }), timeoutMs: testTimeoutMs };
  return [...(await askEachAgent(connection, request, signal))].map(([nodeName, reply]): StoreTestRow => {
    if (reply instanceof Failure) return { from: nodeName, result: undefined, failure: reply, skipped: undefined };
    return { from: nodeName, result: reply, failure: undefined, skipped: undefined };
  });
}

/**
 * Bases the exit code on the nodes' results, because the nodes make the backups. If no node tests the store, as with a
 * local directory, uses this machine's result.
 */
export function exitCodeFor(rows: readonly StoreTestRow[]): ExitCode {
  const nodeRows = rows.filter(({ from, skipped }) => from !== 'this machine' && skipped === undefined);
  const decisiveRows = nodeRows.length === 0 ? rows.filter(({ from }) => from === 'this machine') : nodeRows;
  const failedCount = decisiveRows.filter(({ failure }) => failure !== undefined).length;
  if (failedCount === 0) return exitCode.done;
  return failedCount === decisiveRows.length ? exitCode.failed : exitCode.degraded;
}
