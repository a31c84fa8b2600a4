import { exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import { nodeDetailsPath, nodeDetails, type NodeDetails } from '../../../core/protocol/inspection.ts';
import { settingNames, type SettingName } from '../../../core/protocol/settings.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { agentTooOldRefusal } from '../../repairs/config/configured-members.ts';
import { resolveSettingName, formatSettingValue, valueInEffect } from '../../repairs/config/settings.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';

interface Member {
  readonly node: string;
  readonly file: string;
  readonly version: string;
  readonly values: Readonly<Record<string, string>>;
}

/** `config get`: one row for each setting, and one column for each node. */
export async function runGet({
  names: typed,
  flags,
  context: { terminal, signal },
  open,
}: CommandInput<{ readonly output?: string }> & { readonly names: readonly string[] }): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const names = typed.length === 0 ? settingNames : [...new Set(typed.map(resolveSettingName))];
  using progress = new Progress(terminal, 'connecting to the nodes');
  const answers = await askEachAgent(await open(), { target: nodeDetailsPath, schema: nodeDetails }, signal);
  progress.end();
  const versions = [...answers.values()].flatMap((each) => (each instanceof Failure ? [] : (each.member ?? [])));
  const found = [...answers].flatMap(([node, answer]) => memberOn(node, answer, versions[0]?.status.version ?? ''));
  const members = found.filter((each): each is Member => !(each instanceof Failure));
  const unknown = found.filter((each) => each instanceof Failure);
  if (members.length === 0 && unknown[0] !== undefined) throw unknown[0];
  terminal.print(format === 'table' ? table(names, members) : formatValue(document(names, members, unknown), format));
  for (const { message } of unknown) terminal.note(`warning: ${message}`);
  return unknown.length === 0 ? exitCode.done : exitCode.degraded;
}

/** @param usualVersion the version to assume for a member that is down, since defaults depend on the version. */
function memberOn(node: string, answer: NodeDetails | Failure, usualVersion: string): (Member | Failure)[] {
  if (answer instanceof Failure) return [answer];
  const { etcd, noEtcd, settings, member } = answer;
  // A node that runs only an API server has no settings.
  if (etcd === undefined)
    return noEtcd === undefined || noEtcd.reason === 'etcd-external' ? [] : [failureFromRecord(noEtcd, node)];
  if (settings === undefined) return [agentTooOldRefusal(node)];
  const file = etcd.configFile ?? etcd.environmentFile ?? etcd.source;
  return [{ node, file, version: member?.status.version ?? usualVersion, values: settings.values }];
}

function differs(name: SettingName, members: readonly Member[]): boolean {
  return new Set(members.map(({ values, version }) => valueInEffect(name, values[name], version))).size > 1;
}

function table(names: readonly SettingName[], members: readonly Member[]): string {
  const columns = members.map(({ node, values, version }) => ({
    header: node,
    cell: (name: SettingName) => formatSettingValue(name, values[name], version),
  }));
  const uneven = names.filter((name) => differs(name, members));
  return joinWithNewlines([
    ...renderTable([{ header: 'setting', cell: (name: SettingName) => name }, ...columns], names),
    ...(uneven.length === 0 ? [] : ['', `The members differ in ${uneven.join(', ')}.`]),
  ]);
}

function document(names: readonly SettingName[], members: readonly Member[], unknown: readonly Failure[]): object {
  return {
    settings: names.map((name) => ({
      name,
      differs: differs(name, members),
      members: members.map(({ node, file, values, version }) => {
        const value = valueInEffect(name, values[name], version);
        return { node, value, isDefault: value !== values[name], file };
      }),
    })),
    unknown: unknown.map(({ node, message }) => ({ node, why: message })),
  };
}
