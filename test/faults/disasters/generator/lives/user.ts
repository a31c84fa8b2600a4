/** The user of a life, who runs the README's `doctor --fix`, and then types only what the plugin prints. */
import { exitCode } from '../../../../../core/base/errors/failure.ts';
import { pluginCoordinates } from '../../../../support/local/plugin-coordinates.ts';
import type { Ran } from '../../../../support/local/run-plugin.ts';
import { overrideIn, textOf, type Report } from '../advice.ts';
import type { Violation } from '../judge.ts';
import { commandOf, problemsIn, transientRules, type Advised, type Finding } from '../runbooks/report.ts';
import type { Say } from '../transcript.ts';
import type { Chore } from '../world.ts';
import type { Stage } from './stage.ts';

/** Ends a life. */
export class Broken extends Error {
  readonly violations: readonly Violation[];

  constructor(...violations: readonly Violation[]) {
    super(violations.map(({ kind, what }) => `${kind}: ${what}`).join('; '));
    this.violations = violations;
  }
}

export interface Desk extends Pick<Stage, 'clusterName' | 'plugin' | 'sshFlags' | 'shell'> {
  /** The machines that are off and that the user declares dead, and those that the user has retired. */
  readonly dead: ReadonlySet<string>;
  readonly retired: ReadonlySet<string>;
  /** What the user puts in place of a word in capitals. */
  readonly placeholders: Readonly<Record<string, string>>;
  readonly chores: Set<Chore>;
  /** Waits at most this long for the machines that are on to work as one cluster. Undefined if they do. */
  readonly whyNotWorking: (patienceMs: number) => Promise<string | undefined>;
  readonly say: Say;
  readonly signal: AbortSignal;
}

const maxReports = 10;
/** Only ends hangs. */
const commandTimeoutMs = 480_000;
/** For a cluster that was called healthy, so that a busy machine doesn't get doctor blamed. */
const graceMs = 20_000;
/** Covers the controllers' election, and the kubelet's back-off after two crashes. */
const startsMs = 60_000;
const isDone = ({ code }: Pick<Ran, 'code'>) => code === exitCode.done || code === exitCode.degraded;

export class User {
  /** If set, the next command that finishes this many phases is killed. */
  interruptsAt: number | undefined;
  readonly #desk: Desk;

  constructor(desk: Desk) {
    this.#desk = desk;
  }

  /** Runs a command of the user's own. @throws {Broken} if it fails. */
  async wants(...words: readonly string[]): Promise<Ran> {
    const ran = await this.#type(words);
    if (isDone(ran) || ran.signal !== null) return ran;
    throw new Broken({ kind: 'dead-end', what: `${words.join(' ')} failed: ${errorIn(ran)}` });
  }

  /** How the user names the machines in a repair. */
  get machineFlags(): string[] {
    const { dead, sshFlags } = this.#desk;
    return [...sshFlags(), ...(dead.size === 0 ? [] : ['--dead', [...dead].join()])];
  }

