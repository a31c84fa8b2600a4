import type { ExitCode } from '../../../core/failure.ts';
import type { CommandInput } from '../../connect/context.ts';
import { type RepairFlags, runRepair } from '../../operation/run-repair.ts';
import { parseMethod } from '../../repairs/recover/method.ts';
import { proposeRecover, type RecoverRequest } from '../../repairs/recover/recover.ts';

export interface RecoverFlags extends RepairFlags, Omit<RecoverRequest, 'node' | 'method'> {
  readonly from?: string;
  readonly method?: string;
}

export async function runRecover(input: CommandInput<RecoverFlags>): Promise<ExitCode> {
  const { flags } = input;
  return await runRepair(proposeRecover, { ...flags, node: flags.from, method: parseMethod(flags.method) }, input);
}
