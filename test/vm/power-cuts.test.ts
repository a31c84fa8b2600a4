/** Cuts the power of a virtual node during backups, restores and renewals. Every round starts from the same checkpoint. */
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { randomUUID } from 'node:crypto';
import { SeededRandom } from '../bench/seeded-random.ts';
import { until } from '../lab/command.ts';
import { say } from '../lab/progress.ts';
import { done } from '../support/local/expect-code.ts';
import { nightly } from '../support/local/tier.ts';
import { nodeName } from './disk-image.ts';
import { clusterName, etcdctl, startEtcdNode, untilSucceeds } from './etcd-node.ts';
import { cutDuring, reported, timePhases } from './moments.ts';
import { backupsOn, certificatesOn, keysOn, operationsOn, type Operation } from './node-state.ts';
import type { VirtualNode } from './virtual-node.ts';

const seed = process.env['POWER_CUT_SEED'] ?? (nightly ? randomUUID().slice(0, 8) : '1');
const timeoutMs = 30 * 60_000;
jest.setTimeout(timeoutMs);
const consent = ['--yes', '--cluster-name', clusterName];

const commands = {
  backup: ['snapshot', 'save', 'disk', '-o', 'name'],
  restore: ['restore', 'saved.db', ...consent],
  renewal: ['certs', 'renew', ...consent],
};
type Kind = keyof typeof commands;

/** How often the nightly job cuts the power in each phase. Other runs make a quarter of the cuts, and at least one. */
const plans = [
  { kind: 'restore', cuts: { [reported]: 1, prepare: 3, 'stop-etcd': 2, exchange: 3, 'start-etcd': 3, check: 1 } },
  { kind: 'renewal', cuts: { [reported]: 1, prepare: 2, 'renew-1': 7 } },
  { kind: 'backup', cuts: { [reported]: 2, saving: 5 } },
] as const;

interface Round {
  readonly kind: Kind;
  readonly phase: string;
  /** How far into the phase the cut comes, from 0 to 1. */
  readonly share: number;
  readonly prefersRollback?: boolean;
  readonly bootsEmulated?: boolean;
}

let node: VirtualNode;
const phasesMs = new Map<string, ReadonlyMap<string, number>>();
let before: Record<'backups' | 'certificates' | 'operations', readonly string[]>;

beforeAll(async () => {
  say(`POWER_CUT_SEED=${seed}`);
  node = await startEtcdNode();
  await etcdctl(node, 'put', '/test/saved', new SeededRandom(seed).hex(50_000));
  done(await node.plugin(['snapshot', 'save', 'saved.db']));
  await node.cutPower();
  await node.boot();
  await untilSucceeds(node, ['status']);
  for (const [kind, argv] of Object.entries(commands)) {
    await node.setClock();
    phasesMs.set(kind, await timePhases(node, argv));
  }
  await etcdctl(node, 'put', '/test/later', 'a restore loses this');
  const operations = (await operationsOn(node)).map(({ id }) => id);
  before = { operations, backups: await backupsOn(node), certificates: await certificatesOn(node) };
  await node.saveCheckpoint();
}, timeoutMs);
afterAll(() => node.remove());

const newOperation = async () => (await operationsOn(node)).find(({ id }) => !before.operations.includes(id));

/** Waits for an agent that continues by itself, or takes a way out that `operation list` offers. */
async function finish(operation: Operation, { prefersRollback }: Round): Promise<Operation | undefined> {
  if (operation.coordinator !== null) {
    const isLeft = async () => (await newOperation())?.coordinator === null || 'it still coordinates';
    await until('the agent to finish the operation', isLeft, { timeoutMs: 600_000, intervalMs: 3_000 });
    const finished = await newOperation();
    expect(finished).toMatchObject({ open: false, state: 'done' });
    return finished;
  }
  const rollsBack = operation.canRollBack && (prefersRollback === true || !operation.canResume);
  done(await node.plugin(['operation', rollsBack ? 'rollback' : 'resume', operation.id, ...consent]));
  const closed = await newOperation();
  expect(closed).toMatchObject({
    open: false,
    state: expect.stringMatching(rollsBack ? /^(rolled-back|withdrawn)$/ : /^done$/),
  });
  return closed;
}

