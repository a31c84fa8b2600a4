/** Plays a life: set up backups, and then for each round strike, let the user repair, judge, and let a day pass. */
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { createHash } from 'node:crypto';
import { glob, mkdir, readFile, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { messageOf } from '../../../../../core/base/errors/failure.ts';
import { startSftp } from '../../../../integration/stores/sftp-server.ts';
import { until } from '../../../../lab/command.ts';
import { base64, callEtcd } from '../../../../support/local/call-etcd.ts';
import { keyOf, prefix, valueOf } from '../../scene.ts';
import { whyNotWhole } from '../judge.ts';
import { probeMembers, writesIn } from '../observe.ts';
import { startTranscript, type Outcome, type Say } from '../transcript.ts';
import { judgeRound, without, type Copies } from './judge.ts';
import { openLab } from './lab.ts';
import { formatLife, isPossible, type Life, type LifeEvent, type Setup } from './life.ts';
import { fillDisk, openProcesses, type Stage } from './stage.ts';
import { Broken, User } from './user.ts';

const bootTimeoutMs = 150_000;

export interface LifeOptions {
  readonly setup: Setup;
  readonly onLine?: Say;
  /** Kills the plugin, and cleans up. */
  readonly signal?: AbortSignal;
}

/** Stops at the first round that breaks a rule. */
export async function playLife(life: Life, { setup, onLine, signal }: LifeOptions): Promise<Outcome> {
  const { say, text } = startTranscript(onLine);
  await using stack = new AsyncDisposableStack();
  const stage = await (setup === 'processes' ? openProcesses(stack) : openLab(setup, stack));
  const store = stack.adopt(await startSftp({ address: stage.hostAddress }), (server) => server.stop());
  const player = new Player(stage, store.files, say, signal ?? new AbortController().signal);
  const credentials = ['--credentials-file', join(store.directory, 'user'), '--host-key', store.hostKey];
  try {
    await player.setUpBackups([store.url(''), ...credentials]);
    for (const round of life) {
      const possible = round.filter((event) => isPossible(event, setup));
      say(`=== ${formatLife([round])}${possible.length < round.length ? ', as far as it is possible here' : ''}`);
      if (possible.length > 0) await player.play(possible, setup);
    }
    say('=== all machines restart');
    await player.restartAll();
    return { violations: [], transcript: text() };
  } catch (error) {
    if (!(error instanceof Broken)) throw error;
    say(error.message);
    return { violations: error.violations, transcript: text() };
  }
}

class Player {
  readonly #stage: Stage;
  readonly #user: User;
  readonly #store: string;
  readonly #keyFile: string;
  readonly #signal: AbortSignal;
  readonly #dead = new Set<string>();
  readonly #retired = new Set<string>();
  readonly #written = new Set<string>();
  #served: ReadonlySet<string> = new Set();
  #backedUp: ReadonlySet<string> = new Set();
  #first = { backup: '', writes: this.#backedUp, keys: this.#backedUp };
  #schedule: unknown;
  #backedUpSchedule: unknown;
  #stores: unknown;

  constructor(stage: Stage, store: string, say: Say, signal: AbortSignal) {
    [this.#stage, this.#store, this.#signal] = [stage, store, signal];
    this.#keyFile = join(stage.home, '.kube/kubectl-etcd', `${stage.clusterName}.agekey`);
    this.#user = new User({
      ...stage,
      dead: this.#dead,
      retired: this.#retired,
      placeholders: { BACKUP: store, SNAPSHOT: store, KEY_FILE: this.#keyFile },
      whyNotWorking: (patienceMs) => this.#whyNotWorking(patienceMs),
      say,
      signal,
    });
  }

  get #on(): string[] {
    return this.#stage.names.filter(this.#stage.isOn);
  }

  async setUpBackups(store: readonly string[]): Promise<void> {
    const identity = await generateIdentity();
    await mkdir(dirname(this.#keyFile), { recursive: true, mode: 0o700 });
    await writeFile(this.#keyFile, `${identity}\n`, { mode: 0o600 });
    await this.#user.wants('store', 'add', 'main', ...store, '--encrypt-to', await identityToRecipient(identity));
    this.#stores = await this.#read('store', 'list');
    // The schedule's own time doesn't come during a life.
    const cron = `0 ${(new Date().getUTCHours() + 12) % 24} * * *`;
    await this.#user.wants(
      'schedule',
      'set',
      'main',
      '--cron',
      cron,
      this.#stage.hasKubernetes ? '--with-pki' : '--no-with-pki',
    );
    await this.#passDay(async () => {
      const [backup = ''] = await Array.fromAsync(glob('**/*.db.zst.age', { cwd: this.#store }));
      this.#first = { backup: basename(backup), writes: this.#backedUp, keys: (await this.#copies()).keys };
    });
  }

  async play(round: readonly LifeEvent[], setup: Setup): Promise<void> {
    let [owed, before] = [this.#served, await this.#copies()];
    for (const [at, event] of round.entries()) {
      const next = round[at + 1];
      if (next?.kind === 'interrupt') this.#user.interruptsAt = Number(next.words[0]);
      await this.#strike(event);
      // With every agent gone, only the backup has the schedule. The rebuild's plan gives its date.
      if (event.kind === 'rebuild' && setup === 'kubeadm') this.#schedule = this.#backedUpSchedule;
      if (event.kind === 'restore') owed = event.words[0] === 'first' ? this.#first.writes : this.#backedUp;
      else if (event.kind !== 'interrupt') before = await this.#copies();
    }
    await this.#user.repair();
    const [{ schedules }, stores] = await Promise.all([this.#read('schedule', 'list'), this.#read('store', 'list')]);
    const violations = judgeRound({
      owed,
      isExact: formatLife([round]) === 'restore first',
      backedUp: this.#backedUp,
      owedKeys: this.#dead.size === 0 ? this.#first.keys : new Set(),
      before,
      after: await this.#copies(),
      served: this.#served,
      settings: [
        [[this.#schedule], this.#stores],
        [schedules, stores],
      ],
    });
    if (violations.length > 0) throw new Broken(...violations);
    await this.#passDay();
  }

  async #strike({ kind, words }: LifeEvent): Promise<void> {
    const { names: all, happens } = this.#stage;
    const user = this.#user;
    const names = all.filter((name, at) =>
      kind === 'rebuild' ? !this.#retired.has(name) : words.includes(`${at + 1}`),
    );
    switch (kind) {
      case 'die':
        for (const name of names) this.#dead.add(name);
        await happens('power-cut', names);
        return;
      case 'return':
      case 'reinstall':
      case 'rebuild':
        for (const name of names) this.#dead.delete(name);
        await happens(kind === 'return' ? 'boot' : 'wipe', names);
        // Reinstalling a process also does what `install` does: the agents forget retired machines.
        for (const name of kind === 'return' ? [] : this.#retired) this.#dead.delete(name);
        return;
      case 'move':
        await happens('move', names);
        return;
      case 'fill':
        for (const name of names) await fillDisk(this.#stage, name);
        return;
      case 'retire':
        for (const name of names) await user.wants('member', 'remove', name);
        for (const name of names) this.#retired.add(name);
        // Only `install` makes the agents forget a machine, and it needs Kubernetes.
        for (const name of this.#stage.hasKubernetes ? [] : names) this.#dead.add(name);
        await happens('power-cut', names);
        return;
      case 'restore':
        await user.wants(
          'restore',
          words[0] === 'first' ? this.#first.backup : 'latest',
          '--store',
          'main',
          ...user.machineFlags,
        );
        return;
      case 'interrupt':
        if (user.interruptsAt !== undefined) await user.repair();
        user.interruptsAt = undefined;
    }
  }

  /** Open connections would hide a wrong address or certificate. */
  async restartAll(): Promise<void> {
    const [names, owed] = [this.#on, this.#served];
    await this.#stage.happens('power-cut', names);
    await this.#stage.happens('boot', names);
    const why =
      (await this.#whyNotWorking(bootTimeoutMs)) ?? (without(owed, this.#served).length === 0 ? '' : 'writes are gone');
    if (why !== '') throw new Broken({ kind: 'fails-after-restart', what: `after a restart, ${why}` });
  }

  /** Takes a backup, and then changes what no full backup has yet: the data, and the schedule. */
  async #passDay(afterBackup?: () => Promise<void>): Promise<void> {
    await this.#write();
    await this.#user.wants('schedule', 'run', 'main');
    this.#backedUp = this.#served;
    [this.#backedUpSchedule] = (await this.#read('schedule', 'list'))['schedules'] as unknown[];
    await afterBackup?.();
    await this.#write();
    const change = ['--increments', '30s', '--keep-last', `${100 + this.#written.size}`];
    this.#schedule = (await this.#read('schedule', 'set', 'main', ...change))['schedule'];
  }

  async #write(): Promise<void> {
    const key = keyOf(1000 + this.#written.size);
    this.#written.add(key);
    await callEtcd(this.#stage.memberOf(this.#on[0] ?? ''), 'kv/put', {
      key: base64(key),
      value: base64(valueOf(key)),
    });
    this.#served = new Set([...this.#served, key]);
  }

  async #read(...words: readonly string[]): Promise<Readonly<Record<string, unknown>>> {
    return JSON.parse((await this.#user.wants(...words, '-o', 'json')).stdout) as Record<string, unknown>;
  }

  async #copies(): Promise<Copies> {
    const { dataOf, keysOf } = this.#stage;
    const folders = this.#on.map((name) => `${dataOf(name)}{*,/.kubectl-etcd}/**`);
    const keys = new Set<string>();
    for await (const file of glob(this.#on.flatMap(keysOf))) {
      const hash = createHash('sha256').update(await readFile(file));
      keys.add(`${file.replace(/.*\/etc\//, '/etc/')} (${hash.digest('hex').slice(0, 8)})`);
    }
    return { writes: await writesIn({ written: this.#written }, folders), keys };
  }

  /** Once the cluster works, also notes what it serves. */
  async #whyNotWorking(timeoutMs: number): Promise<string | undefined> {
    const { memberOf, findAilment } = this.#stage;
    const works = async () => {
      this.#signal.throwIfAborted();
      const seen = await probeMembers(this.#on, {
        memberOf,
        range: [`${prefix}k`, `${prefix}l`],
        writesAmong: (values) => [...this.#written].filter((key) => values.has(base64(key))),
      });
      const why = whyNotWhole(seen, this.#on) ?? (await findAilment());
      if (why === undefined) [this.#served = new Set()] = seen.served.values();
      return why ?? true;
    };
    const why = await until('it to work', works, { timeoutMs, intervalMs: 500 }).catch(messageOf);
    this.#signal.throwIfAborted();
    return why ?? undefined;
  }
}
