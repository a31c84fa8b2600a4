/**
 * Takes one zstd-compressed backup the way an agent does, in a separate process so that its memory and CPU time can be
 * measured. Prints the bytes read and the CPU time, excluding Node's start-up.
 *
 *     node test/bench/one-backup.ts URL DATABASE OUT [BEFORE]
 *
 * With BEFORE, takes an increment on top of that backup, whose manifest must be next to it.
 */
import { readFile, writeFile } from 'node:fs/promises';
import { basename } from 'node:path';
import { openIncrement } from '../../agent/etcd/increment.ts';
import { openSnapshot } from '../../agent/etcd/snapshot.ts';
import { seal } from '../../core/seal/seal.ts';
import { readManifest, writeManifest } from '../../core/snapshot/manifest.ts';
import { manifestOf } from '../../core/snapshot/taken.ts';

const [url = '', database = '', out = '', before] = process.argv.slice(2);
const { signal } = new AbortController();
const readBefore = await bytesRead();
const usedBefore = process.cpuUsage();
const endpoint = { url, credentials: {}, findDatabase: () => Promise.resolve(database) };
const time = new Date();
const manifest = before === undefined ? undefined : await readManifest(before);
const opened =
  manifest === undefined
    ? await openSnapshot(endpoint, 'n1', signal)
    : await openIncrement(endpoint, 'n1', { name: basename(before ?? ''), manifest }, signal);
const sealed = seal(opened.bytes, { compress: 'zstd', encryptTo: [] });
await writeFile(out, sealed.bytes);
const { source, increment } = opened;
const verdict = opened.verdict?.();
const found = increment?.summary ?? (verdict !== undefined && 'summary' in verdict ? verdict.summary : undefined);
if (found === undefined) throw new Error(`the pages of ${database} were not checked`);
const made = manifestOf({ source, hashes: sealed.end().plain, summary: found, cluster: { name: 'bench' }, time });
const lastRecord = opened.lastRecord?.();
await writeManifest(out, { ...made, ...(lastRecord === undefined ? {} : { lastRecord }), ...manifestFacts() });
const { user, system } = process.cpuUsage(usedBefore);
const readBytes = (await bytesRead()) - readBefore;
const ownSeconds = (user + system) / 1e6;
process.stdout.write(JSON.stringify({ readBytes, ownSeconds, anew: increment?.facts.increment?.anew ?? null }));

async function bytesRead(): Promise<number> {
  return Number(/^rchar: (\d+)$/m.exec(await readFile('/proc/self/io', 'utf8'))?.[1]);
}

function manifestFacts() {
  return increment === undefined ? {} : { format: 'kubectl-etcd.increment/v1' as const, ...increment.facts };
}
