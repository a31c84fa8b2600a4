import { EventEmitter, once } from 'node:events';
import type { AccessState, CaTransferMessage } from '../../core/cluster/access/messages.ts';
import {
  certificateLifeMs,
  dayMs,
  extendAuthority,
  issueCertificate,
  generatePemKeyPair,
  type CertificateAndKey,
} from '../../core/cluster/access/certificates.ts';
import type { DialCredentials } from '../../core/cluster/access/dial.ts';
import { agentServerName } from '../../core/cluster/access/names.ts';
import { isSameAuthority, readCertificate, type Role } from '../../core/cluster/access/read-certificate.ts';
import {
  emptyRegistry,
  fencesOfReplacedNode,
  keepingOwnFences,
  mergeAndPruneRegistries,
  activeNodeRecords,
  activeStoresOrSchedules,
  agentRegistry as registerSchema,
  upsertNodeRecord,
  redactRegistry,
  clearRevocationsIfFull,
  type AgentRegistry,
} from '../../core/cluster/access/register.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, Failure, refusalFailure } from '../../core/base/errors/failure.ts';
import { decode } from '../../core/base/protocol/decode.ts';
import { failureToRecord } from '../../core/base/protocol/failure-record.ts';
import { SerialQueue } from '../../core/base/async/serial-queue.ts';
import type { AccessStateStore, StoredAccessState } from './store.ts';

/** The agent renews its own certificate after this fraction of its lifetime. */
const renewAfterFraction = 2 / 3;
/** Lifetime of a one-off certificate: one day to allow for clock skew, plus one day for a long `logs --follow`. */
const temporaryCertificateLifeMs = 2 * dayMs;

interface AgentCertificate {
  readonly credentials: DialCredentials;
  readonly serial: string;
  readonly validFromMs: number;
  readonly renewAtMs: number;
  readonly expiresAtMs: number;
}

/**
 * This agent's identity in the installation: the CA, a certificate that the agent issues to itself, and the registry
 * (the state that all agents share). The agent's certificate and key stay in memory only: the CA key on disk can issue
 * new ones at any time, so they never go stale.
 */
export class AgentIdentity {
  readonly node: string;
  readonly #store: AccessStateStore;
  readonly #lifeMs: number;
  readonly #changes = new EventEmitter<{ change: [] }>();
  readonly #enrollmentTasks: (() => Promise<void>)[] = [];
  #storedState: StoredAccessState = { authority: undefined, register: emptyRegistry };
  #certificate: AgentCertificate | undefined;
  #lastForwarded: { readonly purpose: string; readonly credentials: DialCredentials } | undefined;
  #problem: Failure | undefined;
  #revokedSerials: ReadonlySet<string> = new Set();
  /** Serializes changes, because each change builds on the result of the previous one. */
  readonly #changeQueue = new SerialQueue();

  constructor(options: {
    readonly node: string;
    readonly store: AccessStateStore;
    readonly lifeMs?: number | undefined;
  }) {
    this.node = options.node;
    this.#store = options.store;
    this.#lifeMs = options.lifeMs ?? certificateLifeMs;
  }

  /**
   * Loads the state from disk. Unusable state is reported by `state` and doesn't stop the agent, which can still
   * inspect etcd.
   */
  async open(): Promise<void> {
    try {
      this.#setState(await this.#store.read());
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      this.#problem = error;
    }
  }

  get register(): AgentRegistry {
    return this.#storedState.register;
  }

  /** Adds a listener that is called whenever the certificate or the registry changes. */
  onChange(listener: () => void): void {
    this.#changes.on('change', listener);
  }

  /** Adds a task that runs when the agent is enrolled, and that the enrollment waits for. */
  onEnrollment(task: () => Promise<void>): void {
    this.#enrollmentTasks.push(task);
  }

