import { wrongUsage, advise, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import type { CommandInput } from '../../connect/context.ts';
import { runRepair } from '../../operation/run-repair.ts';
import { proposeSalvage } from '../../repairs/salvage/salvage.ts';
import { assertCanConfirm, validateConfirmationFlags } from '../../report/ask.ts';
import type { SalvageFlags } from './flags.ts';

export async function runSalvage(
  input: CommandInput<SalvageFlags> & { readonly source: string | undefined },
): Promise<ExitCode> {
  const { source, flags, context } = input;
  const { restore = false, dryRun = false } = flags;
  checkFlags(source, flags);
  const open = once(input.open);
  if (restore && !dryRun) assertCanConfirm(flags, context.terminal, (await open()).cluster.name);
  const request = { ...flags, source, restore, to: dryRun ? undefined : flags.to };
  return await runRepair(proposeSalvage, request, { ...input, open });
}

function checkFlags(source: string | undefined, flags: SalvageFlags): void {
  const usageFailure = (what: string) => wrongUsage(what, advise`$ kubectl etcd salvage --help`);
  if (source !== undefined && flags.node !== undefined) throw usageFailure('give either SOURCE or --node');
  if (flags.restore !== true && flags.dead.length > 0) throw usageFailure('--dead needs --restore');
  validateConfirmationFlags(flags);
}
