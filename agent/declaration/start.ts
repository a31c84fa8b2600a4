import { declaredVariable } from '../../core/access/declaration.ts';
import { messageOf } from '../../core/failure.ts';
import type { FollowerParts } from './follower.ts';

/** Runs until `signal`, and never fails. Loads nothing on a cluster that `install` manages. */
export async function followDeclaration(parts: Omit<FollowerParts, 'isWanted'>, signal: AbortSignal): Promise<void> {
  const { configuration, shared, say } = parts;
  // Once `install` has replaced the DaemonSet, what was declared must still be handed over to the commands.
  const isWanted = () =>
    configuration.variables[declaredVariable] === 'true' || shared.current()?.declaration?.inForce !== undefined;
  if (!isWanted()) return;
  try {
    await new (await import('./follower.ts')).DeclarationFollower({ ...parts, isWanted }).keep(signal);
  } catch (thrown) {
    say(`stopped following the declaration: ${messageOf(thrown)}`);
  }
}
