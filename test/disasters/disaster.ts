/** An entry of the catalogue. docs/disasters.md is generated from its texts. */
import type { Scene } from './scene.ts';

export interface Disaster {
  /** What happened, as a user would say it: `The write-ahead log is damaged`. Unique for each cluster size. */
  readonly symptom: string;
  /** What etcd logs or answers, verbatim, for people who search for it. */
  readonly error?: string;
  /** The size of the cluster. */
  readonly members: 1 | 3;
  /** What `doctor --fix` does, in one sentence. */
  readonly cure: string;
  /** What is lost. If set, `--fix --yes` must stop and announce it, and go on only with `--allow-data-loss`. */
  readonly lost?: string;
  /** Set if only a person can help: `--fix` may only try to start etcd, and must print something that matches. */
  readonly person?: RegExp;
  readonly etcdTls?: true;
  readonly quotaBytes?: number;
  readonly needsRoot?: true;
  /** Also runs without `--all`. */
  readonly usual?: true;
  /** Breaks a healthy cluster that holds `scene.written`. Call `scene.mayLose` for writes that survive nowhere. */
  readonly injure: (scene: Scene) => Promise<void>;
}
