/** An inspection has twenty questions for etcd, and a handshake costs both sides more than an answer. */
import type { ClientHttp2Session } from 'node:http2';
import { openSession, type GrpcTarget } from './session.ts';

/** Short, because only a new connection shows that etcd still accepts connections and our certificate. */
const sharedForMs = 1_500;

const recent = new Map<string, { readonly session: ClientHttp2Session; readonly hold: () => Disposable }>();

/** Opens a connection, or joins a recent one if the target allows that. It closes when its last user releases it. */
export function holdSession(
  target: GrpcTarget,
  windowBytes: number,
): { readonly session: ClientHttp2Session } & Disposable {
  const {
    url,
    credentials: { ca, certificate, key, serverName },
    isShared = false,
  } = target;
  const name = [url, serverName, ca, certificate, key].join('\0');
  const found = isShared ? recent.get(name) : undefined;
  if (found !== undefined && isOpen(found.session)) return { session: found.session, ...found.hold() };
  const session = openSession(target, windowBytes);
  let users = 0;
  const hold = () => {
    users += 1;
    return {
      [Symbol.dispose]: () => {
        users -= 1;
        if (users === 0) session.destroy();
      },
    };
  };
  if (isShared) {
    const held = hold();
    recent.set(name, { session, hold });
    setTimeout(() => {
      if (recent.get(name)?.session === session) recent.delete(name);
      held[Symbol.dispose]();
    }, sharedForMs).unref();
  }
  return { session, ...hold() };
}

export function isOpen({ closed, destroyed }: ClientHttp2Session): boolean {
  return !closed && !destroyed;
}
