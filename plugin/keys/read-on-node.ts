import { snapshotOpenPath, valueDecodeResult, type ValueToDecode } from '../../core/backup/open-messages.ts';
import { Failure, messageOf } from '../../core/failure.ts';
import { failureFromRecord } from '../../core/protocol/failure-record.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../core/protocol/json-lines.ts';
import {
  nodesWithAgent,
  openSession,
  type ClusterNodeInfo,
  type ClusterConnection,
} from '../connect/agent/connection.ts';
import type { CommandInput } from '../connect/context.ts';
import { Progress } from '../report/progress.ts';
import { decodeKeyAsUtf8 } from './reader.ts';

export interface StoredValue {
  /** One character per byte. */
  readonly key: string;
  readonly value: Buffer;
}

/**
 * Reads the values through a scratch API server, on the first node that can run one.
 * @param options.definitions the CRDs of any custom resources among the values.
 * @returns each value's JSON, or the reason why it couldn't be read.
 */
export async function decodeValuesOnNode(
  values: readonly StoredValue[],
  { definitions, context, open }: CommandInput<object> & { readonly definitions: readonly StoredValue[] },
): Promise<readonly (Buffer | string)[]> {
  const { terminal, signal } = context;
  using _progress = new Progress(terminal, 'starting a scratch API server to read the objects');
  let why: string | undefined;
  const note = (thrown: unknown): undefined => {
    if (!(thrown instanceof Failure) || signal.aborted) throw thrown;
    why ??= messageOf(thrown);
  };
  const connection = await open().catch(note);
  for (const node of connection === undefined ? [] : nodesWithAgent(connection)) {
    const answers = connection && (await readOn(connection, node).catch(note));
    if (answers !== undefined) return answers;
  }
  return values.map(() => `no scratch API server could read it: ${why ?? 'no node has an agent'}`);

  async function readOn(through: ClusterConnection, node: ClusterNodeInfo): Promise<readonly (Buffer | string)[]> {
    using session = await openSession(through, node, signal);
    const { bytes } = await session.stream(snapshotOpenPath.values, signal, { method: 'POST', bytes: lines() });
    const answers: (Buffer | string)[] = [];
    for await (const answer of parseJsonLines(bytes, valueDecodeResult, { what: 'the objects', node: node.name })) {
      if (answer.event === 'failed') throw failureFromRecord(answer.failure, node.name);
      answers.push(answer.event === 'read' ? Buffer.from(answer.json) : answer.why);
    }
    if (answers.length !== values.length) throw truncatedResponseFailure('reading the objects', node.name);
    return answers;
  }

  // eslint-disable-next-line @typescript-eslint/require-await -- a request body is an async iterable
  async function* lines(): AsyncGenerator<Buffer, void, undefined> {
    for (const [at, each] of [...definitions, ...values].entries()) {
      const isDefinition = at < definitions.length;
      const line: ValueToDecode = { key: decodeKeyAsUtf8(each), base64: each.value.toString('base64'), isDefinition };
      yield Buffer.from(`${JSON.stringify(line)}\n`);
    }
  }
}