  /** Resolves at the next change. */
  async waitForChange(signal: AbortSignal): Promise<void> {
    await once(this.#changes, 'change', { signal });
  }

  isRevoked(serial: string): boolean {
    return this.#revokedSerials.has(serial);
  }

  /**
   * The credentials that this agent presents to others.
   * @throws {Failure} `not-enrolled`, or the reason its state is unusable.
   */
  credentials(): DialCredentials {
    if (this.#certificate !== undefined) return this.#certificate.credentials;
    throw this.#problem ?? notEnrolledFailure(this.node);
  }

  get isEnrolled(): boolean {
    return this.#certificate !== undefined;
  }

  state(listener: { readonly listening: boolean; readonly problem: Failure | undefined }): AccessState {
    const { authority, register } = this.#storedState;
    const problem = this.#problem ?? listener.problem;
    const agentCertificate = this.#certificate;
    return {
      node: this.node,
      ...omitUndefined({
        authority: authority &&
          agentCertificate && {
            certificate: agentCertificate.credentials.authority,
            fingerprint: readCertificate(authority.certificate).fingerprint,
            expiresAt: readCertificate(agentCertificate.credentials.authority).notAfter.toISOString(),
          },
        certificate: agentCertificate && {
          serial: agentCertificate.serial,
          expiresAt: new Date(agentCertificate.expiresAtMs).toISOString(),
        },
        problem: problem && failureToRecord(problem, this.node),
      }),
      listening: listener.listening,
      register: redactRegistry(register),
      stores: activeStoresOrSchedules(register.stores).map(({ name, version }) => ({ name, version })),
    };
  }

  /**
   * The CA as it was created, which identifies the installation and may have expired.
   * @throws {Failure} `not-enrolled`.
   */
  authority(): CertificateAndKey {
    if (this.#storedState.authority === undefined) throw this.#problem ?? notEnrolledFailure(this.node);
    return this.#storedState.authority;
  }

  /**
   * The CA to issue certificates with. If the CA's validity was extended, the extended certificate exists only in
   * memory, so that dates from a wrong clock are never saved.
   * @throws {Failure} `not-enrolled`.
   */
  issuer(): CertificateAndKey {
    this.renewIfDue(Date.now());
    return { certificate: this.credentials().authority, key: this.authority().key };
  }

  /**
   * Stores the installation's CA and merges its registry. Idempotent.
   * @throws {Failure} `other-authority` if the agent already has a different CA and `replaces` doesn't name it.
   */
  async adopt({ certificate, key, register, replaces }: CaTransferMessage): Promise<void> {
    await this.#changeQueue.run(async () => {
      const currentCertificate = this.#storedState.authority?.certificate ?? (await this.#store.certificate());
      const fingerprint =
        currentCertificate === undefined ? undefined : readCertificate(currentCertificate).fingerprint;
      if (
        currentCertificate !== undefined &&
        ![replaces, readCertificate(certificate).fingerprint].includes(fingerprint)
      ) {
        throw refusalFailure({
          reason: 'other-authority',
          what: 'the agent belongs to another kubectl-etcd installation',
          node: this.node,
          why: `the agent trusts the CA ${readCertificate(currentCertificate).fingerprint.slice(0, 16)}, but this installation uses the CA ${readCertificate(certificate).fingerprint.slice(0, 16)}`,
          next: advise`compare the CAs of all agents: $ kubectl etcd access show; to move the agent to this installation, delete /var/lib/kubectl-etcd/access on its node; then: $ kubectl etcd install`,
        });
      }
      const isCaReplaced = currentCertificate !== undefined && !isSameAuthority(currentCertificate, certificate);
      // A reinstalled node raises its record's version, even if its addresses are the same. That tells a plugin that
      // what it remembers about this node's fences is out of date.
      const earlierRecord = activeNodeRecords(register).find(({ name }) => name === this.node);
      const offeredRegistry = this.isEnrolled ? keepingOwnFences(register, this.node) : register;
      const newRegistry = this.#mergeAndValidate(
        currentCertificate === undefined && earlierRecord !== undefined
          ? upsertNodeRecord(offeredRegistry, earlierRecord)
          : offeredRegistry,
      );
      const mergedRegistry = isCaReplaced ? clearRevocationsIfFull(newRegistry) : newRegistry;
      await this.#store.writeAll({ certificate, key }, mergedRegistry);
      this.#setState({ authority: { certificate, key }, register: mergedRegistry });
    });
    for (const task of this.#enrollmentTasks) await task();
  }

  /**
   * Merges another copy of the registry into ours.
   * @returns whether anything changed.
   */
  async merge(other: AgentRegistry): Promise<boolean> {
    return await this.#save(() => keepingOwnFences(other, this.node));
  }

  /** Lifts this node's fences, because this machine doesn't have the old data. */
  async disownFences(): Promise<void> {
    await this.#save(() => ({ ...emptyRegistry, fences: fencesOfReplacedNode(this.register, this.node, new Date()) }));
  }

  async #save(changes: () => AgentRegistry): Promise<boolean> {
    return this.#changeQueue.run(async () => {
      const mergedRegistry = this.#mergeAndValidate(changes());
      if (JSON.stringify(mergedRegistry) === JSON.stringify(this.#storedState.register)) return false;
      this.authority();
      await this.#store.writeRegister(mergedRegistry);
      this.#setState({ ...this.#storedState, register: mergedRegistry });
      return true;
    });
  }

