/** An entry of the catalogue. docs/reference/disasters.md is generated from its texts. */
import type { Scene } from './scene.ts';

/** The cure of a disaster that `doctor --fix` leaves to the user. */
export const tellsYou = 'Tells you what to do.';

export type Described = Pick<Disaster, 'symptom' | 'error' | 'cure' | 'lost' | 'lostByHand'>;

export type Course = Pick<Disaster, 'lost' | 'person' | 'advised' | 'byHand' | 'runs' | 'dead'>;

export interface Disaster {
  /** What happened, as a user would say it: `The write-ahead log is damaged`. Unique for each cluster size. */
  readonly symptom: string;
  /** What etcd logs or answers, verbatim, for people who search for it. */
  readonly error?: string;
  /** The size of the cluster. */
  readonly members: 1 | 3;
  /** What `doctor --fix` does, in one short sentence. Its plan has the details. Equal cures share a row of the page. */
  readonly cure: string;
  /**
   * Describes the data loss. If set, `--fix --yes` must stop and announce the loss, and continue only with
   * `--allow-data-loss`.
   */
  readonly lost?: string;
  /** Describes what is lost in a repair that `--fix` leaves to the user. Only the docs use it. */
  readonly lostByHand?: string;
  /**
   * Set if there is no automatic fix. `--fix` may then only try to start etcd, and its output must match this pattern.
   */
  readonly person?: RegExp;
  /** The command that doctor tells the user to run. The test runs it, and expects a healthy cluster. */
  readonly advised?: readonly string[];
  /** The steps that the person is told to take, if one command isn't enough. `--fix` must then do the rest. */
  readonly byHand?: (scene: Scene) => Promise<void>;
  /** The machines that the user declares dead. */
  readonly dead?: readonly string[];
  /** Matches a remedy that must have run. Set it if a healthy cluster at the end isn't proof enough. */
  readonly runs?: RegExp;
  /** Set if the story interrupts one of our operations, so the agents can't arrive afterwards. */
  readonly needsAgents?: true;
  /**
   * Set to also test with agents that were installed before, because they react to this disaster or remember something
   * that affects the repair.
   */
  readonly agentsMatter?: true;
  /** Replaces the whole course of the repair if the agents arrive afterwards, and so remember nothing. */
  readonly afterwards?: Course;
  readonly etcdTls?: true;
  readonly quotaBytes?: number;
  readonly needsRoot?: true;
  /** Set if this disaster is also tested without `--all`. */
  readonly usual?: true;
  /** Breaks a healthy cluster that holds `scene.written`. Call `scene.mayLose` for writes that no member retains. */
  readonly injure: (scene: Scene) => Promise<void>;
}
