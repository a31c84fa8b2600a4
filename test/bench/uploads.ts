/** Counts what the laptop sends when a command has to bring the program to three nodes. */
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { writeFile } from 'node:fs/promises';
import { machine } from 'node:os';
import { dirname, join } from 'node:path';
import { exitCode } from '../../core/errors/failure.ts';
import { ProgramCache } from '../../plugin/deliver/program/program-cache.ts';
import { pluginProgram } from '../support/local/local-cluster.ts';
import { pluginOf, type Bench } from './bench.ts';
import { seconds } from './figures.ts';
import { confirmed, deleteCachedPrograms, installAgents, onFreshLab, overSsh, type LabBench } from './lab-bench.ts';
import type { Table } from './results.ts';
import { openSlowLink, serversOn, vpn, vpnText } from './slow-link.ts';

const unlimited = { bitsPerSecond: Infinity, roundTripMs: 0 };
/** Leaves room for the requests and a small snapshot. */
const maxCopies = 1.2;
/** The lab has no backup schedule, which both `doctor` and `rebuild` report with their exit code. */
const exits = [exitCode.done, exitCode.degraded];

export const preciseMegabytes = (bytes: number): string => `${Number((bytes / 1e6).toPrecision(3))} MB`;
export const secondCommandAim = (bytes: number): string => `1 MB, ${bytes < 1e6 ? 'met' : 'missed'}`;

export async function measureUploads(bench: Bench): Promise<Table> {
  const programBytes = await packedProgramBytes();
  const { first, second, sshInstall } = await onFreshLab(bench, async (onLab) => {
    const doctor = () => behind(vpn, onLab, ({ plugin }) => plugin(['doctor', ...overSsh], exits));
    const doctors = { first: await doctor(), second: await doctor() };
    await deleteCachedPrograms(onLab.lab);
    return { ...doctors, sshInstall: await behind(unlimited, onLab, (laptop) => installAgents(laptop, overSsh)) };
  });
  bench.signal.throwIfAborted();
  const { install, rebuild } = await onFreshLab(bench, async (onLab) => ({
    install: await behind(unlimited, onLab, installAgents),
    rebuild: await wipeAndRebuild(onLab),
  }));
  const amount = ({ bytes }: Upload) => [preciseMegabytes(bytes), (bytes / programBytes).toFixed(2)];
  const oneCopyRow = (work: string, upload: Upload) => {
    const verdict = upload.bytes <= maxCopies * programBytes ? 'met' : 'missed';
    return [work, '', ...amount(upload), `one copy, ${verdict}`];
  };
  return {
    title: 'What the laptop sends to three nodes (lab, nothing installed, one round)',
    columns: ['work', `time behind ${vpnText}`, 'sent', 'in copies of the program', 'aim'],
    rows: [
      ['the first `doctor --ssh`', seconds(first.seconds), ...amount(first), ''],
      ['the second `doctor --ssh`', seconds(second.seconds), ...amount(second), secondCommandAim(second.bytes)],
      oneCopyRow('`install --ssh`', sshInstall),
      oneCopyRow('`install`', install),
      oneCopyRow('`rebuild` from a backup on the laptop', rebuild),
    ],
    notes: [
      `The packed program is ${preciseMegabytes(programBytes)}. Only the second \`doctor\` finds it on the nodes. The nodes can reach each other.`,
      `A relay counts all TCP payload, including requests and the snapshot, so up to ${maxCopies} counts as one copy. It doesn't slow down the rows without a time.`,
    ],
  };
}

interface Upload {
  readonly bytes: number;
  readonly seconds: number;
}

/** Gives `work` a plugin that runs behind a link of this shape. */
async function behind(
  shape: typeof vpn,
  bench: LabBench,
  work: (laptop: LabBench) => Promise<unknown>,
): Promise<Upload> {
  using link = await openSlowLink([...bench.ssh.listeners, ...serversOn(bench.lab.nodes)], shape);
  const begunMs = performance.now();
  await work({ ...bench, plugin: pluginOf(bench, bench.environment, link.through) });
  const upload = { bytes: link.sentBytes(), seconds: (performance.now() - begunMs) / 1000 };
  bench.say(`sent ${preciseMegabytes(upload.bytes)} in ${seconds(upload.seconds)}`);
  return upload;
}

/** The agents must be installed. */
async function wipeAndRebuild(bench: LabBench): Promise<Upload> {
  const { lab, plugin, directory } = bench;
  const identity = await generateIdentity();
  await writeFile(join(directory, 'key.txt'), `${identity}\n`, { mode: 0o600 });
  await plugin(['store', 'add', 'own', 'node:///var/backups/etcd']);
  await plugin([
    'snapshot',
    'save',
    '--store',
    'own',
    '--with-pki',
    '--encrypt-to',
    await identityToRecipient(identity),
  ]);
  await plugin(['snapshot', 'copy', 'latest', '--store', 'own', './copies/']);
  await lab.happens('wipe', ...lab.nodes.map(({ name }) => name));
  const argv = ['rebuild', '--snapshot', './copies/', '--identity', 'key.txt', ...overSsh, ...confirmed];
  return await behind(unlimited, bench, (laptop) => laptop.plugin(argv, exits));
}

async function packedProgramBytes(): Promise<number> {
  await using programs = await ProgramCache.open(join(dirname(pluginProgram), 'program'));
  const packed = await programs.packedFor(machine());
  return (await packed.all()).sizeBytes;
}
