import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { advise, Failure, messageOf } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import type { ApiServerProgram } from '../../api-server/api-server-program.ts';
import { exitReasonFromLog } from '../../control-plane/last-words.ts';
import type { HostNode } from '../../host/fs/root.ts';
import type { NetworkNamespace } from './private-network.ts';
import { relaySocket } from './relay.ts';
import { ScratchApiClient } from './scratch-api.ts';
import { prepareApiServerFlags } from './server-flags.ts';

const readyWithinMs = 120_000;
/**
 * The readiness probe. It excludes checks that fail when some values can't be decrypted, since the other values can
 * still be read.
 */
const readyPath = '/readyz?exclude=informer-sync&exclude=kms-providers&exclude=kms-provider-0';

/**
 * Runs kube-apiserver in the private network, against the etcd whose socket is in `folder`. The server has exited when
 * this returns.
 * @throws {Failure} `scratch-api-server-failed`, with the end of its log.
 */
export async function withScratchApiServer<Result>(
  options: HostNode & {
    readonly program: ApiServerProgram;
    readonly network: NetworkNamespace;
    readonly folder: string;
    readonly signal: AbortSignal;
  },
  use: (api: ScratchApiClient) => Promise<Result>,
): Promise<Result> {
  const { program, network, folder, node } = options;
  const token = randomBytes(32).toString('hex');
  const flags = await prepareApiServerFlags({ ...options, token });
  const [path = '', ...words] = [...network.enter, ...(await ownCommand()), 'relay', folder, program.path, ...flags];
  const relay = spawn(path, words, { detached: true, stdio: ['pipe', 'ignore', 'pipe'] });
  const stopped = new AbortController();
  let output = '';
  const stop = (why: string) =>
    stopped.abort(
      new Failure({
        reason: 'scratch-api-server-failed',
        what: "the node's kube-apiserver cannot run on this data",
        node,
        why,
        next: advise`read objects without an API server: $ kubectl etcd snapshot get SNAPSHOT RESOURCE NAME`,
      }),
    );
  const kill = () => {
    try {
      // Kill the whole process group: the API server is still running if only the relay was killed.
      if (relay.pid !== undefined) process.kill(-relay.pid, 'SIGKILL');
    } catch {
      // Every process in the group has already exited.
    }
  };
  const ended = once(relay.once('exit', kill), 'close').then(
    () => stop(lastWords(output)),
    (thrown: unknown) => stop(String(thrown)),
  );
  const signal = AbortSignal.any([options.signal, stopped.signal]);
  try {
    relay.stderr.setEncoding('utf8').on('data', (text: string) => (output = (output + text).slice(-64 * 1024)));
    return await pollUntil({ timeoutMs: readyWithinMs, intervalMs: 100, signal }, async (hasTimedOut) => {
      const authority = await readFile(join(folder, 'apiserver.crt'), 'utf8').catch(() => '');
      using api = new ScratchApiClient({ socketPath: join(folder, relaySocket), token, authority, signal });
      const answer = await api.get(readyPath).catch((thrown: unknown) => ({ status: 0, text: messageOf(thrown) }));
      if (answer.status === 200) return await use(api);
      const waiting = answer.text.match(/^\[-\]\S+/gm)?.join(', ') ?? answer.text.slice(0, 200);
      if (hasTimedOut()) stop(`it is not ready after ${readyWithinMs / 1000} s: ${waiting}`);
      return keepPolling;
    });
  } catch (thrown) {
    signal.throwIfAborted();
    throw thrown;
  } finally {
    if (!stopped.signal.aborted || relay.exitCode === null) kill();
    await ended;
  }
}

/** The command that started this agent, without the agent's arguments. It may begin with a dynamic loader. */
async function ownCommand(): Promise<readonly string[]> {
  const words = (await readFile('/proc/self/cmdline', 'utf8')).split('\0').slice(0, -1);
  return words.slice(0, words.length - (process.argv.length - 2));
}

function lastWords(output: string): string {
  const lines = output.split('\n');
  return (
    exitReasonFromLog(lines) ??
    lines.findLast((line) => line.startsWith('nsenter: ')) ??
    'it stopped, possibly because memory ran out'
  );
}