async function checkBackups(promised: readonly string[]): Promise<void> {
  const listed = await backupsOn(node);
  for (const name of promised) if (!listed.includes(name)) throw new Error(`the reported backup ${name} is lost`);
  for (const name of listed) done(await node.plugin(['snapshot', 'verify', name, '--store', 'disk']));
}

async function play(round: Round): Promise<void> {
  const { kind, phase, share } = round;
  const phaseMs = phasesMs.get(kind)?.get(phase);
  if (phaseMs === undefined) throw new Error(`a ${kind} has no phase ${phase}`);
  const afterMs = Math.round(share * phaseMs);
  // An agent that coordinates would continue after the boot, before we could roll back.
  const environment = round.prefersRollback === true ? { KUBECTL_ETCD_COORDINATOR: 'plugin' } : {};
  const { isReported, stdout } = await cutDuring(node, commands[kind], { phase, afterMs }, environment);
  await (round.bootsEmulated === true ? node.boot() : node.bootAsContainer());

  const found = await newOperation();
  if (isReported && kind !== 'backup' && found?.state !== 'done') throw new Error(`the reported ${kind} is not done`);
  const operation = found?.open === true ? await finish(found, round) : found;
  const states = found === undefined ? 'no operation' : `${found.state}, then ${operation?.state}`;
  say(`${kind}, cut ${afterMs} ms into ${phase}: ${isReported ? 'reported' : 'not reported'}, ${states}`);

  // The node has everything that the operation changes, or nothing of it.
  const completed = operation?.state === 'done' ? kind : undefined;
  const oldCertificates = (await certificatesOn(node)).filter((serial) => before.certificates.includes(serial));
  expect(oldCertificates).toEqual(completed === 'renewal' ? [] : before.certificates);
  expect(await keysOn(node)).toEqual(completed === 'restore' ? ['/test/saved'] : ['/test/later', '/test/saved']);
  await etcdctl(node, 'put', '/test/after', 'etcd accepts writes');
  if (completed === 'restore') {
    const kept = `node://${nodeName}/var/lib/kubectl-etcd/operations/${operation?.id}/before.db`;
    done(await node.plugin(['snapshot', 'verify', kept]));
  }
  await checkBackups([...before.backups, ...(stdout.match(/(?<=^snapshot\/).+/gm) ?? [])]);
  // Nothing that the cut left in the store blocks the next backup.
  if (kind === 'backup') done(await node.plugin(commands.backup));
}

describe.each(plans)('a $kind survives', ({ kind, cuts }) => {
  const random = new SeededRandom(`${seed} ${kind}`);
  let turn = random.below(2);
  for (const [phase, most] of Object.entries(cuts)) {
    const count = nightly ? most : Math.max(1, Math.round(most / 4));
    for (let index = 0; index < count; index += 1) {
      // Each cut falls into its own slice of the phase, so that a few of them cover all of it.
      const share = (index + random.below(1000) / 1000) / count;
      // Every run rolls an exchange back here, and resumes one after an emulated boot below.
      const prefersRollback = (phase === 'exchange' ? index : (turn += 1)) % 2 === 0;
      test(`power cut ${index + 1} in the phase ${phase}`, async () => {
        await node.rewind();
        await play({ kind, phase, share, prefersRollback });
      });
    }
  }
});

test.each([
  { kind: 'backup', of: 'stored files', call: 'await this.#handle.sync()', error: /the reported backup \S+ is lost/ },
  {
    kind: 'renewal',
    of: 'the journal',
    call: 'await file[0-9]*.datasync()',
    error: /the reported renewal is not done/,
  },
] as const)('the checks of a $kind fail without the fsync of $of', async ({ kind, call, error }) => {
  await node.rewind();
  await node.shell(`
    files=$(grep -rl '${call}' /var/lib/kubectl-etcd/program/current/modules)
    sed -i 's/${call}/void 0/g' $files
    sync
    systemctl restart kubectl-etcd-agent`);
  await untilSucceeds(node, ['status']);
  await expect(play({ kind, phase: reported, share: 0, prefersRollback: true })).rejects.toThrow(error);
});

test.each([
  { kind: 'restore', phase: 'exchange' },
  ...(nightly ? [{ kind: 'backup', phase: reported } as const] : []),
] as const)('a $kind survives a power cut when the next boot is emulated too', async ({ kind, phase }) => {
  await node.rewind();
  await play({ kind, phase, share: new SeededRandom(seed).below(1000) / 1000, bootsEmulated: true });
});
