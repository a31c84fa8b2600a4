import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import { exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import type { NodeDetails } from '../../../core/base/protocol/inspection.ts';
import { settingNames, type SettingName } from '../../../core/base/protocol/settings.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { resolveSettingName, formatSettingValue, valueInEffect } from '../../repairs/config/settings.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';

interface MemberSettings {
  readonly node: string;
  readonly file: string;
  readonly version: string;
  readonly values: Readonly<Record<string, string>>;
}

/** `config get`: one row for each setting, and one column for each node. */
export async function runGet({
  names: requestedNames,
  flags,
  context: { terminal, signal },
  open,
}: CommandInput<{ readonly output?: string }> & { readonly names: readonly string[] }): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const names = requestedNames.length === 0 ? settingNames : [...new Set(requestedNames.map(resolveSettingName))];
  using progress = new Progress(terminal, 'connecting to the nodes');
  const replies = await askEachAgent(await open(), inspectionApi.details.request(), signal);
  progress.end();
  const runningMembers = [...replies.values()].flatMap((reply) =>
    reply instanceof Failure ? [] : (reply.member ?? []),
  );
  const results = [...replies].flatMap(([node, reply]) =>
    toMemberSettings(node, reply, runningMembers[0]?.status.version ?? ''),
  );
  const members = results.filter((result): result is MemberSettings => !(result instanceof Failure));
  const failures = results.filter((result) => result instanceof Failure);
  if (members.length === 0 && failures[0] !== undefined) throw failures[0];
  for (const { message } of failures) terminal.doubt(message);
  if (format === 'table') terminal.print(renderSettings(names, members));
  else printResult(terminal, buildDocument(names, members, failures), format);
  return exitCode.done;
}

/** @param fallbackVersion the version to assume for a member that is down, since defaults depend on the version. */
function toMemberSettings(
  node: string,
  reply: NodeDetails | Failure,
  fallbackVersion: string,
): (MemberSettings | Failure)[] {
  if (reply instanceof Failure) return [reply];
  const { etcd, noEtcd: etcdFailureRecord, settings, member } = reply;
  // A node that runs only an API server has no settings.
  if (etcd === undefined) {
    return etcdFailureRecord === undefined || etcdFailureRecord.reason === 'etcd-external'
      ? []
      : [failureFromRecord(etcdFailureRecord, node)];
  }
  if (settings === undefined) {
    return [new Failure({ reason: 'protocol-mismatch', what: 'the agent reports no settings', node })];
  }
  const file = etcd.configFile ?? etcd.environmentFile ?? etcd.source;
  return [{ node, file, version: member?.status.version ?? fallbackVersion, values: settings.values }];
}

function differsBetweenMembers(name: SettingName, members: readonly MemberSettings[]): boolean {
  return new Set(members.map(({ values, version }) => valueInEffect(name, values[name], version))).size > 1;
}

function renderSettings(names: readonly SettingName[], members: readonly MemberSettings[]): string {
  const columns = members.map(({ node, values, version }) => ({
    header: node,
    cell: (name: SettingName) => formatSettingValue(name, values[name], version),
  }));
  const differingNames = names.filter((name) => differsBetweenMembers(name, members));
  return joinWithNewlines([
    ...renderTable([{ header: 'setting', cell: (name: SettingName) => name }, ...columns], names),
    ...(differingNames.length === 0 ? [] : ['', `The members differ in ${differingNames.join(', ')}.`]),
  ]);
}

function buildDocument(
  names: readonly SettingName[],
  members: readonly MemberSettings[],
  failures: readonly Failure[],
): object {
  return {
    settings: names.map((name) => ({
      name,
      differs: differsBetweenMembers(name, members),
      members: members.map(({ node, file, values, version }) => {
        const value = valueInEffect(name, values[name], version);
        return { node, value, isDefault: value !== values[name], file };
      }),
    })),
    unknown: failures.map(({ node, message }) => ({ node, why: message })),
  };
}
