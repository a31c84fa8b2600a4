/** What `snapshot put-back` did to each object, and how that is printed. */
import type { KubernetesApi } from '../connect/kubeconfig/kubernetes-api.ts';
import { formatCount } from '../report/format-count.ts';
import type { ObjectToApply } from './put-back-form.ts';

export interface ObjectRestoreResult {
  /** For example `deployments/cart`. */
  readonly object: string;
  readonly outcome: 'created' | 'set back' | 'rebound' | 'unchanged' | 'differs' | 'left out' | 'failed';
  /** The changed fields, such as `spec.replicas: 3 -> 5`. If the outcome is `failed`, the reason for the failure. */
  readonly changes: readonly string[];
  /** Remarks for the user. Unlike `incomplete`, they don't mean that anything is missing. */
  readonly notes?: readonly string[];
  /** The parts of the object that could not be restored. Any entry makes the command fail. */
  readonly incomplete?: readonly string[];
  /** Set if the object was left out because Kubernetes recreates it. */
  readonly isRecreated?: true;
}

/** The settings and callbacks shared by all steps of one put-back command. */
export interface ObjectRestoreContext {
  readonly api: KubernetesApi;
  readonly dryRun: boolean;
  readonly overwrite: boolean;
  /** Set with `--to-namespace`. */
  readonly isCopy: boolean;
  /** Returns the command that puts back another object from the same source. */
  readonly commandFor: (object: string, namespace?: string) => string;
  readonly report: (result: ObjectRestoreResult) => void;
}

/** An old object, adjusted to the cluster as it is now. */
export interface AdaptedObject extends Pick<ObjectRestoreResult, 'notes' | 'incomplete'> {
  readonly form: ObjectToApply;
  /** Completes the object once it has been created. @returns what is still missing. */
  readonly finish?: (createdObject: unknown) => Promise<readonly string[]>;
  /** Why the object must not be created. */
  readonly skipReason?: string;
}

export function formatObjectRestoreResult(
  { object, outcome, changes, notes = [], incomplete: incompleteReasons = [] }: ObjectRestoreResult,
  isDryRun: boolean,
): string {
  if (outcome === 'left out') return `${object} left out: ${notes.join('; ')}\n`;
  const outcomeLabel = outcome === 'differs' ? 'exists, and differs' : outcomeText(outcome, isDryRun);
  const details = [...changes, ...notes, ...incompleteReasons.map((text) => `incomplete: ${text}`)];
  return [`${object} ${outcomeLabel}`, ...details.map((text) => `  ${text.replaceAll('\n', '\n    ')}`), ''].join('\n');
}

export function isLeftToController({ isRecreated }: ObjectRestoreResult): boolean {
  return isRecreated === true;
}

/** For example `Put back 7 objects. Kubernetes recreates 6 others as needed (pods, replicasets).` */
export function summarizeObjectRestore(results: readonly ObjectRestoreResult[], isDryRun: boolean): string {
  const recreatedResults = results.filter(isLeftToController);
  const countOutcome = (outcome: ObjectRestoreResult['outcome']) =>
    results.filter((result) => result.outcome === outcome).length;
  const writtenCount = results.filter(({ outcome }) => isWrite(outcome)).length;
  const missingCount = countOutcome('failed') + countOutcome('differs');
  const objectCountText = `${missingCount > 0 ? `${writtenCount} of ` : ''}${formatCount(writtenCount + missingCount, 'object')}`;
  const outcomeNotes = Object.entries({
    failed: countOutcome('failed'),
    different: countOutcome('differs'),
    incomplete: results.filter(({ incomplete = [] }) => incomplete.length > 0).length,
    'already there': countOutcome('unchanged'),
    'left out': countOutcome('left out') - recreatedResults.length,
  }).flatMap(([label, number]) => (number === 0 ? [] : `${number} ${label}`));
  const summary = `${isDryRun ? 'Would put' : 'Put'} back ${objectCountText}${outcomeNotes.length > 0 ? ` (${outcomeNotes.join(', ')})` : ''}.`;
  if (recreatedResults.length === 0) return summary;
  const resources = new Set(recreatedResults.map(({ object }) => object.split('/')[0]));
  return `${summary} Kubernetes recreates ${formatCount(recreatedResults.length, 'other')} as needed (${[...resources].join(', ')}).`;
}

function outcomeText(outcome: ObjectRestoreResult['outcome'], isDryRun: boolean): string {
  return isDryRun && isWrite(outcome) ? `would be ${outcome}` : outcome;
}

function isWrite(outcome: ObjectRestoreResult['outcome']): boolean {
  return outcome === 'created' || outcome === 'set back' || outcome === 'rebound';
}
