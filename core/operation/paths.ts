/** The paths of the requests about operations. All are served on both the socket and the port. */
export const operationPath = {
  /** GET: a NodeState. */
  nodeState: '/v1/survey',
  /** GET: lists the operations. POST with a plan: opens the operation, which blocks others until it is closed. */
  operations: '/v1/operations',
  /** GET and DELETE: the files that operations moved aside. */
  kept: '/v1/kept',
} as const;

/** Also lists finished runs of `config repair`. Older plugins reject a whole list that has one. */
export const includeRepairsQueryParam = 'repairs';

/**
 * GET: one page of operations. An agent without pagination returns all of them.
 * @param after the previous page's `next`; empty for the first page.
 */
export const operationsPagePath = (after: string) =>
  `${operationPath.operations}?after=${encodeURIComponent(after)}&${includeRepairsQueryParam}=true`;

export const operationsPrefix = `${operationPath.operations}/`;

/** POST: runs the step unless it is done, and streams StepEvents. A second request attaches to the running step. */
export const applyStepPath = (id: string, step: string) => `${operationsPrefix}${id}/do/${encodeURIComponent(step)}`;
/** POST: undoes the step. */
export const undoStepPath = (id: string, step: string) => `${operationsPrefix}${id}/undo/${encodeURIComponent(step)}`;
/** PUT: uploads the raw file for a `receive` step. GET: downloads it in blocks, for another node. */
export const operationFilePath = (id: string, file: string) =>
  `${operationsPrefix}${id}/file/${encodeURIComponent(file)}`;
/** GET: the blocks of an upload, as they arrive. */
export const uploadStreamPath = (id: string, file: string) =>
  `${operationsPrefix}${id}/arriving/${encodeURIComponent(file)}`;
/** GET: waits for this node's `build` step, and returns what it changed in the snapshot. */
export const snapshotPatchPath = (id: string, file: string) =>
  `${operationsPrefix}${id}/patch/${encodeURIComponent(file)}`;
/** POST: checks on this node that the phase's assumptions still hold. @throws `cluster-changed`. */
export const verifyPhasePath = (id: string, phase: string) =>
  `${operationsPrefix}${id}/verify/${encodeURIComponent(phase)}`;
/** POST with a setRunDirectionRequest: switches to rolling back, or forward again if nothing was undone yet. */
export const setRunDirectionPath = (id: string) => `${operationsPrefix}${id}/turn`;
/** PUT: replaces the plan, so that the operation can continue without a dead node. */
export const planPath = (id: string) => `${operationsPrefix}${id}/plan`;
/** POST with a closeRequest. */
export const closeOperationPath = (id: string) => `${operationsPrefix}${id}/close`;
/** POST, from another node's agent only: returns the CAs that a fetch-authority step copies from this node. */
export const operationCaPath = (id: string) => `${operationsPrefix}${id}/authority`;
/**
 * POST with a keyPairRequest, from another node's agent only: issues the certificate and key that the plan assigns to that
 * node.
 */
export const keyPairPath = (id: string) => `${operationsPrefix}${id}/pair`;

/**
 * During a rebuild, the control-plane manifests are kept here until etcd has its data. Until then, the node has nothing
 * worth backing up.
 */
export const stagedManifestsFolder = '/etc/kubernetes/kubectl-etcd/rebuild';
