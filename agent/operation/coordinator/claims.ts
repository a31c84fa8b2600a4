import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type * as v from 'valibot';
import { advise, exitCode, Failure } from '../../../core/base/errors/failure.ts';
import {
  type CoordinatorClaim,
  isNewerClaim,
  coordinatorClaim,
} from '../../../core/cluster/operation/coordinator-messages.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import { replaceFile } from '../../../core/base/files/durable.ts';
import type { OperationStore } from '../store.ts';

export const coordinatorClaimFileName = 'claim.json';

/**
 * Stores the latest claim to coordinate an operation. The claim has its own file beside the journal.
 */
export class CurrentCoordinatorStore {
  readonly #store: OperationStore;
  readonly #updateQueue = new SerialQueue();
  #latest: { readonly id: string; readonly claim: CoordinatorClaim } | undefined;

  constructor(store: OperationStore) {
    this.#store = store;
  }

  async latest(id: string): Promise<CoordinatorClaim | undefined> {
    return this.#latest?.id === id
      ? this.#latest.claim
      : await readStateFile(this.#claimFilePath(id), coordinatorClaim);
  }

  /**
   * Accepts and records a claim, unless a newer claim has already been recorded.
   * @throws {Failure} `taken-over`.
   */
  async admit(id: string, claim: CoordinatorClaim): Promise<void> {
    await this.#updateQueue.run(async () => {
      const currentClaim = await this.latest(id);
      if (currentClaim !== undefined && isNewerClaim(currentClaim, claim)) {
        throw coordinatorReplacedFailure(id, currentClaim.by);
      }
      this.#latest = { id, claim };
      if (currentClaim === undefined || isNewerClaim(claim, currentClaim)) {
        await writeStateFile(this.#claimFilePath(id), claim);
      }
    });
  }

  #claimFilePath(id: string): string {
    return join(this.#store.folderOf(id), coordinatorClaimFileName);
  }
}

export function coordinatorReplacedFailure(id: string, newCoordinator: string): Failure {
  return new Failure({
    reason: 'taken-over',
    what: `another command has taken over ${id}, and ${newCoordinator} now runs that operation`,
    next: advise`$ kubectl etcd operation show ${id}`,
    exit: exitCode.resumable,
  });
}

/**
 * Writes a state file, ignoring errors so that a full disk can't block a rollback. Losing a state file is safe, because
 * the journal alone ensures that each step runs only once, and never during a rollback.
 */
export async function writeStateFile(path: string, value: unknown): Promise<void> {
  await replaceFile(path, JSON.stringify(value), { partPath: `${path}.part`, syncs: 'nothing' }).catch(() => undefined);
}

/** @returns undefined if the file is missing or damaged. */
export async function readStateFile<Schema extends v.GenericSchema>(
  path: string,
  schema: Schema,
): Promise<v.InferOutput<Schema> | undefined> {
  return await readFile(path, 'utf8')
    .then((text) => decodeJson(schema, text, { what: path }))
    .catch(() => undefined);
}
