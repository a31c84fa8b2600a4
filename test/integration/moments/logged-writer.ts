/** Writes to a local cluster without a pause, and logs each acknowledged write with its time and the state after it. */
import { setTimeout as sleep } from 'node:timers/promises';
import { SeededRandom } from '../../bench/seeded-random.ts';
import { base64, callEtcd, type Callable } from '../../support/local/call-etcd.ts';
import type { LocalCluster } from '../../support/local/local-cluster.ts';

/** Each key's value, followed by its lease if it has one. */
export type State = Readonly<Record<string, string>>;

export interface LoggedWrite {
  readonly sentMs: number;
  readonly acknowledgedMs: number;
  /** etcd's revision in the reply. */
  readonly revision: number;
  readonly state: State;
}

const prefix = '/log/';
const counterKey = `${prefix}counter`;

export class LoggedWriter {
  readonly log: LoggedWrite[] = [];
  readonly #cluster: LocalCluster;
  readonly #random = new SeededRandom('moments');
  #memberIndex = 0;
  #count = 0;

  constructor(cluster: LocalCluster) {
    this.#cluster = cluster;
  }

  /** Puts and deletes keys. Every second, it adds a key with a new lease, and it revokes a random older lease. */
  async run(signal: AbortSignal): Promise<void> {
    const leases: string[] = [];
    for (let round = 1; !signal.aborted; round += 1) {
      const index = this.#random.below(40);
      await this.#put(`${prefix}key-${index}`, {
        deletes: `${prefix}key-${(index + 1 + this.#random.below(39)) % 40}`,
      });
      if (round % 15 === 0) {
        const lease = String(1_000 + round);
        await this.#call('lease/grant', { ID: lease, TTL: 3_600 }, /already exists/);
        await this.#put(`${prefix}leased-${lease}`, { lease });
        leases.push(lease);
        if (leases.length > 5) await this.#revoke(leases.splice(this.#random.below(leases.length), 1).join());
      }
      await sleep(50);
    }
  }

  /** Discards etcd's history, as an API server does. */
  async compact(beforeMs: number): Promise<void> {
    const write = this.log.findLast(({ acknowledgedMs }) => acknowledgedMs < beforeMs);
    if (write !== undefined) await this.#call('kv/compaction', { revision: write.revision }, /compacted/);
  }

  async #put(key: string, { deletes, lease }: { readonly deletes?: string; readonly lease?: string }): Promise<void> {
    const value = String(this.#count + 1);
    const request = {
      // A write whose reply was lost is sent again, and must not be applied twice.
      compare: [{ key: base64(counterKey), target: 'VERSION', version: this.#count }],
      success: [
        { requestPut: { key: base64(counterKey), value: base64(value) } },
        { requestPut: { key: base64(key), value: base64(value), lease } },
        ...(deletes === undefined ? [] : [{ requestDeleteRange: { key: base64(deletes) } }]),
      ],
    };
    const changes = { [counterKey]: value, [key]: lease === undefined ? value : `${value} ${lease}` };
    await this.#write(() => this.#call('kv/txn', request), changes, deletes);
    this.#count += 1;
  }

  async #revoke(lease: string): Promise<void> {
    await this.#write(() => this.#call('lease/revoke', { ID: lease }, /not found/), {}, `${prefix}leased-${lease}`);
  }

  async #write(send: () => Promise<number | undefined>, changes: State, deletedKey: string | undefined): Promise<void> {
    const sentMs = Date.now();
    const previous = this.log.at(-1);
    const revision = (await send()) ?? (previous?.revision ?? 0) + 1;
    const state = Object.fromEntries(
      Object.entries({ ...previous?.state, ...changes }).filter(([key]) => key !== deletedKey),
    );
    this.log.push({ sentMs, acknowledgedMs: Date.now(), revision, state });
  }

  /**
   * Tries one member after another until the request succeeds.
   * @param alreadyDone the error that shows that an earlier attempt got through. The result is then undefined.
   */
  async #call(method: string, body: object, alreadyDone?: RegExp): Promise<number | undefined> {
    const { members } = this.#cluster;
    for (const endMs = Date.now() + 60_000; ; this.#memberIndex += 1) {
      const member = this.#cluster.member(`n${1 + (this.#memberIndex % members.length)}`);
      try {
        return Number((await callEtcd<{ header: { revision: string } }>(member, method, body, 1_000)).header.revision);
      } catch (error) {
        if (alreadyDone?.test(String(error)) === true) return undefined;
        if (Date.now() > endMs) throw error;
        await sleep(50);
      }
    }
  }
}

/** What an etcd has of the writer's keys, and the IDs of all its leases. */
export async function readState(
  etcd: Callable,
): Promise<{ readonly state: State; readonly leases: readonly string[] }> {
  const text = (encoded: string) => Buffer.from(encoded, 'base64').toString();
  const range = { key: base64(prefix), rangeEnd: base64('/log0') };
  const { kvs = [] } = await callEtcd<{ kvs?: { key: string; value: string; lease?: string }[] }>(
    etcd,
    'kv/range',
    range,
  );
  const { leases = [] } = await callEtcd<{ leases?: { ID: string }[] }>(etcd, 'lease/leases', {});
  const entries = kvs.map(
    ({ key, value, lease }) => [text(key), [text(value), ...(lease ? [lease] : [])].join(' ')] as const,
  );
  return { state: Object.fromEntries(entries), leases: leases.map(({ ID }) => ID) };
}
