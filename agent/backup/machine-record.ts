/** Notices that the agent's state was copied to another machine. Such a copy must not delete the original's backups. */
import { hash } from 'node:crypto';
import { join } from 'node:path';
import * as v from 'valibot';
import type { MachineChange } from '../../core/backups/node-state.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';
import { isOperationIdOfKind } from '../../core/cluster/operation/kinds.ts';
import { isAnswered, newMachineId } from '../../core/data/snapshot/answers.ts';
import { decisionNow, nextBackupNumber } from '../../core/data/snapshot/lineage.ts';
import { PersistentCache } from '../host/fs/persistent-cache.ts';
import { listMachineAddresses } from '../host/own-addresses.ts';
import type { NodeOperationService } from '../operation/operations.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import type { BackupHistoryKeeper } from './history.ts';
import { backupRecordsFolder } from './records.ts';

/** A fact that is absent or empty couldn't be read, and so proves nothing. */
const machineSchema = v.object({
  /** A hash of the firmware's UUID, which a hypervisor changes when it clones a machine. */
  hardwareId: v.optional(v.string()),
  /** A hash of /etc/machine-id. */
  systemId: v.optional(v.string()),
  addresses: v.array(v.string()),
  /** Where etcd tells its peers and clients to connect, as `HOST:PORT`. */
  etcdAddresses: v.array(v.string()),
  /** The last `readdress` operation on this node. */
  lastMove: v.optional(v.string()),
});
export type Machine = v.InferOutput<typeof machineSchema>;

const recordSchema = v.object({ ...machineSchema.entries, rebuiltAt: v.optional(v.string()) });

interface Dependencies {
  readonly node: string;
  readonly stateDirectory: string;
  readonly history: Pick<BackupHistoryKeeper, 'current' | 'merge'>;
  readonly isEnrolled: () => boolean;
  readonly readMachine: () => Promise<Machine>;
}

/** Remembers the machine on which this agent first ran. Load the history first. No method fails. */
export class MachineRecord {
  readonly #dependencies: Dependencies;
  readonly #cache: PersistentCache;

  constructor(dependencies: Dependencies) {
    this.#dependencies = dependencies;
    this.#cache = new PersistentCache(join(dependencies.stateDirectory, backupRecordsFolder, 'machine.json'));
  }

  /**
   * Compares this machine with the record, and creates the record if there is none.
   * @param answers the owner's answers. If one is for this change, the record is replaced.
   * @returns the change, unless something explains it.
   */
  async check(answers: readonly string[] = []): Promise<MachineChange | undefined> {
    const { node, history, isEnrolled, readMachine } = this.#dependencies;
    // An agent that isn't enrolled deletes nothing. It may be temporary, and must then leave nothing on its node.
    if (!isEnrolled()) return undefined;
    const machine = { ...(await readMachine()), rebuiltAt: history.current.rebuilt?.at };
    const saved = tryDecodeJson(recordSchema, await this.#cache.get('machine'));
    // A rebuilt cluster inherits the backups, whatever its machines were before.
    const recorded = saved === undefined || saved.rebuiltAt !== machine.rebuiltAt ? machine : expected(saved, machine);
    const differences = describeMachineChange(recorded, machine);
    if (differences.length === 0) {
      await this.#cache.set('machine', JSON.stringify(recorded));
      return undefined;
    }
    // Leave out the facts that come and go, such as a virtual IP, because a CronJob passes the same answer each time.
    const id = newMachineId([node, recorded, differences, machine.hardwareId ?? machine.systemId]);
    if (!answers.includes(id)) return { differences, id };
    if (!isAnswered(history.current, id)) {
      const answer = { id, number: nextBackupNumber(history.current) };
      await history.merge({ ...decisionNow(history.current, Date.now()), answers: [answer] });
    }
    await this.#cache.set('machine', JSON.stringify(machine));
    return undefined;
  }
}

/**
 * Fills in the facts that couldn't be read earlier. After a `readdress`, it takes the new addresses but keeps the IDs,
 * because that command is also how one starts a clone.
 */
function expected<Facts extends Machine>(saved: Facts, current: Facts): Facts {
  const hasMoved = current.lastMove !== undefined && current.lastMove !== saved.lastMove;
  const addressesIn = (field: 'addresses' | 'etcdAddresses') =>
    (hasMoved || saved[field].length === 0 ? current : saved)[field];
  return {
    ...saved,
    // Adopt a hardware ID only on the same system. Otherwise a clone's new one would hide its new machine ID.
    hardwareId: saved.hardwareId ?? (differ(saved.systemId, current.systemId) ? undefined : current.hardwareId),
    systemId: saved.systemId ?? current.systemId,
    addresses: addressesIn('addresses'),
    etcdAddresses: addressesIn('etcdAddresses'),
    lastMove: current.lastMove ?? saved.lastMove,
  };
}

function describeMachineChange(before: Machine, now: Machine): string[] {
  // The hardware ID decides if there is one, because some systems create a new machine ID at each boot.
  const [field, name] =
    before.hardwareId !== undefined && now.hardwareId !== undefined
      ? (['hardwareId', 'hardware UUID'] as const)
      : (['systemId', 'machine ID'] as const);
  return [
    ...(differ(before[field], now[field]) ? [`its ${name} has changed`] : []),
    ...describeMove('it', before.addresses, now.addresses),
    ...describeMove('its etcd', before.etcdAddresses, now.etcdAddresses),
  ];
}

function differ(before: string | undefined, now: string | undefined): boolean {
  return before !== undefined && now !== undefined && before !== now;
}

/** One address that stays is enough, because virtual IPs and further interfaces come and go. */
function describeMove(subject: string, before: readonly string[], now: readonly string[]): string[] {
  if (before.length === 0 || now.length === 0 || before.some((address) => now.includes(address))) return [];
  return [`${subject} has moved from ${before.join(', ')} to ${now.join(', ')}`];
}

/** Never fails. */
export async function readMachine(
  etcd: Pick<LocalEtcdAccessor, 'find'>,
  { root, store }: Pick<NodeOperationService, 'root' | 'store'>,
): Promise<Machine> {
  // Store only hashes, because systemd treats the machine ID as confidential.
  const readId = async (path: string) => {
    const id = (await root.readText(path).catch(() => '')).trim().toLowerCase();
    return id === '' ? undefined : hash('sha256', `kubectl-etcd ${id}`).slice(0, 20);
  };
  const [hardwareId, systemId, found, moves, open] = await Promise.all([
    readId('/sys/class/dmi/id/product_uuid'),
    readId('/etc/machine-id'),
    etcd.find().catch(() => undefined),
    store.completedMoves().catch(() => []),
    store.open().catch(() => undefined),
  ]);
  const urls = [...(found?.etcd.peerUrls ?? []), ...(found?.etcd.advertisedClientUrls ?? [])];
  // The addresses are in flux until a move has ended.
  const isMoving = open !== undefined && isOperationIdOfKind('readdress', open.plan.id);
  const distinct = (addresses: readonly string[]) => (isMoving ? [] : [...new Set(addresses)].sort());
  return {
    hardwareId,
    systemId,
    addresses: distinct(listMachineAddresses().map(({ address }) => address)),
    etcdAddresses: distinct(urls.flatMap((url) => URL.parse(url)?.host ?? [])),
    lastMove: moves[0]?.id,
  };
}
