/** The shape of a row, and the states that the rows need. */
import { hash } from 'node:crypto';
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { runBackup } from '../../agent/backup/run-backup.ts';
import { generateAgeIdentity } from '../../core/backups/seal/new-identity.ts';
import type { Member } from './etcd.ts';
import type { Stage } from './stage.ts';

export type SetUp = (stage: Stage) => unknown;

/** In the state that `setUp` makes, the output must match `refusal`, and nothing may change but `changes`. */
type Guard = readonly [refusal: RegExp, setUp?: SetUp, options?: { readonly line?: string; readonly changes?: RegExp }];

export interface Row {
  /** The state in which every guard passes. Default: a healthy cluster. */
  readonly given?: SetUp;
  /** Default: runs the row's name as a command line. */
  readonly run?: (stage: Stage) => Promise<unknown>;
  /** The expected changes, or the output if nothing changes. Absent if the simulation can't get that far. */
  readonly acts?: RegExp;
  /** Set if this form of the command needs no confirmation. */
  readonly asksNothing?: true;
  readonly guards?: Readonly<Record<string, Guard>>;
  /** Other unit tests that drive this code against its guards: a title, and the end of the file's path. */
  readonly elsewhere?: Readonly<Record<string, string>>;
}

export const asIs: SetUp = () => undefined;
export const members = (names: string, state: Partial<Member>) => (stage: Stage) => stage.etcd.set(names, state);
export const down = (names: string) => members(names, { state: 'down' });
export const noQuorum = members('n1 n2 n3', { state: 'cut-off' });
export const alarm = (name: 'NOSPACE' | 'CORRUPT') => (stage: Stage) =>
  stage.etcd.alarms.push({ memberID: 2, alarm: name });
export const file = (path: string) => (stage: Stage) => stage.write(path, 'precious');

export function all(...setUps: SetUp[]): SetUp {
  return async (stage) => {
    for (const setUp of setUps) await setUp(stage);
  };
}

/** The change happens while the user reads the plan. */
export const meanwhile = (change: SetUp) => (stage: Stage) => (stage.duringPrompt = () => change(stage));

/** Replaces some of an object's members until the test ends. */
export function replace<Target extends object>(stage: Stage, target: Target, members: Partial<Target>): void {
  const before = Object.fromEntries(Object.keys(members).map((name) => [name, target[name as keyof Target]]));
  stage.undo.defer(() => void Object.assign(target, before));
  Object.assign(target, members);
}

/** The names of the scheduled backups on n1, oldest first. */
export function backupsOf({ folder }: Stage): string[] {
  return readdirSync(join(folder, 'n1/backups'))
    .filter((name) => name.endsWith('.zst'))
    .sort();
}

/** Puts the backups on n1 back when the test ends. */
export function keepBackups({ folder, undo }: Stage): void {
  const [store, copy] = [join(folder, 'n1/backups'), join(folder, 'copy')];
  const move = (from: string, to: string) => {
    rmSync(to, { recursive: true, force: true });
    cpSync(from, to, { recursive: true, preserveTimestamps: true });
  };
  move(store, copy);
  undo.defer(() => move(copy, store));
}

/** A page is damaged, but the checksum matches, as when etcd itself has a damaged database. */
export const damagedDatabase: SetUp = ({ etcd: { snapshot } }) => {
  const pages = snapshot.subarray(0, -32).fill(1, 2 * 4096);
  hash('sha256', pages, 'buffer').copy(snapshot, pages.length);
};
const groups = ['a.example', 'b.example'];
export const widgets: SetUp = ({ etcd }) => groups.map((group) => etcd.put(`/registry/${group}/widgets/shop/one`));
export const widgetDefinitions: SetUp = ({ etcd }) =>
  groups.map((group) => etcd.put(`/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.${group}`));
export const { recipient } = await generateAgeIdentity();
export const encryptedBackupIn = (folder: string) => (stage: Stage) =>
  stage.run(`snapshot save node:///${folder} --encrypt-to ${recipient}`);

/** A store as version 0.4.0 added it by default, until the test ends. */
export const storeWithoutKey = (name: string) => async (stage: Stage) => {
  const record = { name, by: 'anna', at: new Date().toISOString() };
  for (const { backups, signal } of stage.agents.slice(0, 1)) {
    const put = (fields: object) =>
      backups.dependencies.installation.put('stores', name, () => ({ ...record, ...fields }), signal);
    await put({ url: `node:///${name}` });
    stage.undo.defer(async () => {
      await put({ removed: true });
    });
  }
};

/** Saves other.db, with the manifest of another snapshot. */
export const wrongManifest: SetUp = (stage) => {
  const manifest = JSON.parse(readFileSync('now.db.json', 'utf8')) as object;
  stage.write('work/other.db', readFileSync('now.db'));
  stage.write('work/other.db.json', JSON.stringify({ ...manifest, sha256: '0'.repeat(64) }));
};

/** Saves two snapshots in ./out, and damages the newer one. */
export const damagedNewest: SetUp = async (stage) => {
  mkdirSync('out');
  for (const name of ['old', 'new']) await stage.run(`snapshot save out/${name}.db`);
  stage.write('work/out/new.db', readFileSync('out/new.db').reverse());
};

/** n1's agent finds itself on another machine. */
export const cloned: SetUp = (stage) => {
  const change = { differences: ['its hardware UUID has changed'], id: 'ours-1' };
  for (const { backups } of stage.agents.slice(0, 1)) {
    replace(stage, backups.machine, { check: () => Promise.resolve(change) });
  }
};

/** Adds a snapshot file, and a schedule with two backups on n1. */
export async function prepare(stage: Stage): Promise<void> {
  await stage.run('snapshot save now.db');
  await stage.run('store add disk node:///backups --no-encryption');
  await stage.run('schedule set nightly --store disk --cron @yearly');
  for (const { backups, signal } of stage.agents.slice(0, 1)) {
    for (const tick of ['2025-01-01T00:00:00.000Z', '2026-01-01T00:00:00.000Z']) {
      const spec = { store: { name: 'disk' }, cluster: backups.cluster(), schedule: { name: 'nightly', tick } };
      await runBackup(backups, spec, signal, () => undefined);
    }
  }
}
