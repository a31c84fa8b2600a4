/** Logs in with a kubeconfig as its user does: at its server, with its CA and its certificate. */
import { X509Certificate } from 'node:crypto';
import { posix } from 'node:path';
import type { PeerCertificate } from 'node:tls';
import { readKubeconfig } from '../../core/certificates/kubeconfig.ts';
import { Failure, messageOf } from '../../core/failure.ts';
import { parseBoundedYaml } from '../../core/files/bounded-yaml.ts';
import { requestText } from '../../core/http.ts';
import { getStringAtPath, getValueAtPath } from '../../core/kubernetes/fields.ts';
import type { ProblemOf } from '../../core/protocol/kubernetes-health.ts';
import { connectionCauseOf } from '../../core/system-errors.ts';
import { clientTlsContext } from '../../core/tls-context.ts';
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
  /** Why it is unknown whether the login works. */
  readonly unchecked?: string;
  /** The requests of an administrator that authorization has refused. */
  readonly denied?: readonly string[];
}

interface Options {
  readonly root: HostFilesystem;
  readonly signal: AbortSignal;
  /** Also reads, and writes as a dry run. */
  readonly isAdmin: boolean;
  /** Maps a path that the kubeconfig's user sees to the host path. */
  readonly hostPath?: ((path: string) => string | undefined) | undefined;
}

const answerWithinMs = 3_000;

/** Never fails. */
export async function tryLogin(file: string, options: Options): Promise<LoginResult> {
  const login = await loadLogin(file, options).catch((thrown: unknown) => {
    const isMissing = thrown instanceof Failure && thrown.reason === 'host-file-missing';
    return { trouble: isMissing ? 'missing' : 'unusable', why: messageOf(thrown) } as const;
  });
  if (login === undefined) return { unchecked: `${file} uses a login method or setting that the agent cannot test` };
  if ('trouble' in login) return { failure: login };
  const { server, identity, ...tls } = login;
  const signal = AbortSignal.any([options.signal, AbortSignal.timeout(answerWithinMs)]);
  const headers = { 'content-type': 'application/json' };
  const send = (method: string, path: string, body?: string) =>
    requestText(`${server}${path}`, { ...tls, agent: false, method, headers, body, signal });
  try {
    const read = await send('GET', options.isAdmin ? '/api/v1/nodes?limit=1' : '/api');
    const answer = `${server} answers: ${read.status} ${statusMessageOf(read.text).slice(0, 200)}`;
    // An API server without a client CA ignores the certificate.
    if (read.status === 401 || (read.status === 403 && answer.includes('system:anonymous')))
      return { identity, failure: { trouble: 'rejected', why: answer } };
    if (![200, 403].includes(read.status)) return { identity, unchecked: answer };
    if (!options.isAdmin) return { identity };
    // Authorization comes first. The API server then rejects the empty body, so no webhook can delay the answer.
    const write = await send('POST', '/api/v1/namespaces/default/configmaps?dryRun=All', '[]');
    const denied = [read.status === 403 ? 'list nodes' : [], write.status === 403 ? 'create configmaps' : []].flat();
    return { identity, denied };
  } catch (thrown) {
    if (signal.aborted) return { identity, unchecked: `${server} did not answer within ${answerWithinMs / 1000} s` };
    const trouble = connectionCauseOf(thrown)?.startsWith('tls') === true ? 'rejected' : 'unreachable';
    return { identity, failure: { trouble, why: `${server}: ${messageOf(thrown)}`, ...uncoveredIn(thrown) } };
  }
}

function uncoveredIn(thrown: unknown): Pick<ProblemOf<'login'>, 'uncovered'> {
  if (connectionCauseOf(thrown) !== 'tls-wrong-name') return {};
  const { host, cert } = thrown as { host: string; cert: PeerCertificate };
  return { uncovered: { host, names: namesOf(new X509Certificate(cert.raw)) } };
}

/** Undefined for a login that only its own program can repeat. @throws if that program couldn't use the file either. */
async function loadLogin(file: string, { root, hostPath = (path) => path }: Options) {
  const onHost = hostPath(file);
  if (onHost === undefined) return undefined;
  const text = await root.readText(onHost);
  const { server, authority, client, clientFiles } = readKubeconfig(text, file);
  assertKubectlAccepts(text);
  if (/\b(?:proxy-url|tls-server-name|exec|auth-provider|token|tokenFile)"?:/.test(text)) return undefined;
  if (!server.startsWith('https:')) return undefined;
  const read = async (named: string | undefined) => {
    if (named === undefined) throw new Error('it has no credentials');
    const path = posix.resolve(posix.dirname(file), named);
    return await root.readText(hostPath(path) ?? path);
  };
  const cert = client?.certificate ?? (await read(clientFiles?.certFile));
  const key = client?.key ?? (await read(clientFiles?.keyFile));
  if (key === '' && text.includes('client-key:')) return undefined;
  const subject = new X509Certificate(cert).subject.split(/\n| \+ /);
  const values = (field: string) => subject.flatMap((each) => (each.startsWith(field) ? each.slice(field.length) : []));
  return {
    server: server.replace(/\/$/, ''),
    identity: { user: values('CN=')[0] ?? '', groups: values('O=') },
    secureContext: clientTlsContext({ ca: authority, cert, key }),
    rejectUnauthorized:
      authority !== undefined || !/certificate-authority"?:|insecure-skip-tls-verify"?: true/.test(text),
  };
}

/** Our reader is lenient, so that it can repair a file. Kubernetes' clients are not. */
function assertKubectlAccepts(text: string): void {
  const config = parseBoundedYaml(text);
  for (const [field, wanted] of Object.entries({ apiVersion: 'v1', kind: 'Config' }))
    if (![undefined, '', wanted].includes(getStringAtPath(config, field)))
      throw new Error(`its ${field} is not ${wanted}`);
  for (const [, field = '', data = ''] of text.matchAll(/^ +([a-z-]+-data): ([\w+/=]+)$/gm))
    if (data.length % 4 !== 0) throw new Error(`its ${field} is not valid base64`);
  const [contexts, current] = [getValueAtPath(config, ['contexts']), getStringAtPath(config, 'current-context')];
  if (![contexts].flat().some((each) => getStringAtPath(each, 'name') === current))
    throw new Error('its current-context names none of its contexts');
}
