/** `rebuild --in-place`: starts the control plane anew on its own machines. */
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { type ExitCode, wrongUsage } from '../../../core/base/errors/failure.ts';
import type { CommandInput } from '../../connect/context.ts';
import { runRepair } from '../../operation/run-repair.ts';
import { proposeInPlace } from '../../repairs/in-place/in-place.ts';
import { toFlags } from '../../repairs/repair.ts';
import { validateConfirmationFlags } from '../../report/ask.ts';
import type { RebuildFlags } from './flags.ts';
import { parseFromFlag } from './parse-flags.ts';

export async function runInPlace(input: CommandInput<RebuildFlags>): Promise<ExitCode> {
  const { flags } = input;
  validateConfirmationFlags(flags);
  const [otherFlag] = toFlags(flags, 'rehearse', 'endpoint', 'skipPods', 'encryptTo', 'port');
  if (otherFlag !== undefined) {
    const next = otherFlag === '--rehearse' ? 'use --dry-run: --in-place always rehearses' : 'omit it';
    throw wrongUsage(`${otherFlag} is for new machines, and cannot be combined with --in-place`, next);
  }
  const { snapshotRef: snapshot, store } = flags.from === undefined ? {} : parseFromFlag(flags.from);
  return await runRepair(proposeInPlace, { ...flags, ...omitUndefined({ snapshot, store }) }, input);
}
