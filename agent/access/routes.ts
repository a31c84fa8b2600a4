import * as v from 'valibot';
import { issueCertificate } from '../../core/cluster/access/certificates.ts';
import type {
  FanOutReply,
  RevocationReply,
  NodeAddressChanges,
  CertificateRequest,
} from '../../core/cluster/access/messages.ts';
import {
  signerRevocations,
  activeStoresOrSchedules,
  activeNodeRecords,
  maxRevocations,
  redactRegistry,
  type CertificateRecord,
  type AgentRegistry,
  upsertClusterRecord,
  upsertNodeRecord,
  emptyRegistry,
  type RevocationRecord,
} from '../../core/cluster/access/register.ts';
import { certificateRoleNames } from '../../core/cluster/access/roles.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { forwardingApi } from '../../core/api/routes/forwarding.ts';
import { advise, exitCode, Failure, refusalFailure } from '../../core/base/errors/failure.ts';
import { applyAddressMappings } from '../../core/cluster/operation/address-moves.ts';
import { snapshotSourceHeader } from '../../core/base/protocol/paths.ts';
import { programBuild } from '../../core/base/versions/version.ts';
import {
  requireAgentCaller,
  requireLocalSocket,
  type IncomingRequest,
  type RequestOrigin,
} from '../../core/api/server/request.ts';
import { mayReadSecrets } from '../../core/api/server/permissions.ts';
import { findExactRoute, type Reply, route, type Routes } from '../../core/api/server/route.ts';
import type { AgentIdentity } from './agent-identity.ts';
import type { RevocationSyncTracker } from './missed-revocations.ts';
import type { PeerAgentClient } from './peers.ts';
import type { ReachedPeers } from './reached-peers.ts';
import { syncRegisterWithPeers, type PeerAccess } from './shared-register.ts';

const replyGraceMs = 1_000;

export interface AccessDependencies extends PeerAccess {
  /** Adds this node to the registry. */
  readonly announce: () => Promise<boolean>;
  readonly reached: Pick<ReachedPeers, 'has'>;
  readonly revocationSync: RevocationSyncTracker;
  readonly listener: () => { readonly listening: boolean; readonly problem: Failure | undefined };
  /** Call before revoking a certificate, to keep its connections open until the returned function is called. */
  readonly spare: (serial: string) => () => void;
}

/** Adds the access routes, and forwarding to other agents, to the agent's own routes. */
export function accessRoutes(dependencies: AccessDependencies, ownRoutes: Routes): Routes {
  const { access } = dependencies;
  const currentState = () => {
    const { listening, problem = dependencies.revocationSync.problem } = dependencies.listener();
    const reached = dependencies.peers.others().flatMap((peer) => (dependencies.reached.has(peer) ? peer.name : []));
    return { ...access.state({ listening, problem }), build: programBuild, reached };
  };
  // Hide the store and schedule definitions from callers that may not read secrets. A client that sees newer
  // definitions would request them, secrets included.
  const stateFor = ({ caller }: RequestOrigin) => {
    const fullState = currentState();
    if (mayReadSecrets(caller)) return fullState;
    return { ...fullState, stores: undefined, register: { ...fullState.register, schedules: undefined } };
  };
  const localRoutes: Routes = [
    ...ownRoutes,
    route(accessApi.state, stateFor),

    route(accessApi.getAuthority, (request) => {
      requireLocalSocket(request);
      return { ...access.authority(), register: redactRegistry(access.register) };
    }),

    route(accessApi.setAuthority, async (request) => {
      requireLocalSocket(request);
      await access.adopt(await request.json());
      await dependencies.announce();
      return currentState();
    }),

    route(accessApi.mergeRegister, async (request) => {
      requireAgentCaller(request);
      await access.merge(await request.json());
      dependencies.revocationSync.onSyncAttempt(true);
      // Only agents get the stores' secrets.
      return request.caller.by === 'network' ? access.register : redactRegistry(access.register);
    }),

    route(accessApi.addFences, async (request) => {
      await access.merge({ ...emptyRegistry, ...(await request.json()) });
      return {};
    }),

    route(accessApi.addAddresses, async (request) => {
      const addressChanges = await request.json();
      if (!access.isEnrolled) return {};
      await access.merge(withNewNodeAddresses(access.register, addressChanges));
      await dependencies.announce();
      return { authority: access.issuer().certificate };
    }),

    route(accessApi.setAutoRenewal, async (request) => {
      const { enabled } = await request.json();
      // Sync first, so that this change builds on any changes made through other agents.
      await syncRegisterWithPeers(dependencies, request.signal);
      const version = (access.register.autoRenewal?.version ?? 0) + 1;
      await access.merge({ ...access.register, autoRenewal: { version, enabled } });
      return await syncRegisterWithPeers(dependencies, request.signal);
    }),

    ...certificateRoutes(dependencies),
  ];
  return [
    ...localRoutes,
    { endpoint: forwardingApi.toNode, handle: (request) => forward(dependencies, localRoutes, request) },
    {
      endpoint: forwardingApi.toAll,
      handle: async (request) => ({ json: await fanOut(dependencies, localRoutes, request) }),
    },
  ];
}

