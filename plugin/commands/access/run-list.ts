import type { AgentRegistry } from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { CommandInput } from '../../connect/context.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';

interface AccessFileRow {
  readonly name: string;
  readonly serial: string;
  readonly status: 'good' | 'revoked' | 'expired';
  readonly issuedAt: string;
  readonly expiresAt: string;
  readonly issuedBy: string;
  readonly role: string;
  readonly revokedAt: string | null;
  readonly revokedBy: string | null;
}

/** Lists all access files ever issued. Every agent has the same registry, so asking one agent is enough. */
export async function runAccessList(options: CommandInput<{ readonly output?: string }>): Promise<ExitCode> {
  const { flags, context, open } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const { register: registry } = await askAnyAgent(await open(), accessApi.state.request(), signal);
  progress.end();
  const rows = listIssuedAccessFiles(registry, Date.now());
  if (format === 'json' || format === 'yaml') printResult(terminal, { certificates: rows }, format);
  else if (format === 'name') terminal.print(rows.map(({ name }) => `${name}\n`).join(''));
  else if (rows.length === 0) terminal.print('No access files issued\n');
  else {
    const columns = [
      { header: 'NAME', cell: ({ name }: AccessFileRow) => name },
      { header: 'STATUS', cell: ({ status }: AccessFileRow) => status },
      { header: 'ROLE', cell: ({ role }: AccessFileRow) => role },
      { header: 'ISSUED', cell: ({ issuedAt }: AccessFileRow) => issuedAt.slice(0, 10) },
      { header: 'EXPIRES', cell: ({ expiresAt }: AccessFileRow) => expiresAt.slice(0, 10) },
      { header: 'BY', cell: ({ issuedBy }: AccessFileRow) => issuedBy, canShrink: true },
      { header: 'SERIAL', cell: ({ serial }: AccessFileRow) => serial, canShrink: true },
    ];
    const lines = renderTable(columns, rows, { widthColumns: terminal.widthColumns, paint: terminal.paint });
    terminal.print(joinWithNewlines(lines));
  }
  return exitCode.done;
}

/** Lists the issued access files, newest first. */
function listIssuedAccessFiles(registry: AgentRegistry, nowMs: number): AccessFileRow[] {
  const revocations = new Map(registry.revocations.map((revocation) => [revocation.serial, revocation]));
  return registry.certificates
    .map(({ name, serial, issuedAt, expiresAt, issuedBy, role = 'admin' }): AccessFileRow => {
      const revocation = revocations.get(serial);
      const validity = Date.parse(expiresAt) < nowMs ? 'expired' : 'good';
      const status = revocation === undefined ? validity : 'revoked';
      const { revokedAt = null, by: revokedBy = null } = revocation ?? {};
      return { name, serial, status, role, issuedAt, expiresAt, issuedBy, revokedAt, revokedBy };
    })
    .sort((a, b) => (a.issuedAt < b.issuedAt ? 1 : -1));
}
