/** What `snapshot put-back` did to each object, and how that is printed. */
import type { KubernetesApi } from '../../../connect/kubeconfig/kubernetes-api.ts';
import type { ObjectToApply } from './put-back-form.ts';

export interface Result {
  /** For example `deployments/cart`. */
  readonly object: string;
  readonly outcome: 'created' | 'set back' | 'rebound' | 'unchanged' | 'differs' | 'left out' | 'failed';
  /** For example `spec.replicas: 3 -> 5`. For `failed`, the reason. */
  readonly changes: readonly string[];
  /** Informational only; nothing is missing. */
  readonly notes?: readonly string[];
  /** What is still missing although the object exists. The command then fails. */
  readonly incomplete?: readonly string[];
}

/** What all steps of one command share. */
export interface PutBackRun {
  readonly api: KubernetesApi;
  readonly dryRun: boolean;
  readonly overwrite: boolean;
  /** Set with `--to-namespace`. */
  readonly isCopy: boolean;
  /** Returns the command that puts back another object from the same source. */
  readonly commandFor: (object: string, namespace?: string) => string;
  readonly report: (result: Result) => void;
}

/** An old object, adjusted to the cluster as it is now. */
export interface Fitted extends Pick<Result, 'notes' | 'incomplete'> {
  readonly form: ObjectToApply;
  /** Completes the object once it has been created. */
  readonly finish?: () => Promise<void>;
  /** Why it must not be created. */
  readonly leftOut?: string;
}

export function linesOf({ object, outcome, changes, notes = [], incomplete = [] }: Result, isDryRun: boolean): string {
  if (outcome === 'left out') return `${object} left out: ${notes.join('; ')}\n`;
  const isTried = isDryRun && outcome !== 'unchanged' && outcome !== 'failed';
  const what = outcome === 'differs' ? 'exists, and differs' : isTried ? `would be ${outcome}` : outcome;
  const details = [...changes, ...notes, ...incomplete.map((text) => `incomplete: ${text}`)];
  return [`${object} ${what}`, ...details.map((text) => `  ${text.replaceAll('\n', '\n    ')}`), ''].join('\n');
}