/** Routes that issue and revoke user certificates. */
function certificateRoutes(dependencies: AccessDependencies): Routes {
  const { access } = dependencies;
  return [
    route(accessApi.issueCertificate, async (request) => {
      const body = await request.json();
      if (request.caller.by === 'network' && dependencies.revocationSync.problem !== undefined) {
        throw dependencies.revocationSync.problem;
      }
      const { certificate, record } = await issueUserCertificate(
        access,
        body,
        requesterOf(request, access.node, body.by),
      );
      const { cluster } = access.register;
      if (cluster === undefined) throw new Error('the CA was sent without a cluster');
      const { unreached } = await syncRegisterWithPeers(dependencies, request.signal);
      // The sync revealed that the caller's certificate had been revoked.
      if (access.isRevoked(record.serial)) throw issuerRevokedFailure(record);
      return {
        certificate,
        record,
        authority: access.issuer().certificate,
        cluster,
        nodes: activeNodeRecords(access.register),
        stores: body.role === 'admin' ? activeStoresOrSchedules(access.register.stores) : [],
        revocations: signerRevocations(access.register),
        unreached,
      };
    }),

    route(accessApi.issueTemporaryCertificate, async (request) => {
      requireLocalSocket(request);
      const { publicKey } = await request.json();
      return { certificate: access.issueTemporaryCertificate(publicKey), authority: access.issuer().certificate };
    }),

    route(accessApi.revoke, async (request) => {
      const { name, by } = await request.json();
      if (request.caller.by === 'network' && request.caller.name === name) {
        const closeConnections = dependencies.spare(request.caller.serial);
        request.signal.addEventListener('abort', () => setTimeout(closeConnections, replyGraceMs).unref(), {
          once: true,
        });
      }
      return await revokeEverywhere(
        dependencies,
        { name, by: requesterOf(request, access.node, by).name },
        request.signal,
      );
    }),
  ];
}

async function revokeEverywhere(
  dependencies: AccessDependencies,
  { name, by }: { readonly name: string; readonly by: string },
  signal: AbortSignal,
): Promise<RevocationReply> {
  const { access } = dependencies;
  // Sync if the name is unknown: another agent may have issued the certificate while this agent was down.
  if (findCertificatesByName(access, name).length === 0) await syncRegisterWithPeers(dependencies, signal);
  const revokedBeforeSync = await revokeCertificates(access, name, by);
  if (revokedBeforeSync.length === 0) {
    throw new Failure({
      reason: 'unknown-certificate',
      what: `there is no access file named "${name}"`,
      next: advise`list the existing ones: $ kubectl etcd access list`,
      exit: exitCode.usage,
    });
  }
  let syncResult = await syncRegisterWithPeers(dependencies, signal);
  // The sync may have revealed more certificates that have this name, or that were requested using a revoked one.
  const revoked = await revokeCertificates(access, name, by);
  if (revoked.length > revokedBeforeSync.length) syncResult = await syncRegisterWithPeers(dependencies, signal);
  const revokedNames = new Set(revoked.map(({ certificate }) => certificate.name));
  const nowMs = Date.now();
  return {
    revoked,
    issuedByThem: access.register.certificates.filter(
      ({ serial, issuedBy, expiresAt }) =>
        revokedNames.has(issuedBy) && !access.isRevoked(serial) && Date.parse(expiresAt) > nowMs,
    ),
    stores: revoked.some(({ certificate }) => certificate.role === undefined) ? storesWithSecrets(access.register) : [],
    told: [access.node, ...syncResult.told],
    unreached: syncResult.unreached,
  };
}

/** The stores whose definitions contain credentials. Every administrator's access file holds those credentials too. */
function storesWithSecrets({ stores }: AgentRegistry): string[] {
  const storeWithSecretsSchema = v.looseObject({
    credentials: v.looseObject({ kind: v.picklist(['s3', 'sftp', 'azure', 'google']) }),
  });
  return activeStoresOrSchedules(stores)
    .filter((store) => v.is(storeWithSecretsSchema, store))
    .map(({ name }) => name);
}

