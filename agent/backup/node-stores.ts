import * as v from 'valibot';
import { activeStoresOrSchedules } from '../../core/cluster/access/register.ts';
import type { StoreReference } from '../../core/backups/store-messages.ts';
import { advise, refusalFailure, wrongUsageFailure, type Failure } from '../../core/base/errors/failure.ts';
import { decode } from '../../core/base/protocol/decode.ts';
import {
  storeDefinition,
  type StoreConnectionConfig,
  type StoreDefinition,
} from '../../core/backups/store/definition.ts';
import { openStore } from '../../core/backups/store/open-store.ts';
import { parseStoreUrl } from '../../core/backups/store/parse-store-url.ts';
import type { Store } from '../../core/backups/store/store.ts';
import { refuseUnworkableSettings } from '../../core/backups/store/unworkable-settings.ts';
import { mapStoreErrors } from '../../core/backups/store/wrap-store.ts';
import type { InstallationClient } from '../access/installation.ts';
import { wrapCommandForHost } from '../host/host-commands.ts';
import type { BackupDiskGuard } from './node-disks.ts';

/** An open store and its definition. */
export interface StoreHandle extends AsyncDisposable {
  /** The name shown in records and messages: the store's name, or its URL if it has none. */
  readonly label: string;
  readonly definition: AdHocStore;
  readonly store: Store;
}

/** A store given on the command line. Only the URL is required. */
const adHocStoreSchema = v.object({
  url: storeDefinition.entries.url,
  credentials: storeDefinition.entries.credentials,
  options: storeDefinition.entries.options,
  encryptTo: storeDefinition.entries.encryptTo,
  compress: storeDefinition.entries.compress,
});
type AdHocStore = v.InferOutput<typeof adHocStoreSchema>;

interface StoreManagerDependencies {
  readonly node: string;
  readonly hostRoot: string;
  readonly installation: InstallationClient;
  readonly disks: Pick<BackupDiskGuard, 'admit'>;
}

/** Opens stores from this node. */
export class BackupStoreManager {
  readonly #dependencies: StoreManagerDependencies;
  /** Counts the readers of each file, by store URL and name. Retention must not delete these files. */
  readonly #readerCounts = new Map<string, number>();
  /**
   * Rewrites the advice in store errors. Set while the agent takes its settings from a declaration, because `store add`
   * can't change a declared store.
   */
  explainError: ((store: string, error: unknown) => unknown) | undefined;

  constructor(dependencies: StoreManagerDependencies) {
    this.#dependencies = dependencies;
  }

  /** The registry's stores that this version can decode. */
  definitions(): readonly StoreDefinition[] {
    return activeStoresOrSchedules(this.#dependencies.installation.register().stores).flatMap((record) => {
      const parsed = v.safeParse(storeDefinition, record);
      return parsed.success ? [parsed.output] : [];
    });
  }

  /** @throws {Failure} `unknown-store`, or core/backups/store's errors on opening. */
  async open(reference: StoreReference, signal: AbortSignal): Promise<StoreHandle> {
    const { hostRoot, disks } = this.#dependencies;
    const definition =
      'name' in reference
        ? this.#getDefinition(reference.name)
        : decode(adHocStoreSchema, reference.definition, { what: 'the store' });
    const checkWrite = (url: string, directory: string) => disks.admit(url, directory);
    const wrapForHost = (argv: readonly string[]) => wrapCommandForHost(hostRoot, argv);
    const explain = 'name' in reference ? this.explainError?.bind(undefined, reference.name) : undefined;
    const openedStore = await openStore(definition, { signal, hostRoot, onNode: true, checkWrite, wrapForHost }).catch(
      (error: unknown) => {
        throw explain?.(error) ?? error;
      },
    );
    const store = explain === undefined ? openedStore : mapStoreErrors(openedStore, explain);
    return {
      label: 'name' in reference ? reference.name : store.url,
      definition,
      store,
      [Symbol.asyncDispose]: () => store.close(),
    };
  }

  /**
   * Refuses a new definition that can't work from this node. Doesn't contact the store, which may be down for now.
   * @throws {Failure} `wrong-usage`, `bad-host-key`, `store-host-key`.
   */
  async refuseUnworkable(definition: StoreConnectionConfig): Promise<void> {
    refuseUnworkableSettings(definition);
    const storeUrl = parseStoreUrl(definition.url);
    if (storeUrl.kind !== 'sftp') return;
    const { knownHostKeys } = await import('../../core/backups/store/sftp/sftp-credentials.ts');
    const { hostRoot, node } = this.#dependencies;
    if ((await knownHostKeys(storeUrl, definition, { hostRoot })).some(({ revoked }) => !revoked)) return;
    throw refusalFailure({
      reason: 'store-host-key',
      what: `the nodes would refuse to connect to ${storeUrl.url}`,
      why: `the host key of ${storeUrl.host} is neither in your known_hosts nor in the node's`,
      node,
      next: advise`show the key's fingerprint on the server: $ ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub; then add the store with --host-key SHA256:..., or put the key into your known_hosts`,
    });
  }

  /** Protects a file from retention until disposed, on this node and on the nodes that can reach it. */
  hold(url: string, name: string): Disposable {
    const key = fileInUseKey(url, name);
    this.#readerCounts.set(key, (this.#readerCounts.get(key) ?? 0) + 1);
    return {
      [Symbol.dispose]: () => {
        const remainingReaders = (this.#readerCounts.get(key) ?? 1) - 1;
        if (remainingReaders === 0) this.#readerCounts.delete(key);
        else this.#readerCounts.set(key, remainingReaders);
      },
    };
  }

  /** The files protected by `hold`, as `URL NAME`. */
  filesInUse(): readonly string[] {
    return [...this.#readerCounts.keys()];
  }

  #getDefinition(name: string): StoreDefinition {
    const record = activeStoresOrSchedules(this.#dependencies.installation.register().stores).find(
      (candidate) => candidate.name === name,
    );
    if (record !== undefined) {
      return decode(storeDefinition, record, { what: `store ${name}`, node: this.#dependencies.node });
    }
    throw unknownStoreFailure(
      name,
      this.definitions().map((store) => store.name),
    );
  }
}

export function fileInUseKey(url: string, name: string): string {
  return `${url} ${name}`;
}

export function unknownStoreFailure(name: string, storeNames: readonly string[]): Failure {
  return wrongUsageFailure({
    reason: 'unknown-store',
    what: `there is no store named "${name}"`,
    why: storeNames.length === 0 ? 'no store is defined' : `defined: ${storeNames.join(', ')}`,
    next: advise`$ kubectl etcd store add NAME URL`,
  });
}
