import { join } from 'node:path';
import type { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { Failure, messageOf } from '../../../core/base/errors/failure.ts';
import { raceAbort } from '../../../core/base/async/abort.ts';
import { openSocketStream } from '../../connect/agent/socket-stream.ts';
import type { SshLogin } from '../../connect/ssh/agent-over-ssh.ts';
import {
  programReceiverCommand,
  uploadProgram,
  readStreamLines,
  agentProgramsDirectory,
  type ProgramUpload,
} from '../program/deliver.ts';
import { pluginFolder } from '../program/node-program.ts';
import type { ProgramCache } from '../program/program-cache.ts';
import script from './temporary-agent.sh';

/** Enough disk space for our program and for etcd's binaries. */
const preferredFreeKib = 400 * 1024;
/** Disk space for our program, and for the next file of etcd's write-ahead log, which may be on the same disk. */
const minUploadFreeKib = (160 + 64) * 1024;
/**
 * The folders to try for the temporary agent's files. /var/lib comes first because an installed agent uses it too, so
 * disk checks give the same result for both. The last two are for hardened systems, which mount the first four with
 * noexec.
 */
const defaultFolders = ['/var/lib', '/tmp', '/run', '/dev/shm', '/opt', '/root'];
/** How long a node keeps the uploaded archive, so that the next command needn't send it again. */
export const keepProgramMinutes = 15;
const stopTimeoutMs = 10_000;
const linkProgramScript = 'umask 022; mkdir -p "$2" && cp -Rpl "$1" "$2"';
/**
 * Copies the Node.js binary instead of hard-linking it, because the unpacked archive may belong to a user other than
 * root.
 */
const copyNodeJsScript = 'umask 022; [ -f "$1" ] && mkdir -p "$2" && cp -n "$1" "$2"';

/** A root shell: over SSH, on this machine, or in a pod. */
export interface MachineLogin extends SshLogin {
  /** Where a temporary agent may put its files, if not in the usual folders. */
  readonly scratchFolders?: readonly string[];
}

/**
 * An agent that runs for a single command. It exits and deletes its files when the plugin exits, even if the plugin is
 * killed. Only the program's archive stays, for `keepProgramMinutes`.
 */
export interface TemporaryAgent extends AsyncDisposable {
  readonly open: () => Promise<Duplex>;
  /**
   * Puts the uploaded program into the permanent agent's folder, so that a later installation needn't send it again. On
   * the local machine, copies only Node.js.
   */
  readonly leaveProgram: () => Promise<void>;
}

export interface TemporaryAgentOptions extends Pick<ProgramUpload, 'onProgress'> {
  readonly programCache: () => Promise<ProgramCache>;
  /** Default: the name of the machine's Node, or else its host name. */
  readonly nodeName?: string | undefined;
  readonly signal: AbortSignal;
}

/** @throws {Failure} `agent-not-started`, `program-not-delivered`. */
export async function startTemporaryAgent(
  login: MachineLogin,
  options: TemporaryAgentOptions,
): Promise<TemporaryAgent> {
  const { host, root, isLocal = false, scratchFolders = defaultFolders } = login;
  const { signal } = options;
  const scriptArgs = [`${preferredFreeKib}`, `${isLocal ? 0 : minUploadFreeKib}`, scratchFolders.join(' ')];
  const controlStream = await root.open([
    '/bin/sh',
    '-c',
    script.replace(/^ *#.*\n/gm, ''),
    'kubectl-etcd',
    ...scriptArgs,
    options.nodeName ?? '',
  ]);
  controlStream.on('error', () => undefined);
  const lines = readStreamLines(controlStream);
  const streams = new Set<Duplex>();
  const stopAgent = async () => {
    for (const stream of streams) stream.destroy();
    controlStream.end();
    const endOfOutput = Array.fromAsync(lines).catch(() => undefined);
    await Promise.race([endOfOutput, sleep(stopTimeoutMs, undefined, { ref: false })]);
    controlStream.destroy();
  };
  const nextLine = async () => {
    const line = await raceAbort(lines.next(), signal).catch((error: unknown) => {
      signal.throwIfAborted();
      throw notStartedFailure(host, error instanceof Failure ? (error.why ?? error.what) : messageOf(error));
    });
    if (line.done === true) throw notStartedFailure(host, 'it ended without a message');
    return line.value;
  };
  try {
    let folder = await nextLine();
    // A shell's start-up files may print a greeting first.
    while (!/^\/\S*\/kubectl-etcd-temporary\.\d+\.\w+$/.test(folder)) folder = await nextLine();
    const uploadFolder = isLocal ? undefined : await raceAbort(uploadTemporaryProgram(login, folder, options), signal);
    const agentPath =
      uploadFolder === undefined ? join(await pluginFolder(), agentFileName) : `${uploadFolder}/${agentFileName}`;
    controlStream.write(`${agentPath}\n`);
    await nextLine();
    const socketPath = `${folder}/agent.sock`;
    return {
      open: async () => {
        const stream = await (isLocal
          ? openSocketStream(socketPath, host, AbortSignal.timeout(stopTimeoutMs))
          : root.open(
              withOwnerCheck(folder, [
                '/usr/bin/env',
                '-u',
                'HOME',
                `KUBECTL_ETCD_SOCKET=${socketPath}`,
                agentPath,
                'bridge',
              ]),
            ));
        streams.add(stream);
        return stream.once('close', () => streams.delete(stream));
      },
      // If this fails, the installation finds the program incomplete and sends it again.
      leaveProgram: async () => {
        const args =
          uploadFolder === undefined
            ? [
                copyNodeJsScript,
                'sh',
                join(await pluginFolder(), 'node'),
                `${agentProgramsDirectory}/${(await options.programCache()).program.name}`,
              ]
            : [linkProgramScript, 'sh', uploadFolder, agentProgramsDirectory];
        await root.run(withOwnerCheck(folder, ['/bin/sh', '-c', ...args]));
      },
      [Symbol.asyncDispose]: stopAgent,
    };
  } catch (error) {
    await stopAgent();
    throw error;
  }
}

/**
 * Wraps a command so that it runs only if we own the agent's folder. The folder is deleted when the agent dies, and in
 * /tmp any user could then create a folder with the same name.
 */
function withOwnerCheck(folder: string, argv: readonly string[]): string[] {
  const checkScript =
    '[ ! -L "$1" ] && [ -O "$1" ] || { echo "the temporary agent has ended" >&2; exit 1; }; shift; exec "$@"';
  return ['/bin/sh', '-c', checkScript, 'sh', folder, ...argv];
}

const agentFileName = 'kubectl-etcd-agent';

/** @returns the program's folder on the machine. */
async function uploadTemporaryProgram(
  { host, root }: SshLogin,
  folder: string,
  options: TemporaryAgentOptions,
): Promise<string> {
  const programCache = await options.programCache();
  const { name } = programCache.program;
  const stream = await root.open(programReceiverCommand(name, `${folder}/program`, keepProgramMinutes * 60));
  await uploadProgram({ ...options, node: host, stream, programFor: programCache.packedFor });
  return `${folder}/program/${name}`;
}

function notStartedFailure(host: string, why: string): Failure {
  return new Failure({
    reason: 'agent-not-started',
    what: 'cannot start a temporary agent',
    node: host,
    why,
    next: 'the agent needs 400 MiB in /var/lib, /tmp, /run, /dev/shm, /opt or /root, and permission to run programs there',
  });
}
