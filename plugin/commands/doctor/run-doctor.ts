import type { Message } from '../../../core/base/errors/advice.ts';
import { advise, exitCode, wrongUsageFailure, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { whileLoginsFinish } from '../../deliver/machines/overdue-logins.ts';
import { diagnose } from '../../diagnosis/diagnose.ts';
import { diagnoseUntilStable, findChangedNodes, inspectAndDiagnose } from '../../diagnosis/examine.ts';
import type { DiagnosisResult } from '../../diagnosis/offered-remedies.ts';
import { validateConfirmationFlags } from '../../report/ask.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { checkRemedies } from '../../diagnosis/fix/check-remedies.ts';
import { describeEnding } from '../../diagnosis/fix/ending.ts';
import { printEnding } from '../../operation/ending.ts';
import { withLastResort } from '../../diagnosis/fix/last-resort.ts';
import { applyRemedies } from '../../diagnosis/fix/fix.ts';
import type { DoctorFlags } from './flags.ts';
import { capturingTerminal, createRepairer } from '../../diagnosis/fix/repairer.ts';
import { renderDiagnosis, renderPreview, wrapReport } from './view.ts';

type Input = CommandInput<ClusterAccessFlags & DoctorFlags & { readonly ssh?: readonly string[] }>;

/** `doctor`: reports problems and their fixes; with `--fix`, runs them first. The exit code gives the severity. */
export async function runDoctor(input: Input): Promise<ExitCode> {
  const { flags, context } = input;
  const format = parseOutputFormat(flags.output);
  checkFlags(flags);
  // Reserve standard output for the result document.
  const terminal =
    format === 'table' || format === 'wide'
      ? context.terminal
      : capturingTerminal((text) => context.terminal.note(text));
  terminal.runningCommand = context.terminal.runningCommand;
  const repairer = createRepairer({ ...input, context: { ...context, terminal } });
  let earlierCluster: Cluster | undefined;
  const diagnoseAgain = async () => {
    const result = await whileLoginsFinish(context, () => inspectAndDiagnose(input, earlierCluster));
    earlierCluster = result.inspection;
    return result;
  };
  const upgradeAgents = async () => {
    const { upgradeBeforeRepair } = await import('../../command-line/offer-upgrade.ts');
    return await upgradeBeforeRepair(await input.open(), { flags, context: { ...context, terminal } });
  };
  const fixResult =
    flags.fix === true
      ? await applyRemedies({ ...input, terminal, repairer, inspectAndDiagnose: diagnoseAgain, upgradeAgents })
      : undefined;
  const diagnoseAndCheck = async () => {
    const result = await diagnoseAgain();
    const isForCaller = fixResult !== undefined;
    const findings = await checkRemedies(result.findings, result.inspection, { repairer, isForCaller });
    return { ...result, findings: isForCaller ? findings : await withLastResort({ ...result, findings }, repairer) };
  };
  const showPreview = (result: DiagnosisResult) => context.terminal.note(renderPreview(result.findings));
  const { inspection, findings } = await diagnoseUntilStable(
    fixResult?.diagnosis ?? (await whileLoginsFinish(context, diagnoseAndCheck, showPreview)),
    {
      rediagnose: diagnoseAndCheck,
      changedNodes: async (previousResult) => findChangedNodes(previousResult, await input.open(), context.signal),
    },
  );
  const { diagnosis, exit } = diagnose(inspection);
  const ending = fixResult && describeEnding({ inspection, findings }, fixResult.attemptedRemedies, await input.open());
  const { gaps = [] } = ending?.wholeness ?? {};
  const fixFields = fixResult && { ran: fixResult.attemptedRemedies, whole: gaps.length === 0, gaps };
  const report = { ...diagnosis, findings, ...fixFields };
  const output = renderDiagnosis(report, {
    format,
    paint: context.terminal.paint,
    layOut: (message) => context.terminal.layOutAdvice(message),
    dead: inspection.deadNodes,
    offersFix: fixResult === undefined && flags.temporaryPods !== true,
  });
  const { widthColumns } = context.terminal;
  if (format === 'json' || format === 'yaml' || widthColumns === undefined) {
    context.terminal.printAdvice(output, format);
  } else context.terminal.print(wrapReport(context.terminal.layOutAdvice(output), findings, widthColumns));
  // A refusal has its own next step.
  if (ending !== undefined) {
    printEnding(context.terminal, { ...ending, ...(fixResult?.refusal && { next: undefined }) });
  }
  if (fixResult?.refusal !== undefined) throw fixResult.refusal;
  return exit === exitCode.done && gaps.length > 0 ? exitCode.degraded : exit;
}

function checkFlags(flags: Input['flags']): void {
  const usageFailure = (what: string, next: Message) => wrongUsageFailure({ reason: 'wrong-usage', what, next });
  validateConfirmationFlags(flags);
  if (flags.fix !== true && (flags.yes === true || flags.allowDataLoss === true)) {
    throw usageFailure('--yes and --allow-data-loss need --fix', advise`$ kubectl etcd doctor --fix`);
  }
  if (flags.fix === true && flags.temporaryPods === true) {
    throw usageFailure(
      '--fix cannot use temporary pods, because a repair may stop them',
      advise`use --ssh, or first run: $ kubectl etcd install`,
    );
  }
  if (flags.fix === true && flags.etcd !== undefined) {
    throw usageFailure(
      "--fix repairs only the API server's etcd",
      'omit --fix to see what is wrong with the other one',
    );
  }
  if (flags.fix === true && (flags.output ?? 'wide') !== 'wide' && flags.yes !== true) {
    throw usageFailure('--fix with --output cannot ask for confirmation', 'add --yes --cluster-name NAME');
  }
}
