import type { ClientHttp2Session } from 'node:http2';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import {
  authenticateReply,
  etcdProtoDefinitions,
  maxBalancerAttempts,
  type StatusReply,
} from '../../../core/cluster/etcd/messages.ts';
import { isAuthError } from '../../../core/cluster/etcd/silent-member.ts';
import { messageOf } from '../../../core/base/errors/failure.ts';
import {
  GrpcError,
  grpcStatus,
  openSession,
  type Dialer,
  type GrpcTarget,
} from '../../../core/cluster/grpc/session.ts';
import { UnaryGrpcClient } from '../../../core/cluster/grpc/unary.ts';
import { decode } from '../../../core/base/protocol/decode.ts';
import { noAnswerError } from '../../../core/base/protocol/no-answer.ts';

export interface DialOptions extends Pick<GrpcTarget, 'url' | 'credentials'> {
  readonly user: { readonly name: string; readonly password: string } | undefined;
  readonly dialTimeoutMs: number;
  readonly commandTimeoutMs: number | undefined;
  readonly signal: AbortSignal;
}

type ReplyHeader = StatusReply['header'];

const sharedWindowBytes = 1024 * 1024;
/** A login costs etcd a password hash and a round through raft. */
const loginTimeoutMs = 5_000;
/** Well below the five minutes after which etcd's tokens expire by default. */
const tokenLifetimeMs = 30_000;
/** How many further calls must reach the same member before we believe that a connection stays with one. */
const sameMemberCalls = 8;

/**
 * Keeps all calls to an endpoint with the member that answered first. A load balancer may send each connection to
 * another member, so we ask who answers on a connection before we use it.
 */
export class MemberDialer implements Dialer, Disposable {
  readonly maxCallMs: number | undefined;
  readonly #options: DialOptions;
  #memberId: string | undefined;
  #shared: Promise<ClientHttp2Session> | undefined;
  #login: { readonly headers: Promise<Record<string, string>>; readonly atMs: number } | undefined;

  constructor(options: DialOptions) {
    this.#options = options;
    this.maxCallMs = options.commandTimeoutMs;
  }

  /** Makes the first connection, and finds out who answers. @throws {GrpcError} */
  async identify(): Promise<ReplyHeader & { readonly isBalancedPerCall: boolean }> {
    const session = await this.shared();
    const header = await this.#askWhoAnswers(session);
    const laterHeaders = await Promise.all(Array.from({ length: sameMemberCalls }, () => this.#askWhoAnswers(session)));
    const isBalancedPerCall = laterHeaders.some(({ memberId }) => memberId !== header.memberId);
    if (!isBalancedPerCall) this.#memberId = header.memberId;
    return { ...header, isBalancedPerCall };
  }

  async shared(): Promise<ClientHttp2Session> {
    const pendingSession = (this.#shared ??= this.open(sharedWindowBytes));
    const forget = () => {
      if (this.#shared === pendingSession) this.#shared = undefined;
    };
    const session = await pendingSession.catch((error: unknown) => {
      forget();
      throw error;
    });
    if (!session.closed && !session.destroyed) return session;
    forget();
    return await this.shared();
  }

  async open(windowBytes: number): Promise<ClientHttp2Session> {
    // Keep the wrong connections open meanwhile. A load balancer that prefers the least busy member then moves on.
    using wrongSessions = new DisposableStack();
    for (let attempt = 0; attempt < maxBalancerAttempts; attempt += 1) {
      const session = await this.#connect(windowBytes);
      let isRight = false;
      wrongSessions.defer(() => {
        if (!isRight) session.destroy();
      });
      isRight = this.#memberId === undefined || (await this.#askWhoAnswers(session)).memberId === this.#memberId;
      if (isRight) return session;
    }
    throw new GrpcError(grpcStatus.unavailable, `only other members answer at ${this.#options.url} now`);
  }

  async headers(): Promise<Record<string, string>> {
    return this.#options.user === undefined ? {} : await this.#headersOn(await this.shared());
  }

  /** Uses the same credentials for a URL that the user didn't give. Undefined if that could expose the password. */
  forAdvertisedUrl(url: string): MemberDialer | undefined {
    const { user, credentials } = this.#options;
    const isVerified = url.startsWith('https://') && credentials.skipsVerification !== true;
    return user === undefined || isVerified ? new MemberDialer({ ...this.#options, url }) : undefined;
  }

  /** Closes the shared connection. A later call opens another. */
  [Symbol.dispose](): void {
    this.#shared?.then((session) => session.close()).catch(() => undefined);
    this.#shared = undefined;
  }

  /** Resolves once the server has spoken HTTP/2. With TLS 1.3, only that shows that it accepts our certificate. */
  async #connect(windowBytes: number): Promise<ClientHttp2Session> {
    const { dialTimeoutMs, signal } = this.#options;
    const session = openSession(this.#options, windowBytes);
    const { promise, resolve, reject } = Promise.withResolvers();
    const onAbort = () => reject(signal.reason);
    using _timer = setTimeout(() => reject(noAnswerError(dialTimeoutMs)), dialTimeoutMs);
    session.once('remoteSettings', resolve).once('error', reject);
    session.once('close', () => reject(new Error('the connection was closed')));
    signal.addEventListener('abort', onAbort);
    try {
      signal.throwIfAborted();
      await promise;
      return session;
    } catch (error) {
      promise.catch(() => undefined);
      session.destroy();
      throw new GrpcError(grpcStatus.unavailable, messageOf(error), error);
    } finally {
      signal.removeEventListener('abort', onAbort);
    }
  }

  async #askWhoAnswers(session: ClientHttp2Session): Promise<ReplyHeader> {
    const { dialTimeoutMs } = this.#options;
    using client = new MemberClient(this.#targetOn(session, await this.#headersOn(session)));
    try {
      return (await client.status(dialTimeoutMs)).header;
    } catch (error) {
      if (!(error instanceof GrpcError) || !isAuthError(error)) throw error;
      // Newer etcds show their status only to root, but list the members to every user.
      return (await client.members(dialTimeoutMs)).header;
    }
  }

  #headersOn(session: ClientHttp2Session): Promise<Record<string, string>> {
    if (this.#login === undefined || performance.now() - this.#login.atMs > tokenLifetimeMs) {
      this.#login = { headers: this.#logIn(session), atMs: performance.now() };
    }
    return this.#login.headers;
  }

  async #logIn(session: ClientHttp2Session): Promise<Record<string, string>> {
    const { user } = this.#options;
    if (user === undefined) return {};
    using client = new UnaryGrpcClient({ ...this.#targetOn(session, {}), definitions: etcdProtoDefinitions });
    try {
      const reply = await client.call('etcdserverpb.Auth', 'Authenticate', user, loginTimeoutMs);
      return decode(authenticateReply, reply, { what: "etcd's reply to the login" });
    } catch (error) {
      // Like etcdctl, go on without a user.
      if (messageOf(error).includes('authentication is not enabled')) return {};
      throw error;
    }
  }

  #targetOn(session: ClientHttp2Session, headers: Record<string, string>): GrpcTarget {
    const { url, credentials } = this.#options;
    const shared = () => Promise.resolve(session);
    return { url, credentials, dialer: { shared, open: shared, headers: () => Promise.resolve(headers) } };
  }
}
