import type { SnapshotFlags } from '../../../snapshot-source/flags.ts';

export type OpenFlags = SnapshotFlags & {
  readonly node?: string;
  readonly idle: string;
  readonly shell?: boolean;
  readonly output?: string;
};
