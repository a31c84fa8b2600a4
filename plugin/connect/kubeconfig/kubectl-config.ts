import { type Authenticator, authenticatorFor } from './authenticator.ts';
import { readFileSync } from 'node:fs';
import type { OutgoingHttpHeaders } from 'node:http';
import { isDeepStrictEqual } from 'node:util';
import { omitUndefined } from '../../../core/defined.ts';
import { noCredentialsFailure } from './api-failure.ts';
import type { KubeConfig, Cluster } from './client-node.ts';
import { runExecCredentialPlugin, type LoginContext } from './exec-plugin.ts';
import { impersonationHeaders } from './impersonation.ts';
import { trustedCaBundle } from './known-authorities.ts';
import type { ClusterEntry, UserEntry } from './kubeconfig-file.ts';
import type { Credentials } from './logins.ts';
import { isOidc, oidcToken } from './oidc-token.ts';
import { proxyForUrl } from './proxy.ts';

type Options = Parameters<KubeConfig['applyToHTTPSOptions']>[0];

/** A KubeConfig for a single cluster and user, which handles proxies and credentials as kubectl does. */
export class KubectlConfig implements KubeConfig {
  readonly #cluster: ClusterEntry;
  readonly #user: UserEntry;
  readonly #context: LoginContext;
  #ready: { readonly credentials: Credentials; readonly config: Promise<Authenticator> } | undefined;

  constructor(cluster: ClusterEntry, user: UserEntry, context: LoginContext) {
    this.#cluster = cluster;
    this.#user = user;
    this.#context = context;
  }

  getCurrentCluster(): ClusterEntry {
    return this.#cluster;
  }

  getCurrentUser(): UserEntry {
    return this.#user;
  }

  /** For requests and WebSockets. @throws {Failure} `no-credentials` */
  async applyToHTTPSOptions(options: Options): Promise<void> {
    const { actAs } = this.#user;
    const { disableCompression, server } = this.#cluster;
    try {
      await (await this.#readyConfig()).applyToHTTPSOptions(options);
      options.headers = {
        ...(options.headers as OutgoingHttpHeaders | undefined),
        ...(actAs === undefined ? {} : impersonationHeaders(actAs)),
        ...(disableCompression === true ? { 'accept-encoding': 'identity' } : {}),
      };
    } catch (thrown) {
      throw noCredentialsFailure(thrown, server);
    }
  }

  async #readyConfig(): Promise<Authenticator> {
    const isTls = this.#cluster.server.startsWith('https:');
    const credentials = isTls ? await this.#credentials() : {};
    // Rebuild when the credentials change, or client-node would reuse a connection with the old certificate.
    if (this.#ready === undefined || !isDeepStrictEqual(this.#ready.credentials, credentials)) {
      // Like kubectl, never send credentials over plain HTTP. We handle exec plugins and OpenID Connect ourselves,
      // because client-node supports them only partly.
      const own = { ...this.#user, exec: undefined, ...(isOidc(this.#user) ? { authProvider: undefined } : {}) };
      const user = isTls ? { ...own, ...credentials } : { name: own.name };
      this.#ready = { credentials, config: authenticatorFor(this.#way(isTls), user) };
    }
    return await this.#ready.config;
  }

  async #credentials(): Promise<Credentials> {
    const { exec, tokenFile, token, username, certData, certFile } = this.#user;
    if (tokenFile !== undefined) return { token: tokenIn(tokenFile, token) };
    if (token !== undefined || username !== undefined) return {};
    if (isOidc(this.#user)) return await oidcToken(this.#user, this.#context);
    if (exec === undefined || certData !== undefined || certFile !== undefined) return {};
    return await runExecCredentialPlugin(exec, this.#cluster, this.#context);
  }

  #way(isTls: boolean): Cluster {
    const { server, caData, caFile, skipTLSVerify } = this.#cluster;
    const proxyUrl = this.#cluster.proxyUrl ?? proxyForUrl(server, this.#context.environment);
    return {
      ...this.#cluster,
      ...omitUndefined({ proxyUrl }),
      ...(isTls && !skipTLSVerify && caData === undefined && caFile === undefined
        ? { caData: Buffer.from(trustedCaBundle()).toString('base64') }
        : {}),
      // client-node allows plain HTTP only with this flag.
      skipTLSVerify: skipTLSVerify || !isTls,
    };
  }
}

/** Read on every request, because the token is typically rotated within an hour. */
function tokenIn(file: string, otherwise: string | undefined): string {
  try {
    const token = readFileSync(file, 'utf8').trim();
    if (token === '') throw new Error(`${file} is empty`);
    return token;
  } catch (thrown) {
    if (otherwise === undefined) throw thrown;
    return otherwise;
  }
}
