import * as v from 'valibot';
import { nonNegativeInt } from './values.ts';

/** A kubeadm process that is changing the node. */
export const kubeadmRun = v.object({
  /** Such as `upgrade apply`. Never has the arguments, which may include tokens and keys. */
  command: v.string(),
  pid: nonNegativeInt,
  ageSeconds: nonNegativeInt,
});
export type KubeadmRun = v.InferOutput<typeof kubeadmRun>;
