import type { Message } from '../../core/advice.ts';
import { advise } from '../../core/failure.ts';
import { joinMessageLines } from '../report/text.ts';
import { formatSize } from '../report/units.ts';
import type { Instruction, Instructions } from './guide.ts';

/** What `-o json` prints. Fields are only ever added. */
export interface HandoverDocument extends Instructions {
  readonly cluster: string;
  readonly installer: string;
  /** The requested command, such as `restore` or `member rejoin`. */
  readonly request: string;
  readonly manual: string;
  readonly snapshot: {
    readonly name: string;
    readonly sizeBytes: number;
    /** The node that holds the snapshot; null means this machine. */
    readonly node: string | null;
    readonly path: string;
    /** False with --dry-run. */
    readonly delivered: boolean;
  } | null;
}

/** Renders the prerequisites, then each step with its location, commands and expected result. */
export function renderHandover({ cluster, installer, request, snapshot, missing, steps }: HandoverDocument): Message {
  return joinMessageLines([
    `${installer} manages the etcd of ${cluster} itself: kubectl etcd ${request} changes nothing there. Follow these steps instead:`,
    ...(snapshot === null ? [] : [snapshotLine(snapshot)]),
    ...(missing.length === 0 ? [] : ['', 'Needed first', ...missing.map((each) => `  - ${each}`)]),
    ...steps.flatMap(stepLines),
  ]);
}

function snapshotLine({ name, sizeBytes, node, path, delivered }: NonNullable<HandoverDocument['snapshot']>): string {
  const place = `${node === null ? 'in' : `on ${node}:`} ${path}`;
  return delivered
    ? `The snapshot is verified and ready ${place} (${formatSize(sizeBytes)})`
    : `${name} (${formatSize(sizeBytes)}) would be put ${place}`;
}

function stepLines({ does, on, run, expect, otherwise }: Instruction, at: number): Message[] {
  return [
    '',
    `${at + 1}. ${does}`,
    `   on      ${on.length === 0 ? 'this machine' : on.join(', ')}`,
    ...run.map((command, first) => `   ${first === 0 ? 'run' : '   '}     ${command}`),
    ...(expect === undefined ? [] : [advise`   expect  ${expect}`]),
    ...(otherwise === undefined ? [] : [advise`   if not  ${otherwise}`]),
  ];
}
