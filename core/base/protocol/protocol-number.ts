/**
 * The protocol number, which both ends of a connection announce in their HTTP/2 settings. Each end thus knows the
 * other's number before the first request, without a round trip. See the DESIGN.md of the agent's routes.
 */
import type { Http2Session, Settings } from 'node:http2';
import { advise, type Failure, nothingTouched, refusalFailure } from '../errors/failure.ts';
import { matchingPluginAdvice, upgradeAgentsAdvice, upgradePluginAdvice } from '../versions/upgrade-advice.ts';

/** Raise it whenever a message or a plan changes so that the previous release would misunderstand it. */
export const protocolNumber = 2;

/** The releases up to 0.4.0 announce nothing. */
const unannouncedNumber = 1;

/** An ID that IANA hasn't assigned. HTTP/2 requires a peer to ignore settings that it doesn't know. */
const settingId = 0xf0ec;

interface SessionOptions {
  readonly settings: Settings;
  readonly remoteCustomSettings: number[];
}

/** The options with which an HTTP/2 client or server announces our number, and learns the peer's. */
export function announcingProtocol(settings: Settings = {}): SessionOptions {
  const withNumber = { ...settings, customSettings: { [settingId]: protocolNumber } };
  return { settings: withNumber, remoteCustomSettings: [settingId] };
}

/** The number in a peer's settings. */
export function protocolIn(settings: Settings & { readonly customSettings?: Record<number, number> } = {}): number {
  return settings.customSettings?.[settingId] ?? unannouncedNumber;
}

/** The number of the agent at the other end of a new session. Undefined if the session closes first. */
export function awaitAgentProtocol(session: Http2Session): Promise<number | undefined> {
  return new Promise((resolve) => {
    session.once('remoteSettings', (settings: Settings) => resolve(protocolIn(settings)));
    session.once('close', () => resolve(undefined));
  });
}

/** The numbers of the two ends. The caller is a plugin, or another node's agent. */
interface Protocols {
  readonly agent: number;
  readonly caller: number;
}

/** @throws {Failure} `agent-too-old` or `plugin-too-old`, exit code 5. */
export function assertSameProtocol(protocols: Protocols, node: string): void {
  if (protocols.agent !== protocols.caller) throw otherProtocolRefusal(protocols, node);
}

function otherProtocolRefusal({ agent, caller }: Protocols, node: string): Failure {
  const isAgentOlder = agent < caller;
  return refusalFailure({
    reason: isAgentOlder ? 'agent-too-old' : 'plugin-too-old',
    what: `the agent is too ${isAgentOlder ? 'old' : 'new'} for this change`,
    node,
    why: `it speaks protocol ${agent}, and the request is in protocol ${caller}`,
    next: advise`${nothingTouched}; ${isAgentOlder ? upgradeAgentsAdvice : upgradePluginAdvice}; ${matchingPluginAdvice}`,
  });
}
