import { keyApi } from '../../../core/api/routes/keys.ts';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { parseEncryptedValueHeader } from '../../../core/data/kubernetes/encryption.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import type { AgentSession } from '../../connect/agent/agent-session.ts';
import { creationTimeText, type KeyReader, type KeyWithValue, type ListedKey } from '../../keys/reader.ts';
import type { KeyStateAtRevision, KeyVersion } from './timeline.ts';

/**
 * A version's plain value. Secrets in backups are still encrypted at rest, so the agent decrypts them if it has the key
 * and the user has permission.
 */
export async function decryptedValue(
  version: Pick<KeyVersion, 'key' | 'value'>,
  session: AgentSession,
  signal: AbortSignal,
): Promise<Buffer> {
  const value = version.value?.() ?? Buffer.alloc(0);
  if (parseEncryptedValueHeader(value) === undefined) return value;
  const request = keyApi.inspect.request({ body: { key: version.key, value: value.toString('base64') } });
  const inspection = await catchFailure(session.ask(request, { timeoutMs: 15_000, signal }));
  signal.throwIfAborted();
  return inspection instanceof Failure || inspection.decrypted === undefined
    ? value
    : Buffer.from(inspection.decrypted, 'base64');
}

/**
 * Lets `put-back` read the keys as they were at a past revision. A key whose value is unknown is listed with an empty
 * value.
 */
export class HistoricalKeyReader implements KeyReader {
  readonly title: string;
  readonly #states: ReadonlyMap<string, KeyStateAtRevision>;
  readonly #read: (version: KeyVersion) => Promise<Buffer>;

  constructor(title: string, states: readonly KeyStateAtRevision[], read: (version: KeyVersion) => Promise<Buffer>) {
    this.title = title;
    this.#states = new Map(states.map((state) => [state.key, state]));
    this.#read = read;
  }

  async *keys(prefixes: readonly string[]): AsyncGenerator<ListedKey, void, undefined> {
    for (const { key, version } of this.#states.values()) {
      if (prefixes.some((prefix) => key.startsWith(prefix))) {
        yield await Promise.resolve({ key, createRevision: 0, modRevision: version?.revision ?? 0 });
      }
    }
  }

  async *keysWithValues(prefixes: readonly string[]): AsyncGenerator<KeyWithValue, void, undefined> {
    yield* this.withValues(await Array.fromAsync(this.keys(prefixes)));
  }

  async *keysWithTimes(prefixes: readonly string[]) {
    for await (const key of this.keysWithValues(prefixes)) yield { ...key, created: creationTimeText(key.value) };
  }

  async *withValues(listedKeys: readonly ListedKey[]): AsyncGenerator<KeyWithValue, void, undefined> {
    for (const listedKey of listedKeys) {
      const version = this.#states.get(listedKey.key)?.version;
      yield { ...listedKey, value: version === undefined ? Buffer.alloc(0) : await this.#read(version) };
    }
  }

  async find(keys: readonly string[]): Promise<KeyWithValue | undefined> {
    const listedKeys = (await Array.fromAsync(this.keys(keys))).filter(({ key }) => keys.includes(key));
    const newest = listedKeys.sort((a, b) => a.modRevision - b.modRevision).slice(-1);
    return (await Array.fromAsync(this.withValues(newest)))[0];
  }

  command(): string {
    return quotedCommand`kubectl etcd history --deleted`;
  }
}
