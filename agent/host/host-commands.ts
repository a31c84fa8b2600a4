import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { Failure, messageOf } from '../../core/failure.ts';
import { hostSearchPath } from '../../core/files/host-path.ts';
import { isSameFile } from './fs/durable.ts';

const runFile = promisify(execFile);
const usualTimeoutMs = 60_000;

/** Runs a command of the host: with its files, its libraries and its namespaces. @returns its standard output. */
export type HostCommand = (argv: readonly string[]) => Promise<string>;

/** Runs commands on the host, from a pod through `nsenter`. @throws {Failure} `host-command-failed`, with what the command wrote on standard error. */
export function hostCommand(hostRoot: string): HostCommand {
  return async (argv) => {
    const [program = '', ...rest] = await throughHost(hostRoot, argv);
    try {
      // The host's programs are found where hosts have them, whatever this process's own PATH says.
      const env = { ...process.env, PATH: hostSearchPath };
      return (await runFile(program, rest, { env, timeout: usualTimeoutMs })).stdout;
    } catch (thrown) {
      const said = thrown instanceof Error && 'stderr' in thrown ? String(thrown.stderr).trim() : '';
      throw new Failure({
        reason: 'host-command-failed',
        what: `${argv.join(' ')} failed on the host`,
        why: said === '' ? messageOf(thrown) : said,
        cause: thrown,
      });
    }
  };
}

/** What to run here so that it runs on the host. @throws {Failure} `host-command-failed` where that host is another machine. */
export async function throughHost(hostRoot: string, argv: readonly string[]): Promise<readonly string[]> {
  if (hostRoot === '/') return argv;
  await assertRootOf(hostRoot, argv);
  return ['nsenter', '--target', '1', '--mount', '--uts', '--ipc', '--net', '--pid', '--', ...argv];
}

/** The files in a copy of a node are not those of the machine that process 1 belongs to: a command there would be another machine's. */
async function assertRootOf(hostRoot: string, argv: readonly string[]): Promise<void> {
  if (await isSameFile(hostRoot, '/proc/1/root')) return;
  throw new Failure({
    reason: 'host-command-failed',
    what: `cannot run ${argv.join(' ')}`,
    why: `${hostRoot} is not this machine's root directory`,
    next: "mount the host's root there: - hostPath: {path: /}",
  });
}
