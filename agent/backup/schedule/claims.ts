/**
 * Keeps agents from starting the same backup at once. Taking turns isn't enough: after a restore, all turns have
 * passed, and a busy agent may need longer to start than the next one waits. So an agent first publishes a claim, and
 * only then asks the others for theirs. Of two agents that can reach each other, at least one sees the other's claim.
 */
import type { BackupClaim } from '../../../core/backups/node-state.ts';
import type { PeerBackupState } from '../peer-states.ts';

/** How often to ask whether a node that must yield to this one has withdrawn its claim. */
const maxRounds = 5;
/**
 * An increment's claim ends by itself. A node that hangs must not hold up the others for long, because etcd soon
 * compacts the changes.
 */
const incrementClaimMs = 60_000;

export class BackupClaims {
  readonly #node: string;
  /** When each claim was made. */
  readonly #claims = new Map<BackupClaim, number>();

  constructor(node: string) {
    this.#node = node;
  }

  get all(): BackupClaim[] {
    this.#forgetExpired();
    return [...this.#claims.keys()];
  }

  /**
   * Claims a backup until the result is disposed. The caller must then check that the backup is still needed, because
   * another agent may just have finished it. For an increment, it is cheaper to keep the claim after a success.
   * @returns undefined if another agent has the claim.
   */
  async claim(
    subject: Omit<BackupClaim, 'isGranted'>,
    fetchPeers: () => Promise<readonly PeerBackupState[]>,
  ): Promise<Disposable | undefined> {
    const claim: BackupClaim = { ...subject, isGranted: false };
    const isSameBackup = ({ schedule, tick, isIncrement }: BackupClaim) =>
      schedule === claim.schedule && tick === claim.tick && isIncrement === claim.isIncrement;
    this.#forgetExpired();
    this.#claims.set(claim, Date.now());
    try {
      for (let round = 0; round < maxRounds; round += 1) {
        const rivals = (await fetchPeers()).flatMap(({ node, state: { claims = [] } }) =>
          claims.flatMap((other) => (isSameBackup(other) ? { node, ...other } : [])),
        );
        if (rivals.length === 0) {
          claim.isGranted = true;
          return { [Symbol.dispose]: () => this.#claims.delete(claim) };
        }
        // If both see each other's claim, the first name wins. Otherwise both would withdraw, and collide again.
        if (rivals.some(({ node, isGranted }) => isGranted || node < this.#node)) break;
      }
      return undefined;
    } finally {
      if (!claim.isGranted) this.#claims.delete(claim);
    }
  }

  #forgetExpired(): void {
    for (const [claim, sinceMs] of this.#claims) {
      if (claim.isIncrement === true && Math.abs(Date.now() - sinceMs) > incrementClaimMs) this.#claims.delete(claim);
    }
  }
}
