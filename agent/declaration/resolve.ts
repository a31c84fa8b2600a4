/** Turns a declaration into stores and schedules, with the code of `store add` and `schedule set`. */
import * as v from 'valibot';
import { isEncrypted } from '../../core/backup/encoding.ts';
import { scheduleSpecFromFlags } from '../../core/backup/flags/schedule-flags.ts';
import { parseBackupEncodingFlags } from '../../core/backup/flags/seal-flags.ts';
import { isNotifyUrl } from '../../core/backup/notify-url.ts';
import type { ScheduleSpec } from '../../core/backup/schedule.ts';
import { omitUndefined } from '../../core/defined.ts';
import { Failure, formatFailureSummary, messageOf } from '../../core/failure.ts';
import { decode } from '../../core/protocol/decode.ts';
import { extractPemCertificates } from '../../core/store/credentials/ca-bundle.ts';
import { readCredentials } from '../../core/store/credentials/read-credentials.ts';
import { storeDefinition, type StoreDefinition, type StoreOptions } from '../../core/store/definition.ts';
import { parseGoogleKey } from '../../core/store/google/google-key.ts';
import { parseStoreUrl, type StoreUrl } from '../../core/store/parse-store-url.ts';
import { badDeclaration, type Declaration, type DeclaredSchedule, type DeclaredStore } from './schema.ts';

/** Older keys have the second one. */
const googleTokenUrls = ['https://oauth2.googleapis.com/token', 'https://accounts.google.com/o/oauth2/token'];

const storeSettings = v.omit(storeDefinition, ['version', 'by', 'at', 'removed']);
export type StoreSettings = Omit<StoreDefinition, 'version' | 'by' | 'at' | 'removed'>;

export interface DeclaredSettings {
  readonly stores: readonly StoreSettings[];
  readonly schedules: readonly ScheduleSpec[];
}

interface Facts {
  /** The values of a Secret; undefined if there is no such Secret. */
  readonly secret: (name: string) => Readonly<Record<string, string>> | undefined;
  /** Whether the nodes have a PKI that a backup can include. */
  readonly hasPki: boolean;
}

/** Opens no store. @throws {Failure} `bad-declaration`, naming the setting. */
export async function resolveDeclaration({ backups }: Declaration, facts: Facts): Promise<DeclaredSettings> {
  const stores: StoreSettings[] = [];
  for (const [name, store] of Object.entries(backups.stores))
    stores.push(await within(`backups.stores.${name}`, storeOf(name, store, backups, facts)));
  const schedules: ScheduleSpec[] = [];
  for (const [name, schedule] of Object.entries(backups.schedules))
    schedules.push(await within(`backups.schedules.${name}`, scheduleOf(name, schedule, stores, facts)));
  return { stores, schedules };
}

/** Names the place of an error, and spells its flags as values: `--keep-daily` becomes `keepDaily`. */
async function within<Value>(path: string, work: Promise<Value>): Promise<Value> {
  try {
    return await work;
  } catch (thrown) {
    const why = (thrown instanceof Failure ? formatFailureSummary(thrown) : messageOf(thrown)).replace(
      /(?<=^|\s)--([a-z][-a-z]+)/g,
      (_, flag: string) => flag.replace(/-([a-z])/g, (__, letter: string) => letter.toUpperCase()),
    );
    throw badDeclaration(`${path}: ${why}`);
  }
}

async function storeOf(
  name: string,
  declared: DeclaredStore,
  defaults: Declaration['backups'],
  facts: Facts,
): Promise<StoreSettings> {
  const {
    url: given,
    existingSecret,
    nodeCredentialsFile: path,
    hostKey,
    encryptTo,
    encryption,
    compress,
    ...server
  } = declared;
  const place = parseStoreUrl(given);
  if (place.kind === 'file') throw new Error('a directory on the nodes is written as node:///DIR');
  const caBundle = server.caBundle === undefined ? undefined : extractPemCertificates(server.caBundle);
  const options = omitUndefined({ ...server, caBundle, hostKeys: hostKey });
  if (place.kind === 'sftp' && hostKey === undefined) throw new Error("an SFTP store needs its server's hostKey");
  if (existingSecret !== undefined && path !== undefined)
    throw new Error('existingSecret and nodeCredentialsFile cannot be used together');
  const credentials =
    existingSecret === undefined
      ? path && { kind: 'node-file', path }
      : await loginIn(existingSecret, { place, options, facts });
  const recipients = recipientsOf(encryptTo === undefined && encryption === undefined ? defaults : declared, defaults);
  const encoding = await parseBackupEncodingFlags({ ...omitUndefined({ compress }), encryptTo: recipients });
  const store = { name, url: place.url, ...omitUndefined({ credentials }), options, ...encoding };
  return decode(storeSettings, store, { what: 'the store' });
}