/** The name to record for a caller: the certificate's owner or, on the local socket, the name that the caller gives. */
function requesterOf({ caller }: RequestOrigin, node: string, claimedName: string | undefined): Requester {
  return caller.by === 'network'
    ? { name: caller.name, certificate: caller }
    : { name: claimedName ?? `root on ${node}` };
}

function issuerRevokedFailure({ issuedBy }: CertificateRecord): Failure {
  return new Failure({
    reason: 'access-refused',
    what: `the access file of ${issuedBy} was revoked, along with all access files issued with it`,
    next: advise`get a new one through the API server or on a control-plane node: $ kubectl etcd access save`,
    exit: exitCode.refused,
  });
}

/**
 * `/v1/nodes/NAME/...`: proxies the request to that node's agent and streams the response. Socket-only routes stay
 * unavailable over the network.
 */
async function forward(
  dependencies: AccessDependencies,
  localRoutes: Routes,
  request: IncomingRequest,
): Promise<Reply> {
  const [, name = '', path = ''] = /^([^/]+)(\/.*)$/.exec(request.rest) ?? [];
  const node = decodeURIComponent(name);
  if (node === dependencies.access.node) {
    const localRoute = findExactRoute(localRoutes, 'GET', path.replace(/\?.*$/, ''));
    if (localRoute === undefined || request.method !== 'GET') throw cannotForwardFailure(path);
    return await localRoute.handle(request);
  }
  if (request.method !== 'GET') throw cannotForwardFailure(path);
  const { status, headers, bytes } = await peersFor(dependencies, request).request(
    node,
    { method: 'GET', target: path },
    request.signal,
  );
  const forwardedHeaders = Object.entries(headers).filter(
    ([key]) => key === 'content-type' || key === snapshotSourceHeader,
  );
  return { status, headers: Object.fromEntries(forwardedHeaders.map(([key, value]) => [key, String(value)])), bytes };
}

/** `/v1/all/...`: collects the JSON reply of every node, including this one. */
async function fanOut(
  dependencies: AccessDependencies,
  localRoutes: Routes,
  request: IncomingRequest,
): Promise<FanOutReply> {
  const path = `/${request.rest}`;
  const localRoute =
    request.method === 'GET' ? findExactRoute(localRoutes, 'GET', path.replace(/\?.*$/, '')) : undefined;
  if (localRoute === undefined) throw cannotForwardFailure(path);
  const [ownReply, peerReplies] = await Promise.all([
    localRoute.handle(request),
    peersFor(dependencies, request).askAll({ method: 'GET', target: path, reply: v.unknown() }, request.signal),
  ]);
  if (!('json' in ownReply)) throw cannotForwardFailure(path);
  return {
    answers: [{ node: dependencies.access.node, reply: ownReply.json }, ...peerReplies.answers].sort((a, b) =>
      a.node < b.node ? -1 : 1,
    ),
    unreached: peerReplies.unreached,
  };
}

/** Returns a peer client with the caller's role, so that a forwarded request reveals no more than a direct one. */
function peersFor({ access, peers }: AccessDependencies, { caller }: RequestOrigin): PeerAgentClient {
  if (caller.by === 'socket') {
    return peers.withCredentials(() => access.credentialsFor({ name: `root@${access.node}`, role: 'plugin' }));
  }
  // Agents never forward under their own certificate, so such a request gets the lowest role.
  const role = caller.role === 'agent' ? 'read-only' : caller.role;
  return peers.withCredentials(() => access.credentialsFor({ name: caller.name, role }));
}

function cannotForwardFailure(path: string): Failure {
  return new Failure({ reason: 'unknown-request', what: `cannot forward the request ${path.slice(0, 100)}` });
}

/**
 * Adds the new addresses of nodes and API servers to the registry. Without them, agents whose addresses changed at the
 * same time couldn't find each other.
 */
function withNewNodeAddresses(registry: AgentRegistry, { moves }: NodeAddressChanges): AgentRegistry {
  let updatedRegistry = registry;
  for (const { name, addresses, port } of activeNodeRecords(registry)) {
    const newAddresses = moves.filter(({ node, to }) => node === name && !addresses.includes(to)).map(({ to }) => to);
    if (newAddresses.length > 0) {
      updatedRegistry = upsertNodeRecord(updatedRegistry, { name, addresses: [...newAddresses, ...addresses], port });
    }
  }
  const { cluster } = registry;
  const newApiServers = (cluster?.apiServers ?? [])
    .map((server) => ({ ...server, url: applyAddressMappings(server.url, moves) }))
    .filter(({ url }) => cluster?.apiServers.every((apiServer) => apiServer.url !== url));
  if (cluster === undefined || newApiServers.length === 0) return updatedRegistry;
  return upsertClusterRecord(updatedRegistry, { ...cluster, apiServers: [...cluster.apiServers, ...newApiServers] });
}

