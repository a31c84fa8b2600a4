import { Failure, catchFailure, type ExitCode } from '../../../core/failure.ts';
import { maintenancePath, memberLoad, writeBenchmarkResult } from '../../../core/protocol/maintenance.ts';
import { isDatabaseNearQuota, type Cluster } from '../../cluster/cluster.ts';
import { isUnknownEtcdFailure, findWritableMemberNode } from '../../cluster/inspect-cluster.ts';
import { assertAnyMemberAnswers, healthFacts, inspect } from '../../cluster/inspect.ts';
import { withEtcdFlag } from '../../cluster/other-etcd.ts';
import { askAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import type { CheckFlags } from './flags.ts';
import { exitCodeOfChecks, evaluateChecks, type ClusterCheckResult } from './judge.ts';

/** The test takes ten seconds; the rest allows for a slow cluster. */
const writtenWithinMs = 60_000;

/** `check`: compares the members' data, then measures latencies during a short write test. */
export async function runCheck({ flags, context, open }: CommandInput<CheckFlags>): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  progress.wait("comparing the members' data");
  const inspection = await inspect(connection, [...healthFacts, 'fullHash'], { signal });
  assertAnyMemberAnswers(inspection);
  const loads = async () => {
    const answers = await askEachAgent(connection, { target: maintenancePath.load, schema: memberLoad }, signal);
    return new Map([...answers].filter(([, answer]) => !isUnknownEtcdFailure(answer)));
  };
  const before = await loads();
  if (flags.writes) progress.wait('writing 150 small keys a second, for 10 s');
  const writes = !flags.writes
    ? undefined
    : (whyNotWrite(inspection) ?? (await catchFailure(testWrites(connection, signal))));
  signal.throwIfAborted();
  const after = await loads();
  progress.end();
  // Without test writes there are too few new samples, so use all samples since etcd started.
  const checks = evaluateChecks({
    inspection,
    before: writes === undefined || writes instanceof Failure ? new Map() : before,
    after,
    writes,
  });
  const { cluster, etcd } = connection;
  const next = withEtcdFlag('kubectl etcd doctor', etcd);
  terminal.print(
    format === 'table'
      ? tableOf(checks, cluster.name, String(next))
      : formatValue({ cluster: cluster.name, checks }, format),
  );
  return exitCodeOfChecks(checks);
}

async function testWrites(connection: ClusterConnection, signal: AbortSignal) {
  const send = { method: 'POST', json: {} } as const;
  const request = { target: maintenancePath.writeTest, schema: writeBenchmarkResult, send, withinMs: writtenWithinMs };
  return await askAgent(connection, await findWritableMemberNode(connection, signal), request, signal);
}

/** The test writes two megabytes, which is too much for a database near its quota. */
function whyNotWrite(inspection: Cluster): Failure | undefined {
  const full = inspection.answering.filter(isDatabaseNearQuota);
  if (full.length === 0) return undefined;
  const why = `the database is close to its quota on ${full.map(({ name }) => name).join(', ')}`;
  return new Failure({ reason: 'database-full', what: 'not tested', why });
}

function tableOf(checks: readonly ClusterCheckResult[], cluster: string, mend: string): string {
  const passed = checks.filter(({ result }) => result === 'passed').length;
  const columns = [
    { header: 'check', cell: ({ check }: ClusterCheckResult) => check.replace('-', ' ') },
    { header: 'result', cell: ({ result }: ClusterCheckResult) => result },
    { header: 'measured', cell: ({ measured }: ClusterCheckResult) => measured },
    { header: 'recommended', cell: ({ recommended }: ClusterCheckResult) => recommended },
  ];
  const next = checks.some(({ result }) => result === 'failed') ? ['', `Next: ${mend}`] : [];
  const lines = [
    `${cluster}: ${passed} of ${checks.length} checks passed`,
    '',
    ...renderTable(columns, checks),
    ...next,
  ];
  return lines.map((line) => `${line}\n`).join('');
}