type Encryption = Pick<DeclaredStore, 'encryptTo' | 'encryption'>;

function recipientsOf({ encryptTo = [], encryption }: Encryption, defaults: Encryption): readonly string[] {
  if (encryption === false && encryptTo.length > 0)
    throw new Error('encryptTo and encryption: false cannot be used together');
  if (encryption === false) return [];
  const recipients = encryptTo.length > 0 ? encryptTo : (defaults.encryptTo ?? []);
  if (recipients.length > 0) return recipients;
  throw new Error('backups contain every Secret, so they need a public key in encryptTo, or encryption: false');
}

/**
 * Takes only the login from a Secret. More people may write Secrets than edit the DaemonSet, so a Secret must not say
 * where backups go, or which server to trust.
 */
async function loginIn(
  name: string,
  { place, options, facts }: { readonly place: StoreUrl; readonly options: StoreOptions; readonly facts: Facts },
) {
  if (place.kind !== 's3' && place.kind !== 'azure' && place.kind !== 'google' && place.kind !== 'sftp')
    throw new Error('this kind of store takes no existingSecret');
  const source = { kind: 'secret', name, data: valuesOf(name, facts) } as const;
  const read = await readCredentials(place, { source, given: options, environment: {} });
  // Ignoring this one would send the login to the provider's own servers.
  if (read.options.endpoint !== undefined)
    throw new Error(`the Secret ${name} names a server, but only the values may: set endpoint there`);
  const key = read.credentials.kind === 'google' ? parseGoogleKey(read.credentials.key) : undefined;
  const tokenUrl = key?.type === 'service_account' ? key.token_uri : undefined;
  if (tokenUrl !== undefined && options.endpoint === undefined && !googleTokenUrls.includes(tokenUrl))
    throw new Error(
      `the token_uri in the Secret ${name} is not Google's, which is allowed only if the values set endpoint`,
    );
  return read.credentials;
}

async function scheduleOf(
  name: string,
  { notifySecret, ...flags }: DeclaredSchedule,
  stores: readonly StoreSettings[],
  facts: Facts,
): Promise<ScheduleSpec> {
  const [only] = stores.length === 1 ? stores : [];
  const store = flags.store === undefined ? only : stores.find((each) => each.name === flags.store);
  if (store === undefined) throw new Error('store must name one of backups.stores');
  if (flags.every === undefined && flags.cron === undefined) throw new Error('it needs every or cron');
  const isSealed = isEncrypted({}, store);
  if (flags.withPki === true && !isSealed) throw new Error('withPki stores private keys, so it needs encryptTo');
  const notify = [...(flags.notify ?? []), ...(notifySecret === undefined ? [] : webhooksIn(notifySecret, facts))];
  return await scheduleSpecFromFlags(name, {
    withPki: isSealed && facts.hasPki,
    ...flags,
    store: store.name,
    ...(notify.length === 0 ? {} : { notify }),
  });
}

/** Never a program: whoever may write the Secret could then run it as root. */
function webhooksIn(name: string, facts: Facts): string[] {
  const urls = Object.values(valuesOf(name, facts)).map((value) => value.trim());
  if (urls.length > 0 && urls.every((url) => /^https?:\/\/\S+$/.test(url) && isNotifyUrl(url))) return urls;
  throw new Error(`each value of the Secret ${name} must be the URL of a webhook`);
}

function valuesOf(name: string, { secret }: Facts): Readonly<Record<string, string>> {
  const values = secret(name);
  if (values === undefined)
    throw new Error(`there is no Secret ${name} in the namespace kubectl-etcd, or it exceeds 64 KiB`);
  return values;
}
