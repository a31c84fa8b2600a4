import { createPrivateKey, X509Certificate } from 'node:crypto';
import { readFile, rename } from 'node:fs/promises';
import { join } from 'node:path';
import type { CertificateAndKey } from '../../core/access/certificates.ts';
import { emptyRegistry, agentRegistry, type AgentRegistry } from '../../core/access/register.ts';
import { advise, Failure, messageOf, systemErrorCode } from '../../core/failure.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import { writeDurably } from '../host/fs/durable.ts';

/**
 * The state on the node's disk: the CA with its key (kubeadm keeps its CA the same way) and the register. Never stored
 * in etcd.
 */
export interface StoredAccessState {
  readonly authority: CertificateAndKey | undefined;
  readonly register: AgentRegistry;
}

const file = { certificate: 'ca.crt', key: 'ca.key', nextKey: 'ca.key.next', register: 'register.json' } as const;

/** The `access` directory of the agent's state: mode 0700, files 0600. Each file is replaced atomically. */
export class AccessStateStore {
  readonly #directory: string;

  constructor(directory: string) {
    this.#directory = directory;
  }

  /**
   * Reads the state. A CA without its register counts as damaged state, because the agent would otherwise serve
   * requests without the revocation list.
   * @throws {Failure} `access-state-unreadable`.
   */
  async read(): Promise<StoredAccessState> {
    const [certificate, text] = await Promise.all([this.#text(file.certificate), this.#text(file.register)]);
    if (certificate === undefined) return { authority: undefined, register: emptyRegistry };
    const key = await this.#keyOf(certificate).catch((thrown: unknown) => {
      if (thrown instanceof Failure) throw thrown;
      throw this.#unreadable(join(this.#directory, file.certificate), messageOf(thrown), thrown);
    });
    if (key === undefined || text === undefined)
      throw this.#unreadable(join(this.#directory, key === undefined ? file.key : file.register), 'it is missing');
    try {
      return { authority: { certificate, key }, register: decodeJson(agentRegistry, text, { what: file.register }) };
    } catch (cause) {
      const why = cause instanceof Failure ? cause.why : messageOf(cause);
      throw this.#unreadable(join(this.#directory, file.register), why ?? messageOf(cause), cause);
    }
  }

  /** Reads the CA certificate. Works even if the rest of the state is damaged. */
  async certificate(): Promise<string | undefined> {
    return this.#text(file.certificate);
  }

  /** Writes the certificate last, as the commit point. Until then, any previous CA stays usable with its own key. */
  async writeAll(authority: CertificateAndKey, kept: AgentRegistry): Promise<void> {
    await this.#write(file.nextKey, authority.key);
    await this.writeRegister(kept);
    await this.#write(file.certificate, authority.certificate);
    await this.#keyOf(authority.certificate);
  }

  /** Returns the certificate's key. Finishes renaming `ca.key.next` first, in case the agent died before doing so. */
  async #keyOf(certificate: string): Promise<string | undefined> {
    const x509 = new X509Certificate(certificate);
    const next = await this.#text(file.nextKey);
    if (next === undefined || !x509.checkPrivateKey(createPrivateKey(next))) return await this.#text(file.key);
    await rename(join(this.#directory, file.nextKey), join(this.#directory, file.key));
    return next;
  }

  async writeRegister(kept: AgentRegistry): Promise<void> {
    await this.#write(file.register, `${JSON.stringify(kept, null, 2)}\n`);
  }

  async #text(name: string): Promise<string | undefined> {
    try {
      return await readFile(join(this.#directory, name), 'utf8');
    } catch (thrown) {
      if (systemErrorCode(thrown) === 'ENOENT') return undefined;
      throw this.#unreadable(join(this.#directory, name), messageOf(thrown), thrown);
    }
  }

  async #write(name: string, text: string): Promise<void> {
    await writeDurably(join(this.#directory, name), text);
  }

  #unreadable(path: string, why: string, cause?: unknown): Failure {
    return new Failure({
      reason: 'access-state-unreadable',
      what: `the agent cannot use ${path}`,
      why,
      next: advise`the agent is only reachable through the API server for now; to restore its settings from the other agents: $ kubectl etcd install`,
      cause,
    });
  }
}
