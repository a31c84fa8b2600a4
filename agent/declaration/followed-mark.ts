/** The key in etcd that tells agents without a register that their DaemonSet came with a snapshot. See DESIGN.md. */
import { KeyValueParser } from '../../core/database/key-value.ts';
import type { ObjectVersion } from '../api-server/agents-namespace.ts';
import type { MemberClient } from '../etcd/member-client.ts';
import { digestOf } from './follow-object.ts';
import { revisionIn } from './restored-values.ts';

const answerWithinMs = 5_000;

type Etcd = Pick<MemberClient, 'keyValue' | 'put'> & {
  readonly status: (timeoutMs: number) => Promise<{ readonly header: { readonly clusterId: string } }>;
};

/** Every method throws a GrpcError if etcd doesn't answer. */
export class FollowedMark {
  readonly #etcd: Etcd;
  readonly #key: string;
  readonly #subject: string;

  /** @param clusterUid keeps apart the clusters that share one etcd. */
  constructor(etcd: Etcd, clusterUid: string, { uid, content }: ObjectVersion) {
    this.#etcd = etcd;
    this.#key = `kubectl-etcd/followed/${clusterUid}`;
    this.#subject = `${digestOf([uid, revisionIn(content)])} in `;
  }

  /** Whether agents have followed this DaemonSet, with this `backups.revision`, in another etcd cluster. */
  async isFromOtherEtcd(): Promise<boolean> {
    const stored = await this.#stored();
    return stored.startsWith(this.#subject) && stored !== (await this.#own());
  }

  async write(): Promise<void> {
    const own = await this.#own();
    if ((await this.#stored()) !== own) await this.#etcd.put(this.#key, own, answerWithinMs);
  }

  async #own(): Promise<string> {
    return this.#subject + (await this.#etcd.status(answerWithinMs)).header.clusterId;
  }

  async #stored(): Promise<string> {
    const found = await this.#etcd.keyValue(Buffer.from(this.#key), answerWithinMs);
    const parser = new KeyValueParser();
    if (found === undefined || !parser.parse(found, 0, found.length)) return '';
    return found.toString('utf8', parser.valueStart, parser.valueEnd);
  }
}
