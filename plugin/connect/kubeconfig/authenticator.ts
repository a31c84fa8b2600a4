import { readFile } from 'node:fs/promises';
import { Agent, type RequestOptions } from 'node:https';
import { omitUndefined } from '../../../core/defined.ts';
import { clientTlsContext } from '../../../core/tls-context.ts';
import type { Cluster, KubeConfig, User } from './client-node.ts';

export type Authenticator = Pick<KubeConfig, 'applyToHTTPSOptions'>;

/** Loads the Kubernetes client only for what needs it: a proxy, plain HTTP, a password or an auth provider. */
export async function authenticatorFor(cluster: Cluster, user: User): Promise<Authenticator> {
  if ((cluster.proxyUrl ?? user.username ?? user.authProvider) !== undefined || !cluster.server.startsWith('https:')) {
    const config = new (await import('./client-node.ts')).ClientConfig();
    config.loadFromClusterAndUser(cluster, user);
    return config;
  }
  const agent = new SharedContextAgent();
  return {
    applyToHTTPSOptions: async (options) => {
      const tls = omitUndefined({
        ca: await readPem(cluster.caFile, cluster.caData),
        cert: await readPem(user.certFile, user.certData),
        key: await readPem(user.keyFile, user.keyData),
        servername: cluster.tlsServerName,
        rejectUnauthorized: !cluster.skipTLSVerify,
      });
      const headers = Object.assign({}, options.headers, user.token && { Authorization: `Bearer ${user.token}` });
      Object.assign(options, tls, { agent, headers });
    },
  };
}

/** Parses the key and the certificates once, instead of for each of the connections that a command opens. */
class SharedContextAgent extends Agent {
  override createConnection(options: RequestOptions & Parameters<typeof clientTlsContext>[0]) {
    const shared = { ...options, secureContext: clientTlsContext(options) };
    return super.createConnection(shared);
  }
}

async function readPem(file: string | undefined, base64: string | undefined): Promise<Buffer | undefined> {
  if (file) return await readFile(file);
  return base64 ? Buffer.from(base64, 'base64') : undefined;
}