/** Limit on user certificates that are valid at once. More than this suggests a runaway script. */
const maxCertificates = 1_000;

/** The caller of a request, as named in records. */
export interface Requester {
  readonly name: string;
  /** Absent for requests over the local socket (root or exec). */
  readonly certificate?: { readonly serial: string; readonly expiresAtMs: number } | undefined;
}

interface RevokedCertificate {
  readonly certificate: CertificateRecord;
  readonly revocation: RevocationRecord;
}

/**
 * Issues a user certificate, and records it in the registry before returning. If the caller authenticated with a
 * certificate, the record names that certificate, and the new certificate expires no later than it does.
 * @throws {Failure} `too-many-certificates`.
 */
export async function issueUserCertificate(
  access: AgentIdentity,
  { publicKey, name, lifeSeconds, role }: CertificateRequest,
  requester: Requester,
): Promise<{ readonly certificate: string; readonly record: CertificateRecord }> {
  const authority = access.issuer();
  const nowMs = Date.now();
  assertBelowCertificateLimit(access, nowMs);
  const lifeMs = Math.min(lifeSeconds * 1000, (requester.certificate?.expiresAtMs ?? Infinity) - nowMs);
  const issued = issueCertificate({ authority, publicKey, role: certificateRoleNames[role], name, lifeMs, nowMs });
  const record: CertificateRecord = {
    serial: issued.serial,
    name,
    issuedAt: new Date(nowMs).toISOString(),
    expiresAt: issued.notAfter.toISOString(),
    issuedBy: requester.name,
    ...(requester.certificate === undefined ? {} : { issuedWith: requester.certificate.serial }),
    ...(role === 'admin' ? {} : { role }),
  };
  await access.merge({ ...emptyRegistry, certificates: [record] });
  return { certificate: issued.certificate, record };
}

function assertBelowCertificateLimit(access: AgentIdentity, nowMs: number): void {
  const { certificates, revocations } = access.register;
  const isValid = ({ serial, expiresAt }: CertificateRecord) =>
    !access.isRevoked(serial) && Date.parse(expiresAt) > nowMs;
  const validCertificates = certificates.filter(isValid);
  if (validCertificates.length < maxCertificates && revocations.length < maxRevocations) return;
  throw refusalFailure({
    reason: 'too-many-certificates',
    what: `there are already ${validCertificates.length} access files, and ${revocations.length} that were revoked`,
    why: `the limit is ${maxCertificates} valid files, and ${maxRevocations} revoked ones`,
    next:
      validCertificates.length < maxCertificates
        ? advise`revocations last as long as the CA, so replace it: $ kubectl etcd access replace-ca`
        : advise`$ kubectl etcd access list; then revoke unused ones: $ kubectl etcd access revoke`,
  });
}

/** Finds certificates by name or serial number. */
function findCertificatesByName({ register }: AgentIdentity, name: string): CertificateRecord[] {
  return register.certificates.filter((record) => record.name === name || record.serial === name.toLowerCase());
}

/**
 * Revokes the certificates that match `name`, and every certificate that was requested using one of them. Existing
 * revocations are unchanged.
 */
export async function revokeCertificates(
  access: AgentIdentity,
  name: string,
  revokedBy: string,
): Promise<RevokedCertificate[]> {
  const revokedAt = new Date().toISOString();
  const matches = findCertificatesByName(access, name);
  const revocations = matches.map(({ serial, expiresAt }) => ({ serial, revokedAt, by: revokedBy, expiresAt }));
  // Merging also revokes the certificates that were requested using the revoked ones.
  await access.merge({ ...emptyRegistry, revocations });
  const revocationsBySerial = new Map(access.register.revocations.map((record) => [record.serial, record]));
  const serials = new Set(matches.map(({ serial }) => serial));
  for (const serial of serials) {
    for (const record of access.register.certificates) if (record.issuedWith === serial) serials.add(record.serial);
  }
  return access.register.certificates
    .flatMap((certificate) => {
      const revocation = revocationsBySerial.get(certificate.serial);
      if (!serials.has(certificate.serial) || revocation === undefined) return [];
      return [{ certificate, revocation: { ...revocation, expiresAt: certificate.expiresAt } }];
    })
    .sort((a, b) => (a.certificate.issuedAt < b.certificate.issuedAt ? -1 : 1));
}
