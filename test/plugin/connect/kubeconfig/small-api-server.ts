/** Minimal API servers (one namespace, exec allowed for everyone) and a proxy, which record the requests they get. */
import { once } from 'node:events';
import { createServer, get, type IncomingMessage, type RequestListener, type Server } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { connect } from 'node:net';
import { TLSSocket, type PeerCertificate } from 'node:tls';
import { WebSocketServer } from 'ws';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
  type CertificateAndKey,
} from '../../../../core/cluster/access/certificates.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

export interface Asked {
  readonly path: string;
  /** The authentication and impersonation headers, one per line. */
  readonly headers: readonly string[];
  /** The common name of the client certificate. */
  readonly certificate?: string;
}

export class SmallApiServer implements AsyncDisposable {
  readonly asked: Asked[] = [];
  /** The requests that the proxy received, each with the password that was sent, if any. */
  readonly proxied: string[] = [];
  tlsConnections = 0;
  /** What to do with the next requests: answer with this status, or close the connection as a restart would. */
  readonly nextAnswers: (number | 'close')[] = [];
  readonly authority = createCertificateAuthority({ clusterName: 'kubernetes' });
  /** A user's credentials, signed by the CA. */
  readonly anna = this.#issue('anna');
  readonly #own = this.#issue('api');
  readonly #answer: RequestListener = (request, response) => {
    this.#note(request);
    const next = this.nextAnswers.shift() ?? 200;
    if (next === 'close') {
      request.socket.destroy();
      return;
    }
    response.statusCode = next;
    response.setHeader('content-type', 'application/json');
    const metadata = { name: 'kube-system', uid: 'u' };
    response.end(JSON.stringify({ kind: 'Namespace', apiVersion: 'v1', metadata, items: [] }));
  };
  readonly #tls = createTlsServer(
    { key: this.#own.key, cert: this.#own.certificate, requestCert: true, rejectUnauthorized: false },
    this.#answer,
  );
  readonly #plain = createServer(this.#answer);
  readonly #proxy = createServer((asked, response) => {
    const { host, port, pathname } = new URL(asked.url ?? '');
    this.proxied.push(host);
    const onward = get({ host: '127.0.0.1', port, path: pathname, headers: asked.headers }, (answer) => {
      response.writeHead(answer.statusCode ?? 0, answer.headers);
      answer.pipe(response);
    });
    onward.on('error', () => response.destroy());
  });

  static async start(): Promise<SmallApiServer> {
    const server = new SmallApiServer();
    const servers = [server.#tls, server.#plain, server.#proxy];
    await Promise.all(servers.map((server) => listenLocally(server)));
    return server;
  }

  private constructor() {
    this.#tls.on('connection', () => (this.tlsConnections += 1));
    const sockets = new WebSocketServer({ noServer: true });
    for (const server of [this.#tls, this.#plain]) {
      server.on('upgrade', (request: IncomingMessage, socket, head) => {
        this.#note(request);
        sockets.handleUpgrade(request, socket, head, () => undefined);
      });
    }
    this.#proxy.on('connect', (request: IncomingMessage, client) => {
      const password = request.headers['proxy-authorization'];
      this.proxied.push([request.url, password].filter(Boolean).join(' '));
      // Ignore the host name, so that unresolvable names work too.
      const onward = connect(Number(request.url?.split(':').at(-1)), '127.0.0.1', () => {
        client.write('HTTP/1.1 200 OK\r\n\r\n');
        client.pipe(onward).pipe(client);
      });
      onward.on('error', () => client.destroy());
      // Close the client's side too, or it would reuse the connection.
      onward.on('close', () => client.destroy());
      client.on('error', () => onward.destroy());
    });
  }

  get tlsPort(): number {
    return portOf(this.#tls);
  }

  get plainPort(): number {
    return portOf(this.#plain);
  }

  get proxyPort(): number {
    return portOf(this.#proxy);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const server of [this.#tls, this.#plain, this.#proxy]) {
      server.close();
      server.closeAllConnections();
      await once(server, 'close');
    }
  }

  #note({ url = '', rawHeaders, socket }: IncomingMessage): void {
    const lines = rawHeaders.flatMap((name, at) =>
      at % 2 === 0 ? `${name.toLowerCase()}: ${rawHeaders[at + 1] ?? ''}` : [],
    );
    // Empty if the client sent no certificate.
    const shown: Partial<PeerCertificate> = socket instanceof TLSSocket ? socket.getPeerCertificate() : {};
    const subject = shown.subject?.CN;
    this.asked.push({
      path: url.split('?')[0] ?? '',
      headers: lines.filter((line) => /^(authorization|impersonate-.*|accept-encoding: identity)/.test(line)).sort(),
      ...(typeof subject === 'string' ? { certificate: subject } : {}),
    });
  }

  #issue(name: string): CertificateAndKey {
    const { key, publicKey } = generatePemKeyPair();
    const role = name === 'api' ? ({ role: 'agent', dnsName: name } as const) : ({ role: 'plugin' } as const);
    return { key, certificate: issueCertificate({ authority: this.authority, publicKey, name, ...role }).certificate };
  }
}

function portOf(server: Server): number {
  const address = server.address();
  if (address === null || typeof address === 'string') throw new Error('it does not listen');
  return address.port;
}
