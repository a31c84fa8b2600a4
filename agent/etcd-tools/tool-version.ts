import { execFile } from 'node:child_process';
import { open } from 'node:fs/promises';
import { promisify } from 'node:util';
import { parseVersion } from '../../core/base/versions/etcd-versions.ts';
import { standInNotice } from '../../core/base/versions/version.ts';
import { messageOf, systemErrorCode } from '../../core/base/errors/failure.ts';
import { failureReasonFromOutput } from './failure-reason.ts';

const execFileAsync = promisify(execFile);
const commandTimeoutMs = 5_000;

/** The whole environment for etcd's programs. Inherited ETCDCTL_ or LD_ variables would change their behaviour. */
export const toolEnvironment: Readonly<Record<string, string>> = { ETCDCTL_API: '3' };

/**
 * Runs `etcdutl version`, `etcdctl version` or `etcd --version` with a five-second timeout, since the file could be
 * anything. A script named etcd isn't run, because it might start a member.
 */
export async function readToolVersion(
  argv: readonly string[],
): Promise<{ readonly version: string } | { readonly why: string }> {
  const [program = '', ...args] = argv;
  try {
    const toolPath = argv.at(-2) ?? '';
    if (argv.at(-1) === '--version' && !(await isElfBinary(toolPath))) {
      return { why: 'is a script, and was skipped because running it might start etcd' };
    }
    const { stdout, stderr } = await execFileAsync(program, args, {
      env: toolEnvironment,
      timeout: commandTimeoutMs,
      killSignal: 'SIGKILL',
      maxBuffer: 64 * 1024,
    });
    if (stderr.includes(standInNotice)) return { why: 'is only a link to kubectl-etcd' };
    const version = /^etcd(?:ctl|utl)? version: (\S+)$/im.exec(stdout)?.[1];
    if (version !== undefined && parseVersion(version) !== undefined) return { version };
    return { why: 'does not report its version' };
  } catch (error) {
    return { why: `does not run: ${describeExecError(error)}` };
  }
}

/** Whether the file is an ELF binary (elf(5)). */
async function isElfBinary(path: string): Promise<boolean> {
  await using file = await open(path);
  const { buffer } = await file.read(Buffer.alloc(4), 0, 4, 0);
  return buffer.toString('latin1') === '\x7fELF';
}

function describeExecError(error: unknown): string {
  const execError = typeof error === 'object' && error !== null ? error : {};
  if ('killed' in execError && execError.killed === true) return `no answer within ${commandTimeoutMs / 1000} s`;
  // The kernel also reports ENOENT if the program's loader is missing.
  if (systemErrorCode(execError) === 'ENOENT') return 'its loader is missing (it is dynamically linked)';
  const stderrReason = 'stderr' in execError ? failureReasonFromOutput(String(execError.stderr)) : undefined;
  return stderrReason ?? systemErrorCode(execError) ?? messageOf(error);
}
