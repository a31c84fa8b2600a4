import { readFileSync } from 'node:fs';
import type { OutgoingHttpHeaders } from 'node:http';
import { Agent } from 'node:https';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { decodeText } from '../../../core/base/files/text-file.ts';
import { noCredentialsFailure } from './api-failure.ts';
import type { KubeConfig, Cluster, User } from './client-node.ts';
import { runExecCredentialPlugin, type LoginContext } from './exec-plugin.ts';
import { impersonationHeaders } from './impersonation.ts';
import { trustedCaBundle } from './known-authorities.ts';
import type { ClusterEntry, UserEntry } from './kubeconfig-file.ts';
import type { Credentials } from './logins.ts';
import { isOidc, oidcToken } from './oidc-token.ts';
import { proxyForUrl } from '../../../core/base/network/proxy.ts';

type Options = Parameters<KubeConfig['applyToHTTPSOptions']>[0];

/**
 * All kubeconfigs can share this pool, because Node keeps connections apart by server, CA and client certificate. An idle
 * connection is kept only briefly, because a load balancer or a failover may drop it without telling us.
 */
const connectionPool = new Agent({ keepAlive: true, timeout: 1_000 });

/**
 * A KubeConfig for a single cluster and user. It chooses the proxy and the credentials as kubectl does, and leaves TLS to
 * client-node.
 */
export class KubectlConfig implements KubeConfig {
  readonly #cluster: ClusterEntry;
  readonly #user: UserEntry;
  readonly #context: LoginContext;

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

  /**
   * Adds the TLS settings and credentials to the options of a request or a WebSocket. Set `keepAlive` in the options
   * only if you retry on a stale connection.
   * @throws {Failure} `no-credentials`
   */
  async applyToHTTPSOptions(options: Options): Promise<void> {
    const { actAs } = this.#user;
    const { disableCompression, server } = this.#cluster;
    try {
      const isTls = server.startsWith('https:');
      const cluster = this.#effectiveCluster(isTls);
      // Like kubectl, never send credentials over plain HTTP.
      const user = isTls ? await this.#effectiveUser() : { name: this.#user.name };
      // Use a new config each time, because client-node would keep presenting a certificate that has been renewed.
      const config = new (await import('./client-node.ts')).ClientConfig();
      config.loadFromClusterAndUser(cluster, user);
      await config.applyToHTTPSOptions(options);
      // client-node's own agent opens a connection for every request.
      if ('keepAlive' in options && isTls && cluster.proxyUrl === undefined) options.agent = connectionPool;
      options.headers = {
        ...(options.headers as OutgoingHttpHeaders | undefined),
        ...(actAs === undefined ? {} : impersonationHeaders(actAs)),
        ...(disableCompression === true ? { 'accept-encoding': 'identity' } : {}),
      };
    } catch (error) {
      throw noCredentialsFailure(error, server);
    }
  }

  /** We handle exec plugins and OpenID Connect ourselves, because client-node supports them only partly. */
  async #effectiveUser(): Promise<User> {
    const authProvider: unknown = isOidc(this.#user) ? undefined : this.#user.authProvider;
    return { ...this.#user, exec: undefined, authProvider, ...(await this.#loadCredentials()) };
  }

  async #loadCredentials(): Promise<Credentials> {
    const { exec, tokenFile, token, username, certData, certFile } = this.#user;
    if (tokenFile !== undefined) return { token: readToken(tokenFile, token) };
    if (token !== undefined || username !== undefined) return {};
    if (isOidc(this.#user)) return await oidcToken(this.#user, this.#context);
    if (exec === undefined || certData !== undefined || certFile !== undefined) return {};
    return await runExecCredentialPlugin(exec, this.#cluster, this.#context);
  }

  #effectiveCluster(isTls: boolean): Cluster {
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

/** Reads the token file. Called for every request, because the token is typically rotated within an hour. */
function readToken(file: string, fallbackToken: string | undefined): string {
  try {
    const token = decodeText(readFileSync(file)).trim();
    if (token === '') throw new Error(`${file} is empty`);
    return token;
  } catch (error) {
    if (fallbackToken === undefined) throw error;
    return fallbackToken;
  }
}
