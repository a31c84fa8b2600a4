/** Finds workers that have stopped reporting, and renews their kubelets' certificates. */
import { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseCertificates } from '../../../core/certificates/authority.ts';
import { type Failure, orFailure, refusal } from '../../../core/failure.ts';
import { certificatesPath, kubeletsReply } from '../../../core/protocol/certificates.ts';
import { shell } from '../../../core/shell.ts';
import type { Reach } from '../../connect/agent/reach.ts';
import type { CommandContext } from '../../connect/context.ts';
import { Logins, type LoggedIn } from '../../connect/ssh/logins.ts';
import { sendScript } from '../../connect/ssh/send-script.ts';
import { askFirstAble, issueClient } from './issue-client.ts';
import { printOldCertificates, workerScript } from './worker-script.ts';

/** A contract with scripts: fields are only added. */
export interface Worker {
  readonly node: string;
  readonly silentSeconds: number;
  /** The command that renews the worker's certificate. Null if the worker is still reporting. */
  readonly command: string | null;
}

/** A kubelet renews its lease every ten seconds, and counts as gone after 40 or 50. */
const silentAfterSeconds = 60;
/** A kubelet retries every seven seconds while the API server is down. */
const backWithinMs = 20_000;

export async function listWorkers(reach: Reach, signal: AbortSignal): Promise<Worker[]> {
  const { kubelets } = await askFirstAble(reach, { target: certificatesPath.kubelets, schema: kubeletsReply }, signal);
  return kubelets
    .filter(({ node }) => !reach.nodes.some(({ name }) => name === node))
    .map(({ node, silentSeconds }) => ({
      node,
      silentSeconds,
      command:
        silentSeconds < silentAfterSeconds
          ? null
          : shell`kubectl etcd certs workers --script ${node} | ssh ${`root@${node}`} sh`,
    }));
}

/** Lists the workers, after giving the silent ones time to notice that the API server is back. */
export async function settledWorkers(reach: Reach, signal: AbortSignal): Promise<Worker[]> {
  for (const endMs = performance.now() + backWithinMs; ;) {
    const workers = await listWorkers(reach, signal);
    if (workers.every(({ command }) => command === null) || performance.now() > endMs) return workers;
    await sleep(1_000, undefined, { signal });
  }
}

/** Renews each machine's kubelet certificate. One failure doesn't stop the others. @returns each machine's node name. */
export async function renewWorkers(
  machines: readonly string[],
  reach: Reach,
  context: CommandContext,
): Promise<Map<string, string | Failure>> {
  using logins = new Logins(context);
  const renew = async (machine: string): Promise<string> => {
    const login = await logins.to(machine);
    const node = await nodeNameOf(login);
    const script = workerScript(node, await issueClient(reach, node, context.signal));
    // The key travels on standard input, so that it never shows up in a process list.
    const input = Readable.from([Buffer.from(script)]);
    await sendScript(login, { script: 'exec sh', argv: [], input, what: "cannot renew the kubelet's certificate" });
    return node;
  };
  const outcomes = new Map<string, string | Failure>();
  for (const machine of new Set(machines)) {
    outcomes.set(machine, await orFailure(renew(machine)));
    context.signal.throwIfAborted();
  }
  return outcomes;
}

/** Reads the name from the old certificate, because a node's name need not be its host name. */
async function nodeNameOf({ host, root }: LoggedIn): Promise<string> {
  const { stdout } = await root.run(['/bin/sh', '-c', printOldCertificates]);
  let subjects: string[] = [];
  try {
    subjects = parseCertificates(stdout).map(({ subject }) => subject);
  } catch {
    // Treat a damaged certificate as missing.
  }
  const node = /^CN=system:node:(.+)$/m.exec(subjects.join('\n'))?.[1];
  if (node !== undefined) return node;
  throw refusal({
    reason: 'certificate-not-renewable',
    what: 'cannot tell which node this is',
    node: host,
    why: 'its kubelet has no readable client certificate',
    next: `if it is a worker of this cluster: kubectl etcd certs workers --script NODE | ${shell`ssh ${`root@${host}`}`} sh`,
  });
}
