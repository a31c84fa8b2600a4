import type { IncomingMessage } from 'node:http';
import * as v from 'valibot';
import { advise, Failure, isOneOf } from '../../../core/base/errors/failure.ts';
import { rbacAdvice } from './permission.ts';

/** Printed by a pod that is still waiting for the agent's program (plugin/deliver/pods/without-image.yaml). */
const programMissingText = 'the program is not yet on this node';

/** Has no reason of its own, because scripts know it as `agent-not-answering`. */
class ProgramMissingFailure extends Failure {}

/** Whether a request failed because the pod is still waiting for the agent's program. */
export function isPodWaitingForAgentBinary(result: unknown): boolean {
  return result instanceof ProgramMissingFailure;
}

/** Whether a request failed because the agent is missing, which `install` would fix. */
export function isAgentMissing(result: unknown): boolean {
  return (
    isPodWaitingForAgentBinary(result) || (result instanceof Failure && isOneOf(result.reason, 'no-agent', 'no-pod'))
  );
}

const statusSchema = v.object({
  status: v.optional(v.string()),
  message: v.optional(v.string()),
  reason: v.optional(v.string()),
});

/** Turns a rejected exec into a Failure, using the message in the API server's Status object. */
export async function execRefusedFailure(response: IncomingMessage, node: string): Promise<Failure> {
  const serverMessage =
    parseStatusMessage(await readBody(response)) ?? `HTTP ${response.statusCode ?? 'without a status'}`;
  if (response.statusCode === 401) {
    return new Failure({
      reason: 'unauthorized',
      what: 'the API server does not accept your credentials',
      why: serverMessage,
      next: advise`renew the credentials in your kubeconfig; to test them: $ kubectl auth whoami`,
    });
  }
  if (response.statusCode === 403) {
    return new Failure({
      reason: 'forbidden',
      what: "you may not exec into the agent's pod (this needs the verbs create and get on pods/exec in its namespace)",
      node,
      // Since 1.35, a user with only `get` is refused without a reason: `pods "agent" is forbidden: `.
      why: serverMessage.replace(/is forbidden:\s*$/, 'is forbidden: since Kubernetes 1.35 the verb get is not enough'),
      next: rbacAdvice(serverMessage) ?? rbacAdvice('User "USER" cannot create resource "pods/exec"'),
    });
  }
  if (response.statusCode === 404) {
    return new Failure({
      reason: 'agent-gone',
      what: "the agent's pod is gone",
      node,
      why: serverMessage,
      next: advise`$ kubectl etcd install`,
    });
  }
  return new Failure({
    reason: 'exec-refused',
    what: "the API server refused to exec into the agent's pod",
    node,
    // Strip any webhook URL from the message, because the URL may contain a secret.
    why: serverMessage.replace(/Post "https:\S+ /, ''),
    next: advise`check that the agent's pod is running: $ kubectl -n kubectl-etcd get pods -o wide; to bypass the API server, add --ssh root@NODE`,
  });
}

/** The failure for a stream that ended unexpectedly. */
export function connectionLostFailure(node: string, stderr: string): Failure {
  return new Failure({
    reason: 'link-lost',
    what: 'the connection to the agent was lost',
    node,
    why: stderr.trim() === '' ? 'the connection to the API server or the agent was lost' : stderr.trim(),
    next: advise`run the command again; to see which nodes answer: $ kubectl etcd status`,
  });
}

/** The remote process exited. That is always an error, because `bridge` runs until we disconnect. */
export function remoteExitFailure(statusText: string, stderr: string, node: string, podState?: string): Failure {
  if (stderr.includes(programMissingText)) {
    return new ProgramMissingFailure({
      reason: 'agent-not-answering',
      what: 'the agent is not installed on this node yet',
      node,
      why: 'the node joined, or lost its disk, after the last kubectl etcd install',
      next: advise`$ kubectl etcd install`,
    });
  }
  const errorText = stderr.trim() || parseStatusMessage(statusText) || 'it exited without a message';
  // Don't advise `kubectl logs`: it goes through the kubelet too.
  if (/unable to upgrade connection: (?:Forbidden|Unauthorized)/.test(errorText)) {
    return new Failure({
      reason: 'exec-refused',
      what: "the kubelet rejects the API server, so the agent's pod can't be reached",
      node,
      why: errorText,
      next: advise`$ kubectl etcd doctor --ssh ${`root@${node}`}`,
    });
  }
  // The kubelet is unreachable. We can get this far with a dead node, because Kubernetes still lists its pods as
  // running.
  if (/error (?:dialing backend|sending request)/.test(errorText)) {
    return new Failure({
      reason: 'agent-not-answering',
      what: "the API server cannot reach the node's kubelet",
      node,
      // Drop the exec URL, which is hundreds of characters long. The kubelet's address follows it anyway.
      why: errorText.replace(/^.*?Post "[^"]*": (?=dial )/, ''),
      next: advise`check that the machine is on; then: $ kubectl etcd doctor --ssh ${`root@${node}`}`,
    });
  }
  // The kubelet refuses the exec itself if the pod has no container, so no program has written to standard error.
  if (stderr === '' && (podState !== undefined || errorText.includes('container not found'))) {
    return new Failure({
      reason: 'agent-not-answering',
      what: "the agent's pod is not ready",
      node,
      why: podState ?? errorText,
      next: advise`$ kubectl -n kubectl-etcd get pods -o wide`,
    });
  }
  return new Failure({
    reason: 'agent-not-answering',
    what: "the agent's pod runs, but its agent does not answer",
    node,
    why: errorText,
    next: advise`$ kubectl -n kubectl-etcd logs -l app.kubernetes.io/name=kubectl-etcd-agent --prefix`,
  });
}

function parseStatusMessage(text: string): string | undefined {
  try {
    const status = v.parse(statusSchema, JSON.parse(text));
    return status.message ?? status.reason;
  } catch {
    return text.trim() === '' ? undefined : text.trim().slice(0, 300);
  }
}

async function readBody(response: IncomingMessage): Promise<string> {
  let text = '';
  for await (const chunk of response) {
    text += String(chunk);
    if (text.length > 16_384) break;
  }
  return text;
}
