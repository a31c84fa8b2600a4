import { accessApi } from '../../../core/api/routes/access.ts';
import { advise, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { askAnyAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { renewalDueDays } from './automatic.ts';
import { inspectForRenewal, draftRenewalOf } from './renew.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { joinMessageLines } from '../../report/text.ts';
import { review } from '../../safety/review.ts';

/** `certs auto`: turns the automatic renewal on or off, and shows the setting. */
export async function runCertsAuto(
  state: string | undefined,
  { flags, context, open }: CommandInput<{ readonly output?: string }>,
): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const connection = await open();
  // Plan a trial renewal, so that the user learns of a refusal now, rather than months later when the renewal is due.
  if (state === 'on') {
    using progress = new Progress(terminal, 'connecting to the nodes');
    const inspection = await inspectForRenewal({ open: () => Promise.resolve(connection), progress, signal });
    progress.end();
    const draft = await draftRenewalOf(inspection, { all: true, only: undefined, automatic: true }, signal);
    if (draft.is === 'refusal') {
      throw (await draft.fallback?.({ context, flags: {}, format: 'table', isDryRun: true })) ?? draft.failure;
    }
    review(draft.plan, draft.cluster);
  }
  if (state !== undefined) {
    const request = accessApi.setAutoRenewal.request({ body: { enabled: state === 'on' } });
    await askAnyAgent(connection, request, signal);
  }
  const replies = [...(await askEachAgent(connection, accessApi.state.request(), signal))];
  const settings = replies.flatMap(([, reply]) => (reply instanceof Failure ? [] : [reply.register.autoRenewal]));
  if (settings.length === 0) for (const [, reply] of replies) if (reply instanceof Failure) throw reply;
  const enabled = settings.toSorted((a, b) => (b?.version ?? 0) - (a?.version ?? 0))[0]?.enabled ?? false;
  const nodesWithoutSetting = replies.flatMap(([node, reply]) => {
    if (reply instanceof Failure) {
      return [{ node, why: `${reply.what}; the node gets the setting once its agent answers again` }];
    }
    const hasSetting = (reply.register.autoRenewal?.enabled ?? false) === enabled;
    return hasSetting ? [] : [{ node, why: 'its agent is cut off from the others: kubectl etcd doctor' }];
  });
  const headline = enabled
    ? `Automatic renewal is on: each node renews its certificates ${renewalDueDays} days before they expire`
    : advise`Automatic renewal is off; to turn it on: $ kubectl etcd certs auto on`;
  terminal.printAdvice(
    format === 'json' || format === 'yaml'
      ? formatValue({ enabled, dueDays: renewalDueDays, notApplied: nodesWithoutSetting }, format)
      : joinMessageLines([headline, ...nodesWithoutSetting.map(({ node, why }) => `  not on ${node}: ${why}`)]),
  );
  return nodesWithoutSetting.length === 0 ? exitCode.done : exitCode.degraded;
}
