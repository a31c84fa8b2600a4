/** Tests a kubeconfig by logging in with its server URL, CA and client certificate. */
import { X509Certificate } from 'node:crypto';
import { posix } from 'node:path';
import type { PeerCertificate } from 'node:tls';
import { readKubeconfig } from '../../core/cluster/certificates/kubeconfig.ts';
import { Deadline } from '../../core/base/time/deadline.ts';
import { Failure, messageOf } from '../../core/base/errors/failure.ts';
import { parseBoundedYaml } from '../../core/base/files/bounded-yaml.ts';
import { requestText } from '../../core/base/network/http.ts';
import { getStringAtPath, getValueAtPath } from '../../core/data/kubernetes/fields.ts';
import type { ProblemOf } from '../../core/base/protocol/kubernetes-health.ts';
import { connectionCauseOf } from '../../core/base/errors/system-errors.ts';
import { clientTlsContext } from '../../core/base/network/tls-context.ts';
import { namesOf } from '../config-files/read-certificates.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { statusMessageOf } from './kubernetes-client.ts';

export interface Identity {
  readonly user: string;
  readonly groups: readonly string[];
}

export interface LoginResult {
  readonly identity?: Identity;
  readonly failure?: Pick<ProblemOf<'login'>, 'trouble' | 'why' | 'uncovered'>;
  /** Why the login couldn't be tested. */
  readonly unchecked?: string;
  /** Set if the login is of a kind that we can't test. */
  readonly isUntestable?: true;
  /** The test requests that the API server forbade. Set only for an administrator's kubeconfig. */
  readonly denied?: readonly string[];
}

interface Options {
  readonly root: HostFilesystem;
  readonly signal: AbortSignal;
  /** If true, also checks permissions by listing nodes and attempting a dry-run write. */
  readonly isAdmin: boolean;
  /** Maps a path that the kubeconfig's user sees to the host path. */
  readonly hostPath?: ((path: string) => string | undefined) | undefined;
}

const requestTimeoutMs = 3_000;

/** Logs in with the kubeconfig at `file`. Never throws: problems are reported in the result. */
export async function tryLogin(file: string, options: Options): Promise<LoginResult> {
  const login = await loadLogin(file, options).catch((error: unknown) => {
    const isMissing = error instanceof Failure && error.reason === 'host-file-missing';
    return { trouble: isMissing ? 'missing' : 'unusable', why: messageOf(error) } as const;
  });
  if (login === undefined) {
    return { unchecked: `${file} uses a login method or setting that the agent cannot test`, isUntestable: true };
  }
  if ('trouble' in login) return { failure: login };
  const { server, identity, ...tls } = login;
  using deadline = new Deadline(requestTimeoutMs, options.signal);
  const { signal } = deadline;
  const headers = { 'content-type': 'application/json' };
  const send = (method: string, path: string, body?: string) =>
    requestText(`${server}${path}`, { ...tls, agent: false, method, headers, body, signal });
  try {
    const readResponse = await send('GET', options.isAdmin ? '/api/v1/nodes?limit=1' : '/api');
    const summary = `${server} answers: ${readResponse.status} ${statusMessageOf(readResponse.text).slice(0, 200)}`;
    // An API server without a client CA ignores our certificate and treats us as anonymous. Count that as a rejected
    // login too.
    if (readResponse.status === 401 || (readResponse.status === 403 && summary.includes('system:anonymous'))) {
      return { identity, failure: { trouble: 'rejected', why: summary } };
    }
    if (![200, 403].includes(readResponse.status)) return { identity, unchecked: summary };
    if (!options.isAdmin) return { identity };
    // Send an invalid body on purpose. The API server authorizes the request first, and then rejects the body before
    // any webhook can delay the response.
    const writeResponse = await send('POST', '/api/v1/namespaces/default/configmaps?dryRun=All', '[]');
    const deniedRequests = [
      readResponse.status === 403 ? 'list nodes' : [],
      writeResponse.status === 403 ? 'create configmaps' : [],
    ].flat();
    return { identity, denied: deniedRequests };
  } catch (error) {
    if (signal.aborted) return { identity, unchecked: `${server} did not answer within ${requestTimeoutMs / 1000} s` };
    const trouble = connectionCauseOf(error)?.startsWith('tls') === true ? 'rejected' : 'unreachable';
    return { identity, failure: { trouble, why: `${server}: ${messageOf(error)}`, ...hostnameMismatchOf(error) } };
  }
}

function hostnameMismatchOf(error: unknown): Pick<ProblemOf<'login'>, 'uncovered'> {
  if (connectionCauseOf(error) !== 'tls-wrong-name') return {};
  const { host, cert } = error as { host: string; cert: PeerCertificate };
  return { uncovered: { host, names: namesOf(new X509Certificate(cert.raw)) } };
}

/**
 * Reads a kubeconfig's server, identity and TLS settings. Undefined if the agent can't reproduce its login method.
 * @throws if the kubeconfig is unusable even for the program that owns it.
 */
async function loadLogin(file: string, { root, hostPath = (path) => path }: Options) {
  const hostFile = hostPath(file);
  if (hostFile === undefined) return undefined;
  const text = await root.readText(hostFile);
  const { server, authority, client, clientFiles } = readKubeconfig(text, file);
  assertKubectlAccepts(text);
  if (/\b(?:proxy-url|tls-server-name|exec|auth-provider|token|tokenFile)"?:/.test(text)) return undefined;
  if (!server.startsWith('https:')) return undefined;
  const readCredential = async (configuredPath: string | undefined) => {
    if (configuredPath === undefined) throw new Error('it has no credentials');
    const path = posix.resolve(posix.dirname(file), configuredPath);
    return await root.readText(hostPath(path) ?? path);
  };
  const cert = client?.certificate ?? (await readCredential(clientFiles?.certFile));
  const key = client?.key ?? (await readCredential(clientFiles?.keyFile));
  if (key === '' && text.includes('client-key:')) return undefined;
  const subject = new X509Certificate(cert).subject.split(/\n| \+ /);
  const subjectValues = (field: string) =>
    subject.flatMap((attribute) => (attribute.startsWith(field) ? attribute.slice(field.length) : []));
  return {
    server: server.replace(/\/$/, ''),
    identity: { user: subjectValues('CN=')[0] ?? '', groups: subjectValues('O=') },
    secureContext: clientTlsContext({ ca: authority, cert, key }),
    rejectUnauthorized:
      authority !== undefined || !/certificate-authority"?:|insecure-skip-tls-verify"?: true/.test(text),
  };
}

/**
 * Throws for mistakes that Kubernetes clients reject. Our own kubeconfig reader tolerates them, so that it can repair
 * the file.
 */
function assertKubectlAccepts(text: string): void {
  const config = parseBoundedYaml(text);
  for (const [field, expected] of Object.entries({ apiVersion: 'v1', kind: 'Config' })) {
    if (![undefined, '', expected].includes(getStringAtPath(config, field))) {
      throw new Error(`its ${field} is not ${expected}`);
    }
  }
  for (const [, field = '', data = ''] of text.matchAll(/^ +([a-z-]+-data): ([\w+/=]+)$/gm)) {
    if (data.length % 4 !== 0) throw new Error(`its ${field} is not valid base64`);
  }
  const [contexts, currentContext] = [getValueAtPath(config, ['contexts']), getStringAtPath(config, 'current-context')];
  if (![contexts].flat().some((candidate) => getStringAtPath(candidate, 'name') === currentContext)) {
    throw new Error('its current-context names none of its contexts');
  }
}
