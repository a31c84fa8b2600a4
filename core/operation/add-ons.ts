/** Add-ons are the static pods besides etcd and the control plane, such as kube-vip. */
import * as v from 'valibot';
import { absolutePath } from '../protocol/values.ts';

/** `file` is its manifest. */
const container = v.object({ file: absolutePath, namespace: v.string(), pod: v.string(), container: v.string() });
export type AddOnContainer = v.InferOutput<typeof container>;

/** `reads` has the host paths that it mounts, and those that its arguments or variables name. */
export const addOn = v.object({ ...container.entries, reads: v.array(v.string()) });
export type AddOn = v.InferOutput<typeof addOn>;

/** Part of each step that replaces files. A container that has mounted one file keeps the old one until it restarts. */
export const addOnRestarts = {
  restarts: v.optional(v.array(container)),
  restartsWhenUndone: v.optional(v.array(container)),
};
