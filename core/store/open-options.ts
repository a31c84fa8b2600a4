import type { AdmitWrite } from './directory/directory-store.ts';

export interface OpenOptions {
  readonly signal: AbortSignal;
  /** Where the host's root is seen from here: `/host` in an agent's pod. */
  readonly hostRoot?: string | undefined;
  /** Whether this is a node of the cluster: `node:///DIR` is a directory here, and `file:///DIR` is somewhere else. */
  readonly onNode: boolean;
  /** For a directory of this node. */
  readonly admit?: AdmitWrite | undefined;
  /** What to run for a program of the host, where this process has another root. @throws {Failure} where it cannot be run. */
  readonly onHost?: ((argv: readonly string[]) => Promise<readonly string[]>) | undefined;
}
