/**
 * A store's location and credentials. Saved on the nodes and in access files (0600), and sent between plugin and agent.
 * Display it only through `redactStoreDefinition`.
 */
import * as v from 'valibot';
import { azureCredentials, type AzureCredentials } from './azure/azure-keys.ts';
import { endpointProblem } from './endpoint.ts';
import { googleAccountName, googleCredentials } from './google/google-key.ts';

const shortText = v.pipe(v.string(), v.maxLength(1_000));
const secretSchema = v.pipe(v.string(), v.minLength(1), v.maxLength(20_000));
const pemSchema = v.pipe(v.string(), v.includes('-----BEGIN '), v.maxLength(300_000));

/** Size limit for a credentials file: enough for a key and its certificates. */
export const maxCredentialsFileBytes = 64 * 1024;

const s3Credentials = v.object({
  kind: v.literal('s3'),
  accessKeyId: v.pipe(v.string(), v.minLength(1), v.maxLength(300)),
  secretAccessKey: secretSchema,
  sessionToken: v.optional(secretSchema),
});

const sftpCredentials = v.object({
  kind: v.literal('sftp'),
  /** In PEM or OpenSSH format. */
  privateKey: v.optional(secretSchema),
  passphrase: v.optional(secretSchema),
  password: v.optional(secretSchema),
});

/**
 * A credentials file on each node. It is read whenever the store is opened, so it can be renewed without changing the
 * definition. S3: the format of ~/.aws/credentials (the `default` or only profile). SFTP: a private key, or a password
 * on the first line. Azure: a connection string. Google: a JSON key.
 */
const fileCredentials = v.object({
  kind: v.literal('node-file'),
  path: v.pipe(v.string(), v.startsWith('/'), v.maxLength(4_096)),
});

const storeCredentials = v.variant('kind', [
  s3Credentials,
  sftpCredentials,
  azureCredentials,
  googleCredentials,
  fileCredentials,
]);
export type StoreCredentials = v.InferOutput<typeof storeCredentials>;

export const storeOptions = v.object({
  /** S3, Azure, Google: a custom server, such as `https://s3.example.com:9000`. */
  endpoint: v.optional(
    v.pipe(
      shortText,
      v.check(
        (text) => endpointProblem(text) === undefined,
        ({ input }) => endpointProblem(input)?.why ?? '',
      ),
    ),
  ),
  region: v.optional(v.pipe(shortText, v.regex(/^[a-zA-Z0-9-]+$/, 'it is not a region'))),
  /**
   * For S3, whether to put the bucket in the path instead of the host name. Defaults to false for Amazon. For other
   * endpoints it is detected, by trying path style first.
   */
  pathStyle: v.optional(v.boolean()),
  /** CA for the server's certificate, if the system doesn't trust it. */
  caBundle: v.optional(pemSchema),
  /**
   * S3: 'required' omits the newer checksums, which some servers reject. Default: 'supported' for Amazon, else
   * 'required'.
   */
  checksums: v.optional(v.picklist(['required', 'supported'])),
  storageClass: v.optional(v.pipe(shortText, v.regex(/^[A-Z0-9_]+$/, 'it is not a storage class'))),
  /**
   * S3: the server-side encryption to request for each object, if the bucket requires it: `AES256`, `aws:kms`, or
   * `aws:kms:KEY`.
   */
  serverSideEncryption: v.optional(
    v.pipe(shortText, v.regex(/^(AES256|aws:kms(:[\w:/-]+)?)$/, 'it is neither AES256 nor aws:kms')),
  ),
  /** SFTP: trusted host keys, as `TYPE BASE64` from known_hosts or as `SHA256:...` fingerprints. */
  hostKeys: v.optional(v.pipe(v.array(v.pipe(shortText, v.minLength(1))), v.maxLength(50))),
});
export type StoreOptions = v.InferOutput<typeof storeOptions>;

const storeNameSchema = v.pipe(
  v.string(),
  v.regex(/^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/, 'a name has lowercase letters, digits and dashes'),
);

export const storeDefinition = v.object({
  name: storeNameSchema,
  /** Incremented on each change. The higher version wins. */
  version: v.pipe(v.number(), v.safeInteger(), v.minValue(1)),
  url: shortText,
  credentials: v.optional(storeCredentials),
  options: v.optional(storeOptions, {}),
  /** age recipients (age1...), any of whom can decrypt the backups. Empty if the owner has chosen plain text. */
  encryptTo: v.optional(v.pipe(v.array(v.pipe(v.string(), v.maxLength(4_000))), v.maxLength(100))),
  compress: v.optional(v.picklist(['zstd', 'gzip', 'none'])),
  /** Tombstone: the record stays so that an older version can't bring the store back. */
  removed: v.optional(v.boolean()),
  by: shortText,
  at: v.pipe(v.string(), v.isoTimestamp()),
});
export type StoreDefinition = v.InferOutput<typeof storeDefinition>;

/** The minimum needed to open a store. A URL on the command line is enough. */
export type StoreConnectionConfig = Pick<StoreDefinition, 'url'> &
  Partial<Pick<StoreDefinition, 'credentials' | 'options'>>;

/** Safe to display: the kind of credentials and their owner, but no secrets. */
export type RedactedStoreDefinition = Omit<StoreDefinition, 'credentials'> & {
  readonly credentials?:
    | { readonly kind: 's3'; readonly accessKeyId: string; readonly temporary: boolean }
    | { readonly kind: 'sftp'; readonly by: readonly ('private key' | 'password')[] }
    | { readonly kind: 'azure'; readonly by: 'account key' | 'SAS' | 'application' }
    | { readonly kind: 'google'; readonly account: string }
    | { readonly kind: 'node-file'; readonly path: string };
};

/**
 * The key ID for display. Hides it if it looks like a secret that was stored in the ID's place: a whole NAME=SECRET
 * line, or one of Amazon's 40-character secrets.
 */
function displayKeyId(id: string): string {
  return /[=\s]/.test(id) || /^(?=.*[A-Z])(?=.*[a-z])[A-Za-z0-9+/]{40,}$/.test(id) ? '(hidden)' : id;
}

/**
 * Removes the secrets from a definition. Copies only known safe fields of the credentials, so that a new field isn't
 * shown by accident.
 */
export function redactStoreDefinition(definition: StoreDefinition): RedactedStoreDefinition {
  const { credentials, ...publicFields } = definition;
  switch (credentials?.kind) {
    case undefined:
      return publicFields;
    case 's3': {
      const { kind, accessKeyId, sessionToken } = credentials;
      return {
        ...publicFields,
        credentials: { kind, accessKeyId: displayKeyId(accessKeyId), temporary: sessionToken !== undefined },
      };
    }
    case 'sftp': {
      const authMethods = [
        ...(credentials.privateKey === undefined ? [] : (['private key'] as const)),
        ...(credentials.password === undefined ? [] : (['password'] as const)),
      ];
      return { ...publicFields, credentials: { kind: 'sftp', by: authMethods } };
    }
    case 'azure':
      return { ...publicFields, credentials: { kind: 'azure', by: azureLoginMethod(credentials) } };
    case 'google':
      return { ...publicFields, credentials: { kind: 'google', account: googleAccountName(credentials) } };
    case 'node-file':
      return { ...publicFields, credentials: { kind: 'node-file', path: credentials.path } };
  }
}

function azureLoginMethod({ accountKey, sasToken }: AzureCredentials) {
  if (accountKey !== undefined) return 'account key';
  return sasToken === undefined ? 'application' : 'SAS';
}
