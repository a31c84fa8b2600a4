import type { AdmitWrite } from './directory/directory-store.ts';

export interface OpenOptions {
  readonly signal: AbortSignal;
  /** Where the host's root is seen from here: `/host` in an agent's pod. */
  readonly hostRoot?: string | undefined;
  /** Whether this is a node of the cluster: `node:///DIR` is a directory here, and `file:///DIR` is somewhere else. */
  readonly onNode: boolean;
  /** Decides whether a directory on this node may be written to. */
  readonly admit?: AdmitWrite | undefined;
  /**
   * Builds the command for running a host program when this process has a different root.
   * @throws {Failure} if it can't be run.
   */
  readonly onHost?: ((argv: readonly string[]) => Promise<readonly string[]>) | undefined;
}