  /**
   * Goes on until doctor finds no problem, or a repair is interrupted. While a machine is dead, it is enough that the
   * others work.
   * @throws {Broken} if the printed text doesn't lead there.
   */
  async repair(): Promise<void> {
    const { dead, whyNotWorking } = this.#desk;
    const taken = new Set<string>();
    let hasWaited = false;
    for (let reports = 0; reports < maxReports; reports += 1) {
      const ran = await this.#type(['doctor', '--fix', ...this.machineFlags, '--allow-data-loss', '-o', 'json']);
      if (ran.signal !== null) return;
      const { problems, text } = this.#read(ran);
      const [first] = problems;
      if (first === undefined) {
        const why = await whyNotWorking(graceMs);
        if (why === undefined) return;
        throw new Broken({ kind: 'false-health', what: `doctor finds no problem, but ${why}` });
      }
      if (await this.#doChores(text)) {
        // A command that didn't help may work after the chore.
        taken.clear();
        continue;
      }
      if (dead.size > 0 && (await whyNotWorking(ran.code === exitCode.quorumLost ? 0 : startsMs)) === undefined) return;
      const advised = problems.map(({ advice }) => advice.flatMap((step) => this.#fillIn(step) ?? []));
      const steps = nextSteps(advised, taken);
      if (steps.length > 0 && !transientRules.has(first.rule)) {
        hasWaited = false;
        if (!(await this.#take(steps, taken))) return;
      } else if (!hasWaited || transientRules.has(first.rule)) {
        hasWaited = true;
        await whyNotWorking(startsMs);
      } else {
        const [again] = advised.flat();
        throw new Broken(
          again === undefined
            ? { kind: 'dead-end', what: `nothing to type for ${first.rule}: ${first.what}` }
            : { kind: 'loop', what: `${first.rule} stays, and the advice is again ${commandOf(again)}` },
        );
      }
    }
    throw new Broken({ kind: 'loop', what: `${maxReports} runs of doctor --fix were not enough` });
  }

  /** If doctor fails without a report, its error is the problem, and the commands in that error are the advice. */
  #read(ran: Ran): { readonly problems: readonly Finding[]; readonly text: string } {
    const [document] = /^\{\n\s*"cluster"[^]*?\n\}/m.exec(ran.stdout) ?? [];
    if (document === undefined) {
      const advice = [...errorIn(ran).matchAll(/(\bif [^;\n]*?)?kubectl etcd ([^;\n]+)/g)].map(
        ([, when, words = '']) => ({ ...(when && { when }), args: words.split(' ') }),
      );
      return { problems: [{ severity: 'critical', rule: 'an error', what: errorIn(ran), advice }], text: ran.stderr };
    }
    const report = JSON.parse(document) as Report & { readonly findings: readonly Finding[] };
    this.#desk.say(textOf(report));
    // The user has chosen to go on with two members.
    const isChosen = ({ rule }: Finding) => rule === 'even-number' && this.#desk.retired.size > 0;
    const problems = problemsIn(report.findings).filter((finding) => !isChosen(finding));
    return { problems, text: `${textOf(report)}\n${ran.stderr}` };
  }

  async #doChores(text: string): Promise<boolean> {
    const { chores, say } = this.#desk;
    const due = [...chores].filter(({ named }) => named.test(text));
    for (const chore of due) {
      say(`by hand: ${chore.what}`);
      chores.delete(chore);
      await chore.perform();
    }
    return due.length > 0;
  }

  /** Undefined for a step that the user can't type, that only looks, or that is for machines in another state. */
  #fillIn(step: Advised): Advised | undefined {
    const { dead, retired, placeholders } = this.#desk;
    const args = step.args?.map((word) => placeholders[word] ?? word);
    const filled = { ...step, ...(args && { args }) };
    const command = commandOf(filled);
    if (command === undefined || step.intent === 'look' || /\b[A-Z_]{4,}\b(?!=)/.test(command)) return undefined;
    const declared = /--dead (\S+)/.exec(command)?.[1]?.split(',') ?? [];
    const isGone = (name: string) => dead.has(name) || retired.has(name);
    const needsGone = /for good/.test(step.when ?? '') && dead.size + retired.size === 0;
    // doctor repeats a step without its "once" when the time has come.
    const isForLater = /^(?:once quorum|once all members|to see)/.test(step.when ?? step.note ?? '');
    return needsGone || isForLater || !declared.every(isGone) || /^kubectl etcd (?:doctor|status)/.test(command)
      ? undefined
      : filled;
  }

  /** @returns false if a step was interrupted. */
  async #take(steps: readonly Advised[], taken: Set<string>): Promise<boolean> {
    const { shell, say } = this.#desk;
    for (const step of steps) {
      taken.add(keyOf(step));
      if (step.args === undefined) {
        say(`${step.on ?? ''}$ ${step.run}`);
        say(await shell(step.on, step.run ?? '').catch(String));
        continue;
      }
      const ran = await this.#type(step.args);
      if (ran.signal !== null) return false;
      if (ran.code === exitCode.refused || ran.code === exitCode.usage) {
        throw new Broken({ kind: 'refused-advice', what: `${commandOf(step)}: ${errorIn(ran)}` });
      }
      if (!isDone(ran)) break;
    }
    return true;
  }

  /** Confirms the plan, and accepts a loss that it announces, as at a terminal. */
  async #type(words: readonly string[]): Promise<Ran> {
    // A command that destroys nothing has no --yes.
    if (/^(?:schedule|store|snapshot)$/.test(words[0] ?? '')) return await this.#run(words);
    const confirmed = [...words, '--yes', '--cluster-name', this.#desk.clusterName];
    const ran = await this.#run(confirmed);
    if (ran.code === exitCode.usage && /unknown .*--yes/.test(ran.stderr)) return await this.#run(words);
    const consent = ran.code === exitCode.refused ? overrideIn(ran.stderr) : [];
    return consent.includes('--allow-data-loss') ? await this.#run([...confirmed, ...consent]) : ran;
  }

  async #run(words: readonly string[]): Promise<Ran> {
    const { plugin, say, signal } = this.#desk;
    const { interruptsAt = Infinity } = this;
    signal.throwIfAborted();
    say(`$ kubectl etcd ${words.join(' ')}`);
    const end = AbortSignal.any([signal, AbortSignal.timeout(commandTimeoutMs)]);
    const ran = await plugin(words, {
      environment: interruptsAt === Infinity ? {} : pluginCoordinates,
      meanwhile: (child, output) => {
        end.addEventListener('abort', () => child.kill('SIGKILL'));
        child.stderr?.on('data', () => {
          if ((output.stderr.match(/^\d{4}-\S+ \S+ done in /gm)?.length ?? 0) >= interruptsAt) child.kill('SIGKILL');
        });
      },
    });
    say(`${ran.stderr}${words.includes('json') ? '' : ran.stdout}exit code ${ran.code ?? 'none: it was killed'}`);
    signal.throwIfAborted();
    if (ran.signal === null) return ran;
    if (end.aborted || interruptsAt === Infinity) {
      throw new Broken({ kind: 'dead-end', what: `${words[0]} hung or died` });
    }
    this.interruptsAt = undefined;
    return ran;
  }
}

const keyOf = (step: Advised) => `${step.on} ${commandOf(step)}`;

/** The new steps of the first problem that has any, up to the next one that is an alternative. */
function nextSteps(advised: readonly (readonly Advised[])[], taken: ReadonlySet<string>): readonly Advised[] {
  const steps = advised.map((all) => all.filter((step) => !taken.has(keyOf(step)))).find((all) => all.length > 0) ?? [];
  const alternative = steps.findIndex(({ when }, at) => at > 0 && when !== undefined && !/^(?:once|then)\b/.test(when));
  return alternative === -1 ? steps : steps.slice(0, alternative);
}

const errorIn = ({ stderr }: Ran) => stderr.slice(Math.max(0, stderr.lastIndexOf('error:'))).trim();