  /**
   * Adds or updates this node's entry in the registry.
   * @returns whether anything changed.
   */
  async announce(endpoint: { readonly addresses: readonly string[]; readonly port: number }): Promise<boolean> {
    const { node: name } = this;
    const currentRecord = this.register.nodes.find((record) => record.name === name);
    const newRecord = { name, addresses: [...endpoint.addresses], port: endpoint.port };
    if (
      currentRecord !== undefined &&
      JSON.stringify(currentRecord) === JSON.stringify({ version: currentRecord.version, ...newRecord })
    ) {
      return false;
    }
    return this.merge(upsertNodeRecord(this.register, newRecord));
  }

  /**
   * Issues a short-lived certificate to root on this node, for one command. It isn't registered: it is never written to
   * disk, and revoking it would be pointless because root can read the CA key.
   */
  issueTemporaryCertificate(publicKey: string): string {
    const name = `root@${this.node}`;
    return issueCertificate({
      authority: this.issuer(),
      publicKey,
      role: 'plugin',
      name,
      lifeMs: temporaryCertificateLifeMs,
    }).certificate;
  }

  /**
   * Issues in-memory credentials with a user's name and role, for forwarding that user's request. The other agent
   * then checks the role as it does for any caller.
   */
  credentialsFor({ name, role }: { readonly name: string; readonly role: Role }): DialCredentials {
    const authority = this.issuer();
    const last = this.#lastForwarded;
    // One command forwards many requests, and issuing a certificate costs more than answering one. Reuse it within the
    // same hour of the wall clock, so that a clock that jumps gets a new one.
    const purpose = JSON.stringify([name, role, authority.certificate, Math.floor(Date.now() / 3_600_000)]);
    if (last?.purpose === purpose) return last.credentials;
    const { key, publicKey } = generatePemKeyPair();
    const { certificate } = issueCertificate({ authority, publicKey, role, name, lifeMs: temporaryCertificateLifeMs });
    this.#lastForwarded = { purpose, credentials: { authority: authority.certificate, certificate, key } };
    return this.#lastForwarded.credentials;
  }

  /**
   * Renews the agent's certificate after two thirds of its lifetime, or when the clock has jumped. A backward jump
   * counts too: on a node that booted with its clock days ahead, everyone would reject the certificate as not yet
   * valid.
   */
  renewIfDue(nowMs: number): void {
    if (
      this.#certificate === undefined ||
      (this.#certificate.validFromMs <= nowMs && nowMs < this.#certificate.renewAtMs)
    ) {
      return;
    }
    this.#certificate = this.#issueAgentCertificate(this.authority());
    this.#changes.emit('change');
  }

  /** Time until the agent's certificate is due for renewal; at least a second. */
  renewsInMs(nowMs: number): number {
    return this.#certificate === undefined ? Infinity : Math.max(1_000, this.#certificate.renewAtMs - nowMs);
  }

  /**
   * Merges `other` into our registry, and validates the result before it is written: an agent that can't read its
   * registry can't serve any request.
   */
  #mergeAndValidate(other: AgentRegistry): AgentRegistry {
    const mergedRegistry = mergeAndPruneRegistries(this.#storedState.register, other, Date.now());
    return decode(registerSchema, mergedRegistry, { what: "the agents' shared settings", node: this.node });
  }

  #setState(state: StoredAccessState): void {
    const isNewAuthority = state.authority?.certificate !== this.#storedState.authority?.certificate;
    this.#storedState = state;
    this.#revokedSerials = new Set(state.register.revocations.map(({ serial }) => serial));
    this.#problem = undefined;
    if (isNewAuthority && state.authority !== undefined) {
      this.#certificate = this.#issueAgentCertificate(state.authority);
    }
    this.#changes.emit('change');
  }

  #issueAgentCertificate(originalCa: CertificateAndKey): AgentCertificate {
    const { key, publicKey } = generatePemKeyPair();
    const nowMs = Date.now();
    const authority = extendAuthority(originalCa, nowMs);
    const { certificate, serial, notBefore, notAfter } = issueCertificate({
      authority,
      publicKey,
      role: 'agent',
      name: this.node,
      dnsName: agentServerName(this.node),
      lifeMs: this.#lifeMs,
      nowMs,
    });
    return {
      credentials: { authority: authority.certificate, certificate, key },
      serial,
      validFromMs: notBefore.getTime(),
      renewAtMs: nowMs + (notAfter.getTime() - nowMs) * renewAfterFraction,
      expiresAtMs: notAfter.getTime(),
    };
  }
}

function notEnrolledFailure(node: string): Failure {
  return new Failure({
    reason: 'not-enrolled',
    what: 'the agent has no CA yet, so it is only reachable through the API server, and cannot issue access files',
    node,
    next: advise`$ kubectl etcd install`,
  });
}
