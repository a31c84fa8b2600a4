import type { RestoreRequest } from '../restore/restore.ts';

/** The fields are named after the flags of `rebuild`. */
export interface InPlaceRequest extends Pick<
  RestoreRequest,
  'store' | 'dead' | 'differentCluster' | 'identity' | 'allowUnsigned'
> {
  /** Default: the best copy. */
  readonly snapshot?: string | undefined;
  readonly pki?: string | undefined;
  readonly supply?: readonly string[] | undefined;
  readonly allowDataLoss?: boolean | undefined;
  readonly newKeys?: boolean | undefined;
}
